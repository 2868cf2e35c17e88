//! How far a log and its other replicas are compacted. The cleaner and the broker read this without waiting
//! for a disk.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use klamm_types::{Offset, Timestamp};
use parking_lot::Mutex;

/// The tombstones and markers that the last pass has kept. They decide when an idle log needs another pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeptTombstones {
    /// See [`CleanerStats::last_horizon`](super::CleanerStats::last_horizon).
    pub last_horizon: Option<Timestamp>,
    /// See [`CleanerStats::first_retained`](super::CleanerStats::first_retained).
    pub first_retained: Option<Offset>,
}

/// Compaction's offsets in one log.
///
/// # Invariants
/// - No tombstone or marker is removed from `cleaned_by_others` on.
/// - `removed_end` is raised before the segment that lacks the tombstone or marker becomes part of the log.
///   It falls only in a truncation. The partition's file `segment-list` stores it; the other two offsets are
///   0 after a start.
#[derive(Debug, Default)]
pub(crate) struct CompactionProgress {
    /// The first dirty offset as the cleaner has last seen it. This is a copy, because the cleaner's
    /// checkpoint is locked while it is written to the disk.
    cleaned: AtomicI64,
    /// Every other replica has compacted its log up to here. The offset is 0 while the progress of one is
    /// unknown.
    cleaned_by_others: AtomicI64,
    /// The end of the last tombstone or marker that compaction has removed, here or on a leader.
    removed_end: AtomicI64,
    /// How many runs the cleaner has completed over this log since it was opened.
    passes: AtomicU64,
    /// `None` if no pass has stored its result in `segment-list`.
    kept: Mutex<Option<KeptTombstones>>,
}

impl CompactionProgress {
    pub(super) fn cleaned(&self) -> Offset {
        Offset(self.cleaned.load(Ordering::Acquire))
    }

    pub(super) fn set_cleaned(&self, offset: Offset) {
        self.cleaned.store(offset.0, Ordering::Release);
    }

    pub(super) fn cleaned_by_others(&self) -> Offset {
        Offset(self.cleaned_by_others.load(Ordering::Acquire))
    }

    pub(super) fn set_cleaned_by_others(&self, offset: Offset) {
        self.cleaned_by_others.store(offset.0, Ordering::Release);
    }

    pub(super) fn removed_end(&self) -> Offset {
        Offset(self.removed_end.load(Ordering::Acquire))
    }

    pub(super) fn raise_removed_end(&self, end: Offset) {
        self.removed_end.fetch_max(end.0, Ordering::AcqRel);
    }

    pub(crate) fn kept(&self) -> Option<KeptTombstones> {
        *self.kept.lock()
    }

    pub(crate) fn set_kept(&self, kept: Option<KeptTombstones>) {
        *self.kept.lock() = kept;
    }

    pub(super) fn passes(&self) -> u64 {
        self.passes.load(Ordering::Acquire)
    }

    pub(super) fn count_pass(&self) {
        self.passes.fetch_add(1, Ordering::AcqRel);
    }

    /// Lowers `removed_end` to `end`, from which on the log's records are removed.
    pub(crate) fn truncate(&self, end: Offset) {
        self.removed_end.fetch_min(end.0, Ordering::AcqRel);
    }
}
