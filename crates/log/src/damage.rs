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
mod known;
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
pub(crate) use fingerprint::{SegmentFiles, set_aside};
pub(crate) use known::KnownDamage;
pub use markers::StableOffsets;
pub(crate) use opening::{FoundList, StoredStarts, restore_first_segment};
pub use repair::{RepairError, Repaired};
pub use scrub::{SCRUB_POSITION_FILE, ScrubPosition};

use klamm_types::Offset;

use crate::producers::replay::Replayed;
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::floor_segment;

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
        self.damage.needs_repair()
            || self.segments.read().iter().any(|segment| segment.condition.needs_rewrite())
    }

    /// Whether the leader epochs were rebuilt since the last call. A copy of them is wrong then.
    pub fn take_rebuilt_epochs(&self) -> bool {
        self.damage.take_rebuilt_epochs()
    }

    /// Whether any offset of `start..end` is damaged.
    pub(crate) fn is_damaged_in(&self, start: Offset, end: Offset) -> bool {
        self.damage.find(|range| range.start < end && start < range.end).is_some()
    }

    /// Replaces the known damage within `start..end` by `found`.
    fn set_damage_in(&self, start: Offset, end: Offset, found: &[DamagedRange]) {
        self.damage.replace_in(start..end, found, self.local_start_offset());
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
            self.damage.mark_incomplete(from);
        }
    }
}
