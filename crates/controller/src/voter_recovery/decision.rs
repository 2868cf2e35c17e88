//! Decides what a node that may have lost state can do, given the state of the other voters. A pure function.

use std::collections::BTreeMap;

use klamm_types::QuorumId;

use crate::raft::wire::new_vote;
use crate::raft::{ControllerNode, LogId, Membership, Vote};

/// The state of one voter.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct VoterMemory {
    /// `None` if it has neither voted nor followed a leader.
    pub(super) vote: Option<Vote>,
    /// Its newest entry.
    pub(super) last: Option<LogId>,
    /// The voters, as far as it knows.
    pub(super) membership: Option<Membership>,
    /// The quorum that it belongs to.
    pub(super) quorum: Option<QuorumId>,
}

impl VoterMemory {
    pub(super) fn is_blank(&self) -> bool {
        self.vote.is_none() && self.last.is_none()
    }
}

/// The next step of the recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    /// These voters have not responded yet.
    Ask(BTreeMap<u64, ControllerNode>),
    /// These two belong to different quorums. One was created next to the other, and only the operator can
    /// decide which one to keep.
    Split([(u64, QuorumId); 2]),
    /// No voter has any metadata, but `id` belongs to a quorum: its metadata is lost, and a new quorum would
    /// silently replace it.
    Orphaned { id: u64, quorum: QuorumId },
    /// No voter has any metadata, and this node is not a founder: wait until the founders create the quorum.
    WaitForFounders,
    /// No voter has any metadata: create the quorum.
    Found,
    /// This node is not a voter, so its lost state does not matter.
    Join,
    /// The most that this node can have acknowledged, and the vote that it must not contradict.
    Recall {
        /// The newest entry; `None` if no voter has any.
        until: Option<LogId>,
        /// The newest vote that it can have given; `None` if no node has voted.
        vote: Option<Vote>,
    },
}

/// Decides for the node `this` with the state `own`, based on the responses of the others.
///
/// Every voter that may have relied on this node must have responded. Responses do not expire, since this
/// node lost its state before it asked.
pub(super) fn decide(
    this: u64,
    founders: &BTreeMap<u64, ControllerNode>,
    own: &VoterMemory,
    others: &BTreeMap<u64, VoterMemory>,
) -> Decision {
    let mut quorums = others.iter().filter_map(|(id, memory)| memory.quorum.map(|quorum| (*id, quorum)));
    if let Some(one) = quorums.next()
        && let Some(other) = quorums.find(|(_, quorum)| *quorum != one.1)
    {
        return Decision::Split([one, other]);
    }
    let known = others.values().chain([own]);
    // The voter with the newest log knows the newest set of voters.
    let membership = known
        .filter_map(|memory| memory.membership.as_ref().map(|m| (memory.last, m)))
        .max_by_key(|(last, _)| *last);
    let membership = membership.map(|(_, membership)| membership);
    let asked: BTreeMap<u64, ControllerNode> = match membership {
        Some(membership) => {
            let voter = |id| membership.get_node(&id).map(|node| (id, node.clone()));
            membership.voter_ids().filter_map(voter).collect()
        }
        None => founders.clone(),
    };
    let silent: BTreeMap<_, _> =
        asked.into_iter().filter(|(id, _)| *id != this && !others.contains_key(id)).collect();
    // If a majority of the voters does not list this node, it has never voted. So a new node need not wait
    // for the failed voter that it replaces.
    let stranger = membership.is_some_and(|membership| !membership.voter_ids().any(|voter| voter == this));
    if stranger && membership.is_some_and(|membership| is_known_by_majority(membership, others)) {
        return unheard_founders(this, founders, others).map_or(Decision::Join, Decision::Ask);
    }
    if !silent.is_empty() {
        return Decision::Ask(silent);
    }
    if own.is_blank() && others.values().all(VoterMemory::is_blank) {
        if let Some((id, quorum)) = others.iter().find_map(|(id, memory)| Some((*id, memory.quorum?))) {
            return Decision::Orphaned { id, quorum };
        }
        return if founders.contains_key(&this) { Decision::Found } else { Decision::WaitForFounders };
    }
    Decision::Recall {
        until: others.values().filter_map(|memory| memory.last).max(),
        vote: newest_vote(this, others),
    }
}

/// The other founders that have not responded, if this node is a founder and no majority of them has. A
/// quorum that does not list a founder may have been created next to the real one, and must not be chosen
/// because it responds first.
fn unheard_founders(
    this: u64,
    founders: &BTreeMap<u64, ControllerNode>,
    others: &BTreeMap<u64, VoterMemory>,
) -> Option<BTreeMap<u64, ControllerNode>> {
    let mut unheard = founders.clone();
    unheard.remove(&this)?;
    let count = unheard.len();
    unheard.retain(|id, _| !others.contains_key(id));
    (!unheard.is_empty() && unheard.len() * 2 >= count).then_some(unheard)
}

/// The quorum that a majority of the founders belongs to, which is then the quorum of this node. Founders
/// without metadata do not count.
pub(super) fn quorum_of_majority(
    founders: &BTreeMap<u64, ControllerNode>,
    others: &BTreeMap<u64, VoterMemory>,
) -> Option<QuorumId> {
    let founding = others.iter().filter(|(id, memory)| founders.contains_key(id) && !memory.is_blank());
    let quorums: Vec<_> = founding.filter_map(|(_, memory)| memory.quorum).collect();
    let is_of_majority =
        |quorum: &QuorumId| quorums.iter().filter(|other| *other == quorum).count() * 2 > founders.len();
    quorums.iter().copied().find(is_of_majority)
}

/// Whether a majority of each set of voters has reported its membership.
fn is_known_by_majority(membership: &Membership, others: &BTreeMap<u64, VoterMemory>) -> bool {
    let knows = |voter: &&u64| others.get(voter).is_some_and(|memory| memory.membership.is_some());
    membership.get_joint_config().iter().all(|voters| voters.iter().filter(knows).count() * 2 > voters.len())
}

/// The last vote that this node may have given: in the newest term that any node knows, for its candidate. If
/// there were several candidates, a vote for itself rules out all of them; it still follows a leader of that
/// term.
fn newest_vote(this: u64, others: &BTreeMap<u64, VoterMemory>) -> Option<Vote> {
    let votes: Vec<_> = others.values().filter_map(|memory| memory.vote.as_ref()).collect();
    let term = votes.iter().map(|vote| vote.leader_id().term).max()?;
    let newest = votes.into_iter().filter(|vote| vote.leader_id().term == term);
    let leader = newest.clone().find(|vote| vote.is_committed());
    let mut candidates: Vec<u64> = leader.map_or_else(
        || newest.map(|vote| vote.leader_id().voted_for).collect(),
        |vote| vec![vote.leader_id().voted_for],
    );
    candidates.dedup();
    match candidates.as_slice() {
        [one] => Some(new_vote(term, *one, false)),
        _ => Some(new_vote(term, this, false)),
    }
}

#[cfg(test)]
#[path = "decision_test.rs"]
mod tests;
