//! Decides what a replica does about a *gap*: offsets that it has removed from its disk because the object
//! store had them, and that the store has then discarded because tiering was turned off.
//!
//! By turning tiering off, the operator has agreed to lose what the leader of that moment lacks, and that
//! leader raises the log start by itself. Replicas trim independently, so another replica may lack more. That
//! replica copies the offsets back, and never deletes what some other replica may still have
//! (`gap-is-not-deleted`).

use std::ops::Range;

use klamm_types::{Offset, TierPointer, mutant};

/// Offsets from the log start on that a replica lacks, because the store has discarded some or all of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiscardedGap {
    /// From the log start to the local start.
    pub offsets: Range<Offset>,
    /// Whether the store has none of these offsets. It may have the first ones if tiering was turned on
    /// again.
    is_whole: bool,
}

/// What another replica has of a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holding {
    /// It has the records from this offset to the end of the gap.
    From(Offset),
    /// It lacks the end of the gap.
    Nothing,
    /// It does not respond.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GapRemedy {
    /// Copy the records back. The other replica's first batch begins at this offset.
    Refill(Offset),
    /// No replica can serve the records below this offset, so the log start moves there.
    Skip(Offset),
    Wait,
}

impl DiscardedGap {
    /// The gap of a log whose offsets in `remote` are not on its disk, if it has one.
    pub fn find(remote: Range<Offset>, pointer: &TierPointer) -> Option<Self> {
        let is_discarded = pointer.end.max(remote.start) < remote.end && remote.end <= pointer.discarded_end;
        is_discarded.then_some(Self { is_whole: pointer.end <= remote.start, offsets: remote })
    }

    /// Decides for a follower. Until its leader has all of the gap, the log start may still rise.
    pub fn remedy_of_follower(&self, leader: Holding) -> GapRemedy {
        match leader {
            Holding::From(first) if first <= self.offsets.start => GapRemedy::Refill(first),
            Holding::From(_) | Holding::Nothing | Holding::Unknown => GapRemedy::Wait,
        }
    }

    /// Decides for a leader. `others` has an entry for every other assigned replica.
    pub fn remedy_of_leader(&self, others: &[Holding]) -> GapRemedy {
        let starts = others.iter().filter_map(|holding| match holding {
            Holding::From(first) => Some(*first),
            Holding::Nothing | Holding::Unknown => None,
        });
        let first = starts.fold(self.offsets.end, Offset::min);
        let is_certain = !others.contains(&Holding::Unknown) || mutant!("silent-replica-has-nothing");
        if first <= self.offsets.start {
            GapRemedy::Refill(first)
        } else if is_certain && self.is_whole {
            GapRemedy::Skip(first)
        } else {
            GapRemedy::Wait
        }
    }
}
