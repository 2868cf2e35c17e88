//! The log's part in tiered storage. The broker calls these methods, and nothing here calls the object store.
//!
//! ```text
//!   log start            local start          tiered end       last stable      log end
//!   |                    |                    |                |                |
//!   +--------------------+--------------------+----------------+----------------+
//!     only in the store    in both              only here
//! ```
//!
//! A log [exports](export) ranges of offsets for their upload, [trims](trim) (deletes from its disk) segments
//! that the store has, and can [restart](restart) after records that it never had, or [get them
//! back](refill). Its leader epochs always reach down to the log start.
//!
//! # Invariants
//! - `trim-keeps-log-start`: trimming never raises the log start, also not after a crash.
//! - `trimmed-is-recorded`: a segment is absent on purpose only if [a file](local_start) said so before it
//!   was removed. Every other missing segment is damage.
//! - `trim-needs-agreement`: a log trims only offsets at which it has the history of the store.

mod agreement;
mod export;
pub(crate) mod local_start;
mod offsets;
mod refill;
mod restart;
mod state;
mod state_at;
mod takeover;
mod trim;

pub use agreement::Agreement;
pub use export::{Export, ExportError, Exported};
pub(crate) use offsets::TieredOffsets;
pub use state::{CutState, CutStateError};
pub use takeover::TakeoverError;

use std::ops::Range;

use klamm_types::{Offset, Timestamp};

use crate::error::ReadError;
use crate::read::reader::LogReader;

/// A segment on the local disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalSegment {
    pub base_offset: Offset,
    /// The base offset of the next segment, or the log end.
    pub end_offset: Offset,
    pub size: u64,
    pub max_timestamp: Timestamp,
    /// Whether the segment has been rolled.
    pub is_sealed: bool,
}

impl LogReader {
    /// The first offset on the local disk. It is above the log start only if the records in between are in
    /// the object store.
    pub fn local_start_offset(&self) -> Offset {
        self.tiered.trimmed_end().max(self.log_start_offset())
    }

    /// The offsets that are only in the object store; `None` if there are none.
    pub fn remote_offsets(&self) -> Option<Range<Offset>> {
        Some(self.log_start_offset()..self.tiered.trimmed_end()).filter(|offsets| !offsets.is_empty())
    }

    /// Fails if `offset` is only in the object store. A reader must get its segments *before* this check:
    /// trimming raises the local start first, so the segments then have the offset.
    pub(crate) fn check_local(&self, offset: Offset) -> Result<(), ReadError> {
        match self.remote_offsets().filter(|remote| offset < remote.end) {
            Some(remote) => Err(ReadError::Remote { offset, local_start_offset: remote.end }),
            None => Ok(()),
        }
    }

    /// The segments on the local disk, oldest first. May read the time index of a segment once.
    pub fn local_segments(&self) -> Result<Vec<LocalSegment>, ReadError> {
        let log_end = self.log_end_offset();
        let segments = self.segments();
        let mut described = Vec::with_capacity(segments.len());
        for (i, segment) in segments.iter().enumerate() {
            let next_base = segments.get(i + 1).map(|next| next.base_offset());
            described.push(LocalSegment {
                base_offset: segment.base_offset(),
                end_offset: next_base.unwrap_or(log_end.max(segment.base_offset())),
                size: segment.size(),
                max_timestamp: segment.max_timestamp()?.timestamp,
                is_sealed: next_base.is_some(),
            });
        }
        Ok(described)
    }
}
