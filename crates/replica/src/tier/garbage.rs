//! Decides when a leader lists its partition and deletes dead objects.
//!
//! An object that is dead for one pointer is dead for all later ones. So a round picks a pointer, waits until
//! a backup has it and running reads have ended, and then deletes what that pointer does not need. Clocks
//! only decide when objects are deleted, never which.

use klamm_types::{Offset, TierPointer, Timestamp};

use super::{QUIET_INTERVALS, TierEffect, TierView};

/// The maximum number of sequences that one round skips to make stray objects dead. Each skip takes a commit.
const SKIPS_MAX: u64 = 64;

/// A pointer, with the metadata offset and the time at which this replica first saw it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) pointer: TierPointer,
    pub(super) metadata_offset: Offset,
    pub(super) at: Timestamp,
}

/// The state of a partition's garbage collection during one leader epoch.
#[derive(Clone, Debug)]
pub(super) struct Garbage {
    listed_at: Timestamp,
    /// Whether objects may have died since the last round began.
    is_suspected: bool,
    round: Option<Seen>,
    /// The highest sequence of stray objects, which were uploaded but never committed. They are dead only
    /// once the pointer's sequence has reached theirs.
    stray_sequence: u64,
}

impl Garbage {
    /// A new leader expects garbage, since the previous one may have left an upload unfinished.
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { listed_at: now, is_suspected: true, round: None, stray_sequence: 0 }
    }

    pub(super) const fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// Returns the pointer whose dead objects may be deleted now, if a round is ready.
    pub(super) fn poll(
        &mut self,
        view: &TierView<'_>,
        seen: Seen,
        effects: &mut Vec<TierEffect>,
    ) -> Option<TierPointer> {
        let intervals = if self.is_suspected { 1 } else { QUIET_INTERVALS };
        let pause_ms = view.settings.garbage_interval_ms.saturating_mul(intervals);
        let is_due = view.now.millis_since(self.listed_at) >= pause_ms;
        if is_due && self.round.is_none() && !self.has_strays_above(&seen.pointer) {
            self.round = Some(seen);
            self.is_suspected = false;
        }
        let round = self.round?;
        if view.backup_offset.is_none_or(|backup| backup < round.metadata_offset) {
            effects.push(TierEffect::FindBackup);
            return None;
        }
        (view.now.millis_since(round.at) >= view.settings.delete_delay_ms).then_some(round.pointer)
    }

    pub(super) fn on_collected(&mut self, now: Timestamp, highest_sequence: u64, current: &TierPointer) {
        self.round = None;
        self.listed_at = now;
        self.is_suspected |= highest_sequence > current.sequence;
        self.stray_sequence = highest_sequence.min(current.sequence.saturating_add(SKIPS_MAX));
    }

    /// Ends a failed round. The next one takes the newest pointer, since another leader may have deleted the
    /// manifest of this round's.
    pub(super) const fn on_failed(&mut self) {
        self.round = None;
        self.is_suspected = true;
    }

    /// Whether there are stray objects with a higher sequence than `pointer`.
    pub(super) const fn has_strays_above(&self, pointer: &TierPointer) -> bool {
        self.stray_sequence > pointer.sequence
    }
}
