//! The isolation levels of consumers, which bound both reads and lookups of offsets.

use klamm_log::{FetchIsolation, ReadOutcome};
use klamm_types::Offset;

/// How far a consumer may read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadIsolation {
    /// Up to the high watermark.
    ReadUncommitted,
    /// Up to the last stable offset. The result lists the aborted transactions among its records.
    ReadCommitted,
}

impl ReadIsolation {
    pub(super) fn bound(self) -> FetchIsolation {
        match self {
            Self::ReadUncommitted => FetchIsolation::HighWatermark,
            Self::ReadCommitted => FetchIsolation::LastStable,
        }
    }

    /// The end of the records that a consumer may read.
    pub(super) fn end_of(self, bounds: &ReadOutcome) -> Offset {
        match self {
            Self::ReadUncommitted => bounds.high_watermark,
            Self::ReadCommitted => bounds.last_stable_offset,
        }
    }
}
