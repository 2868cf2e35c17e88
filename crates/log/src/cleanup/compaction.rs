//! Log compaction: keeps only the newest record of each key (`cleanup.policy=compact`).
//!
//! A pass over a log has two steps. The first reads the part that no pass has read yet and records the newest
//! offset of each key ([`offset_map`]). The second reads everything up to there and rewrites it without
//! superseded records ([`rules`]), a few segments at a time ([`group`]), and replaces the old segments
//! ([`swap`]).
//!
//! # What never changes (`compaction-keeps-state`)
//! - the newest record of a key, and the offsets, order, sequences and leader epochs of all remaining
//!   records;
//! - the state of the producers that the log remembers: their last batches stay, emptied if necessary. Each
//!   producer's last batch below the offset where the pass ends stays too, since a truncation may remove its
//!   later ones ([`last_batches`]);
//! - the result of a transaction: its marker stays as long as any of its batches;
//! - the log end offset, and the last record.
//!
//! # What is removed, and when
//! - records of aborted transactions: at once;
//! - a tombstone: `delete.retention.ms` after the pass that removed the records that it replaces. That time
//!   is stored in the batch;
//! - a transaction marker: `delete.retention.ms` after the pass that removed the last batch of its
//!   transaction;
//! - records without a key.
//!
//! Tombstones and markers also wait until all other replicas have compacted their logs past them
//! ([`Log::set_cleaned_by_others`](crate::Log::set_cleaned_by_others)).
//!
//! The active segment and everything from the high watermark or the last stable offset on is left alone.

mod cleaner;
mod group;
mod keys;
mod last_batches;
mod new_segment;
mod offset_map;
mod progress;
mod range;
mod reader;
mod rules;
mod schedule;
mod survivors;
mod swap;
mod transactions;

use klamm_record::{BatchError, BuildError};

pub use cleaner::{Cleaner, CleanerStats};
pub(crate) use new_segment::NewSegment;
pub(crate) use progress::CompactionProgress;
pub use progress::KeptTombstones;
pub use range::CleanableRange;
pub(super) use range::{first_timestamp, last_offset};
pub use schedule::{Candidate, CleanerSchedule, Uncleanable};

use crate::error::{LogError, ReadError, StorageError};

/// The maximum decompressed size of a batch. Larger ones were never accepted.
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 31;

/// Limits the speed of a compaction or a scrub, and may abort it.
pub trait Throttle {
    /// Accounts for bytes that are about to be read, or were just written.
    ///
    /// # Errors
    /// [`Aborted`] ends the compaction. The log is then unchanged or partly compacted.
    fn on_bytes(&mut self, bytes: u64) -> Result<(), Aborted>;
}

/// The compaction must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aborted;

/// A throttle without a limit.
impl Throttle for () {
    fn on_bytes(&mut self, _bytes: u64) -> Result<(), Aborted> {
        Ok(())
    }
}

/// Why a log was not compacted, or not completely. The log is intact in any case.
#[derive(Debug, thiserror::Error)]
pub enum CleaningError {
    /// The log was truncated or deleted, or its start has moved. Another pass will find its new state.
    #[error("the log has changed meanwhile")]
    Changed,
    /// The throttle has aborted the compaction.
    #[error("the compaction was stopped")]
    Aborted,
    /// A part of the log is damaged, and waits for its repair.
    #[error("offsets {0} are corrupt")]
    Damaged(crate::DamagedRange),
    /// A batch cannot be rebuilt.
    #[error("a batch cannot be written: {0}")]
    Build(#[from] BuildError),
    /// A rebuilt batch is invalid.
    #[error("a compacted batch is wrong: {0}")]
    Written(BatchError),
    /// The log could not be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<Aborted> for CleaningError {
    fn from(_: Aborted) -> Self {
        Self::Aborted
    }
}

impl From<ReadError> for CleaningError {
    fn from(error: ReadError) -> Self {
        Self::Log(error.into())
    }
}

impl From<StorageError> for CleaningError {
    fn from(error: StorageError) -> Self {
        Self::Log(error.into())
    }
}
