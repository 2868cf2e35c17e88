//! What a log knows about its damage. Examinations and repairs change this state, and reads and appends
//! consult it.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use klamm_types::Offset;
use parking_lot::{Mutex, RwLock};

use crate::error::ReadError;
use crate::read::offsets::DamagedRange;

/// The damage of one log, and its consequences. The partition's file `segment-list` stores all of it but
/// `has_rebuilt_epochs`.
///
/// # Invariants
/// - The ranges are sorted by their start. A range stays until its segment is examined again or replaced, or
///   its offsets leave the log.
/// - `incomplete_from` only falls, until the producers are replayed without damage or the log is emptied.
/// - `outdated_end` rises only while the log is opened, and falls to 0 when the whole log is copied again.
/// - `sparse_end` is raised and stored before the first batch after a gap is written to a segment.
#[derive(Debug, Default)]
pub(crate) struct KnownDamage {
    ranges: RwLock<Vec<DamagedRange>>,
    /// The producer state and the transaction indexes after this offset were replayed across damage.
    incomplete_from: Mutex<Option<Offset>>,
    /// If the log's files were replaced by older ones, as from a backup, this is the offset up to which the
    /// cleaner had compacted the newer ones. Otherwise it is 0.
    outdated_end: AtomicI64,
    /// Only segments that begin below this offset were appended to with gaps in their offsets, as when a
    /// follower copies a compacted log. In later ones, recovery takes a last batch after a gap for a torn
    /// write.
    sparse_end: AtomicI64,
    /// The leader epochs were rebuilt, and the replica has not taken the new ones over yet.
    has_rebuilt_epochs: AtomicBool,
}

impl KnownDamage {
    /// Starts with what recovery has found in the tail of the log.
    pub(crate) fn new(ranges: Vec<DamagedRange>, sparse_end: Offset) -> Self {
        Self { ranges: RwLock::new(ranges), sparse_end: AtomicI64::new(sparse_end.0), ..Self::default() }
    }

    pub(crate) fn ranges(&self) -> Vec<DamagedRange> {
        self.ranges.read().clone()
    }

    /// Returns the first range for which `wanted` is true.
    pub(super) fn find(&self, wanted: impl Fn(&DamagedRange) -> bool) -> Option<DamagedRange> {
        self.ranges.read().iter().copied().find(wanted)
    }

    /// Fails if any offset from `offset` to `last` is damaged.
    pub(crate) fn check(&self, offset: Offset, last: Offset) -> Result<(), ReadError> {
        let found = self.find(|range| range.start <= last && offset < range.end);
        found.map_or(Ok(()), |range| Err(ReadError::Damaged { offset, range }))
    }

    /// Whether offsets are damaged, or the producers must be replayed again.
    pub(super) fn needs_repair(&self) -> bool {
        !self.ranges.read().is_empty() || self.incomplete_from().is_some()
    }

    /// Replaces the ranges within `offsets` by `found`, and drops those that end at or below `local_start`.
    pub(crate) fn replace_in(&self, offsets: Range<Offset>, found: &[DamagedRange], local_start: Offset) {
        let mut known = self.ranges.write();
        let outside = known.iter().flat_map(|range| {
            let before = DamagedRange { start: range.start, end: range.end.min(offsets.start) };
            let after = DamagedRange { start: range.start.max(offsets.end), end: range.end };
            [before, after]
        });
        let mut ranges: Vec<_> = outside.chain(found.iter().copied()).collect();
        ranges.retain(|range| range.end > range.start.max(local_start));
        ranges.sort_unstable_by_key(|range| range.start);
        *known = ranges;
    }

    /// Drops the ranges that end at or below `start`, the new log start or local start.
    pub(crate) fn forget_below(&self, start: Offset) {
        self.ranges.write().retain(|range| range.end > start);
    }

    /// Cuts the ranges at `end`, where the log is truncated. The records that are appended there next are
    /// intact.
    pub(crate) fn truncate_ranges(&self, end: Offset) {
        let mut ranges = self.ranges.write();
        ranges.retain(|range| range.start < end);
        ranges.iter_mut().for_each(|range| range.end = range.end.min(end));
    }

    /// Forgets all damage, because the log is emptied.
    pub(crate) fn clear(&self) {
        self.ranges.write().clear();
        self.lower_outdated_end(Offset::ZERO);
        self.mark_complete();
    }

    pub(crate) fn incomplete_from(&self) -> Option<Offset> {
        *self.incomplete_from.lock()
    }

    /// If the producer state is incomplete, returns the offset below which damage may have hidden batches
    /// from it.
    pub(crate) fn hidden_batches_end(&self) -> Option<Offset> {
        self.incomplete_from()?;
        // Between a repair and the new replay, the place of the damage is no longer known.
        Some(self.ranges.read().last().map_or(Offset(i64::MAX), |range| range.end))
    }

    /// Records that the producer state from `from` on was replayed across damage.
    pub(super) fn mark_incomplete(&self, from: Offset) {
        let mut incomplete = self.incomplete_from.lock();
        *incomplete = Some(incomplete.map_or(from, |earlier| earlier.min(from)));
    }

    pub(super) fn mark_complete(&self) {
        *self.incomplete_from.lock() = None;
    }

    pub(super) fn outdated_end(&self) -> Offset {
        Offset(self.outdated_end.load(Ordering::Acquire))
    }

    pub(super) fn raise_outdated_end(&self, end: Offset) {
        self.outdated_end.fetch_max(end.0, Ordering::AcqRel);
    }

    pub(crate) fn lower_outdated_end(&self, end: Offset) {
        self.outdated_end.fetch_min(end.0, Ordering::AcqRel);
    }

    pub(super) fn sparse_end(&self) -> Offset {
        Offset(self.sparse_end.load(Ordering::Acquire))
    }

    /// Records that the segment at `base_offset` gets a gap. Returns whether that is new; the caller must
    /// then store the segment list before it writes the gap.
    #[must_use]
    pub(crate) fn mark_sparse(&self, base_offset: Offset) -> bool {
        self.sparse_end.fetch_max(base_offset.next().0, Ordering::AcqRel) <= base_offset.0
    }

    pub(super) fn mark_rebuilt_epochs(&self) {
        self.has_rebuilt_epochs.store(true, Ordering::Release);
    }

    pub(super) fn take_rebuilt_epochs(&self) -> bool {
        self.has_rebuilt_epochs.swap(false, Ordering::AcqRel)
    }
}
