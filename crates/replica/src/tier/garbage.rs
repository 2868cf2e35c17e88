//! Decides when a leader looks for dead objects.
//!
//! What is dead for one pointer is dead for all later ones. So a round fixes a pointer, waits until a backup has it
//! and reads have ended, and then deletes what that pointer does not need. Clocks only say when; they never say what.

use klamm_types::{Offset, TierPointer, Timestamp};

use super::{QUIET_INTERVALS, TierEffect, TierView};

/// The most sequences that one round skips to make stray objects dead. Each takes a commit.
const SKIPS_MAX: u64 = 64;

/// A pointer, and when it was first seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) pointer: TierPointer,
    pub(super) metadata_offset: Offset,
    pub(super) at: Timestamp,
}

/// The garbage of a partition during one leader epoch.
#[derive(Clone, Debug)]
pub(super) struct Garbage {
    listed_at: Timestamp,
    /// Objects may have died since the last round began.
    is_suspected: bool,
    round: Option<Seen>,
    /// Objects that no pointer has committed stay alive until the sequence has reached theirs.
    stray_sequence: u64,
}

impl Garbage {
    /// The previous leader may have left an upload unfinished.
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { listed_at: now, is_suspected: true, round: None, stray_sequence: 0 }
    }

    pub(super) const fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// The pointer for which dead objects may be deleted now.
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

    /// The next attempt takes the newest pointer, since another leader may have deleted the manifest of this one.
    pub(super) const fn on_failed(&mut self) {
        self.round = None;
        self.is_suspected = true;
    }

    /// Whether objects wait for the sequence to pass `pointer`.
    pub(super) const fn has_strays_above(&self, pointer: &TierPointer) -> bool {
        self.stray_sequence > pointer.sequence
    }
}
