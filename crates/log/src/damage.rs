//! Finds damage in a log, keeps it from readers, and repairs it from other replicas.
//!
//! ```text
//!   opening, by the segment list ──┐
//!   a read that fails its check ───┼─▶ examine the segment ─▶ damaged ranges ─▶ copy from peers ─▶ swap
//!   the scrub ─────────────────────┘
//! ```
//!
//! # Invariants
//! - `lost-file-keeps-log-start`: a lost file never raises the log start.
//! - `reads-are-checked`: a read below the recovery point or in a sealed segment returns only checked batches, and
//!   skips none.
//! - `repair-is-atomic`: repair replaces a segment only by a complete and durable copy.

mod checked_read;
mod copy;
mod examine;
mod fingerprint;
mod gaps;
mod markers;
mod opening;
mod outdated;
mod repair;
mod scrub;
pub(crate) mod segment_list;
mod transactions;

pub(crate) use checked_read::Checked;
pub(crate) use copy::empty_batch;
pub use copy::{RangeRead, RepairSource};
pub(crate) use fingerprint::{Fingerprint, SegmentFiles, set_aside};
pub(crate) use gaps::{GapCheck, GapIndex};
pub use markers::StableOffsets;
pub(crate) use opening::{FoundList, StoredStarts, restore_first_segment};
pub use repair::{RepairError, Repaired};
pub use scrub::{SCRUB_POSITION_FILE, ScrubPosition};
pub(crate) use transactions::TxnDigest;

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::Offset;
use parking_lot::Mutex;

use crate::producers::Replayed;
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::floor_segment;

/// What is known about the state of a segment's files.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// A read has failed, and the segment has not been examined since.
    is_suspect: AtomicBool,
    /// All records are readable, but the files are not as they should be.
    needs_rewrite: AtomicBool,
    /// The start of the transaction index as it was written.
    txn_digest: Mutex<Option<TxnDigest>>,
    /// `None` if the offset index may lack an entry after a gap.
    pub(crate) gap_index: Mutex<Option<GapIndex>>,
    /// That of the first batch as it was written; `None` if it is unknown or has none.
    fingerprint: Mutex<Option<Fingerprint>>,
}

impl Condition {
    /// That of a segment without batches.
    pub(crate) fn of_new(base_offset: Offset) -> Self {
        Self { gap_index: Mutex::new(Some(GapIndex::starting_at(base_offset))), ..Self::default() }
    }

    /// Has the segment examined by the next [`Log::examine_suspects`](crate::Log::examine_suspects).
    pub(crate) fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Release);
    }

    fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Acquire)
    }

    fn needs_rewrite(&self) -> bool {
        self.needs_rewrite.load(Ordering::Acquire)
    }

    /// Called before the indexes are truncated.
    pub(crate) fn forget_checksums(&self) {
        *self.txn_digest.lock() = None;
        *self.gap_index.lock() = None;
    }
}

impl LogReader {
    /// Has the segment with `offset` examined, because a reader has found invalid bytes there.
    pub fn suspect(&self, offset: Offset) {
        let segments = self.segments();
        segments[floor_segment(&segments, offset)].condition.suspect();
    }

    /// Whether [`Log::examine_suspects`](crate::Log::examine_suspects) has work.
    pub fn has_suspects(&self) -> bool {
        self.segments.read().iter().any(|segment| segment.condition.is_suspect())
    }

    /// Whether [`Log::repair`](crate::Log::repair) has work.
    pub fn needs_repair(&self) -> bool {
        !self.damage.read().is_empty()
            || self.incomplete_from.lock().is_some()
            || self.segments.read().iter().any(|segment| segment.condition.needs_rewrite())
    }

    /// Whether the leader epochs were rebuilt since the last call. A copy of them is wrong then.
    pub fn take_rebuilt_epochs(&self) -> bool {
        self.has_rebuilt_epochs.swap(false, Ordering::AcqRel)
    }

    /// Whether any offset of `start..end` is damaged.
    pub(crate) fn is_damaged_in(&self, start: Offset, end: Offset) -> bool {
        self.damage.read().iter().any(|range| range.start < end && start < range.end)
    }

    /// Replaces the known damage within `start..end` by `found`.
    fn set_damage_in(&self, start: Offset, end: Offset, found: &[DamagedRange]) {
        let mut damage = self.damage.write();
        let outside = damage.iter().flat_map(|range| {
            let before = DamagedRange { start: range.start, end: range.end.min(start) };
            let after = DamagedRange { start: range.start.max(end), end: range.end };
            [before, after]
        });
        let mut ranges: Vec<_> = outside.chain(found.iter().copied()).collect();
        let local_start = self.local_start_offset();
        ranges.retain(|range| range.end > range.start.max(local_start));
        ranges.sort_unstable_by_key(|range| range.start);
        *damage = ranges;
    }

    /// Adds the damage that a replay has found to the known one. The log must not have been truncated since.
    pub(crate) fn note_skipped(&self, replayed: &Replayed) {
        let segments = self.segments();
        for &DamagedRange { start, end } in &replayed.damage {
            let at = floor_segment(&segments, start);
            let end = end.min(segments.get(at + 1).map_or(self.log_end_offset(), |next| next.base_offset()));
            if start < end && !self.is_damaged_in(start, end) {
                self.set_damage_in(start, end, &[DamagedRange { start, end }]);
                segments[at].condition.suspect();
            }
        }
    }

    /// Notes that the producer state was replayed from `from` on. It is incomplete if there is damage after that.
    pub(crate) fn note_replay(&self, from: Offset) {
        if self.is_damaged_in(from, self.log_end_offset()) {
            let mut incomplete = self.incomplete_from.lock();
            *incomplete = Some(incomplete.map_or(from, |earlier| earlier.min(from)));
        }
    }
}
