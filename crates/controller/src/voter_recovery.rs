//! Restricts the votes of a controller that may have lost state.
//!
//! Raft relies on the durable state of its voters. A voter that returns with an empty disk, or with a damaged
//! end of its log, could vote for a candidate that lacks committed entries, or vote twice in a term. Kafka's
//! static voters do so; with KIP-853 the node is rejected until an operator removes and adds it again. Here
//! it asks all other voters for their state, which limits what it can have lost, and votes accordingly (like
//! the recovery of Viewstamped Replication, Liskov and Cowling 2012, section 4.3).
//!
//! ```text
//!   empty disk -> Blank ---- no voter has any metadata: create the quorum ----> Whole
//!                   | another voter has metadata                               ^
//!                   v                                                          | it has caught up
//!                 Behind: votes only for candidates with the required entry ---+
//!                   ^
//!   Doubtful <- truncated log
//! ```
//!
//! # Invariants
//! - `no-contradicting-vote`: a node never gives a vote that contradicts what it once acknowledged, even if
//!   it has lost that state: neither a second vote in a term, nor one for a candidate that lacks an
//!   acknowledged entry.
//! - `founders-are-empty`: a quorum is created only after all its founders have confirmed that they have no
//!   metadata.

pub(crate) mod damaged_store;
mod decision;
mod task;

use tokio::sync::watch;

use crate::raft::{LogId, LogStore, Lost};

pub(crate) use task::{VoterRecovery, VoterRecoveryOutcome, remembered_to_pb};

/// What a controller may do, depending on the state that it has lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VoterRecoveryState {
    /// Its disk is empty. It does nothing until it knows whether it is new or has lost everything.
    Blank,
    /// It has its votes, but may lack acknowledged entries: it only follows.
    Doubtful,
    /// It may have acknowledged entries up to this one. It votes only for candidates that have it, and does
    /// not stand for election.
    Behind(LogId),
    /// It has lost nothing.
    Whole,
}

impl VoterRecoveryState {
    /// The state of a node that has just started.
    fn at_start(is_new: bool, lost: Lost) -> Self {
        match lost {
            _ if is_new => Self::Blank,
            Lost::Nothing => Self::Whole,
            Lost::Unknown => Self::Doubtful,
            Lost::UpTo(log_id) => Self::Behind(log_id),
        }
    }

    /// Whether it may accept entries from a leader, and so count for their commitment.
    pub(crate) fn may_follow(self) -> bool {
        self != Self::Blank
    }

    /// Whether it may vote for a candidate whose log ends with `last`. Raft's own conditions apply as well.
    pub(crate) fn may_vote_for(self, last: Option<LogId>) -> bool {
        match self {
            Self::Blank | Self::Doubtful => false,
            Self::Behind(until) => last >= Some(until),
            Self::Whole => true,
        }
    }

    /// Whether it may stand for election.
    pub(crate) fn may_become_candidate(self) -> bool {
        self == Self::Whole
    }
}

/// The recovery state of this node, for the parts that must respect it.
#[derive(Clone, Debug)]
pub(crate) struct VoterRecoveryWatch(watch::Receiver<VoterRecoveryState>);

impl VoterRecoveryWatch {
    pub(crate) fn get(&self) -> VoterRecoveryState {
        *self.0.borrow()
    }

    /// Waits until the recovery has ended; `false` if it has failed.
    pub(crate) async fn becomes_whole(mut self) -> bool {
        self.0.wait_for(|state| *state == VoterRecoveryState::Whole).await.is_ok()
    }
}

/// The recovery state of a node that starts with `store`, and its watch.
pub(crate) fn of(store: &LogStore) -> (watch::Sender<VoterRecoveryState>, VoterRecoveryWatch) {
    let (sender, receiver) = watch::channel(VoterRecoveryState::at_start(store.is_new(), store.lost()));
    (sender, VoterRecoveryWatch(receiver))
}
