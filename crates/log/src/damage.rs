//! Finds damage in a log, keeps it from readers, and repairs it from other replicas.
//!
//! ```text
//!   a read fails its check ────────┐
//!   a file differs from the list ──┼─▶ examine the segment ─▶ damaged ranges ─▶ copy from peers ─▶ swap
//!   the scrub reaches the segment ─┘
//! ```
//!
//! The *list* is the partition's file `segment-list`, which names the segments that the log must have.
//!
//! # The way of a damaged batch
//! 1. **A check fails.** A read in a sealed segment or below the recovery point verifies the batches that it
//!    serves ([`checked_read`]). It ends before an invalid batch, or fails if that batch is its first, and it
//!    marks the segment as suspect. Compaction, an export and a replay of the producers mark segments too.
//!    When a log is opened, every segment that differs from the [`segment_list`] is examined at once
//!    ([`opening`]), and [recovery](crate::recovery) reports the damage in the tail.
//! 2. **The segment is examined.** The broker sees [`LogReader::has_suspects`] and calls
//!    [`Log::examine_suspects`](crate::Log::examine_suspects), which reads the whole segment ([`examine`]).
//!    The [`scrub`] examines all but recently written segments in turn, without a suspicion. The result is
//!    the ranges of offsets that cannot be read. If only the offset or time index is wrong, there is no
//!    range, and the segment is marked for a rewrite.
//! 3. **The ranges are recorded,** in memory ([`known`]) and in the segment list. Reads of these offsets now
//!    fail with [`ReadError::Damaged`](crate::ReadError::Damaged). The other offsets stay readable, unless
//!    the damage may hide the marker of their transaction ([`transactions`]) or their tombstone
//!    ([`outdated`]). Nothing is truncated.
//! 4. **A copy is written.** The broker sees [`LogReader::needs_repair`] and calls
//!    [`Log::repair`](crate::Log::repair) with a [`RepairSource`], through which the log reads from the other
//!    replicas and the object store. The [`repair`] rolls the segment if it is the active one. It then writes
//!    a new segment from the sound batches of the old one and of those sources ([`copy`]). A compacted log is
//!    copied whole. If no source has the batch, the range stays, until an operator accepts the loss.
//! 5. **The copy replaces the segment,** by the same renames as after a compaction, and the range is dropped.
//!    If the producers were replayed across the damage, they are replayed again ([`transactions`]).
//!
//! Two kinds of damage have right checksums. A segment may be a file of another log ([`fingerprint`]), and a
//! compacted log may have missed the marker of a transaction ([`markers`]).
//!
//! # Invariants
//! - `lost-file-keeps-log-start`: a lost file never raises the log start.
//! - `reads-are-checked`: a read below the recovery point or in a sealed segment returns only checked
//!   batches, and skips none.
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

/// The file of a log directory in which the broker keeps the damage that it has found in the object store.
pub const REMOTE_DAMAGE_FILE: &str = "remote-damage";

impl LogReader {
    /// Marks the segment with `offset` as suspect, because a reader has found invalid bytes there.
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

    /// Whether the leader epochs were rebuilt since the last call. The caller must then replace its copy of
    /// them.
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

    /// Adds the batches that a replay of the producers has skipped to the known damage. The log must not have
    /// been truncated since the replay.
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

    /// Records that the producer state was replayed from `from` on. The state is incomplete if there is
    /// damage after that offset.
    pub(crate) fn note_replay(&self, from: Offset) {
        if self.is_damaged_in(from, self.log_end_offset()) {
            self.damage.mark_incomplete(from);
        }
    }
}
