//! The voters and the progress of all replicas, as the active controller sees them.

use std::collections::{BTreeMap, BTreeSet};

use klamm_control::Voters;
use klamm_types::{BrokerId, Offset, Timestamp};
use openraft::Instant as _;

use crate::raft::{ControllerNode, Metrics};

/// A voter is up to date if it has responded within this many milliseconds, and lacks at most this many
/// entries.
const SILENCE_MAX_MS: i64 = 2_000;
pub(crate) const LAG_MAX: i64 = 100;

/// A change of the voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum VoterChange {
    /// Adds a node as learner: it replicates but does not vote.
    AddLearner(u64, ControllerNode),
    RemoveLearner(u64),
    /// Makes a learner a voter.
    AddVoter(u64),
    RemoveVoter(u64),
}

impl VoterChange {
    pub(crate) fn into_change(self) -> (openraft::ChangeMembers<u64, ControllerNode>, bool) {
        use openraft::ChangeMembers as C;
        match self {
            Self::AddLearner(id, node) => (C::AddNodes(BTreeMap::from([(id, node)])), true),
            Self::RemoveLearner(id) => (C::RemoveNodes(BTreeSet::from([id])), true),
            Self::AddVoter(id) => (C::AddVoterIds(BTreeSet::from([id])), true),
            Self::RemoveVoter(id) => (C::RemoveVoters(BTreeSet::from([id])), false),
        }
    }
}

/// A replica of the metadata log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplicaView {
    pub(crate) node_id: u64,
    pub(crate) node: Option<ControllerNode>,
    /// Exclusive; -1 if unknown.
    pub(crate) log_end_offset: Offset,
    pub(crate) last_fetch: Timestamp,
    pub(crate) last_caught_up: Timestamp,
}

/// The quorum at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QuorumView {
    pub(crate) leader: u64,
    pub(crate) term: u64,
    /// Exclusive end of the committed log.
    pub(crate) high_watermark: Offset,
    pub(crate) voters: Vec<ReplicaView>,
    pub(crate) observers: Vec<ReplicaView>,
}

impl QuorumView {
    pub(crate) fn voters_now(&self) -> Voters {
        self.voters_heard_within(SILENCE_MAX_MS)
    }

    /// Like [`Self::voters_now`], but only a response to a call of the last `millis` counts.
    pub(crate) fn voters_heard_within(&self, millis: i64) -> Voters {
        let now = crate::clock::wall_clock();
        let id = |voter: &ReplicaView| i32::try_from(voter.node_id).ok().map(BrokerId);
        let is_up_to_date = |voter: &&ReplicaView| {
            let has_log =
                voter.log_end_offset.0 > 0 && self.high_watermark.0 - voter.log_end_offset.0 <= LAG_MAX;
            has_log && now.millis_since(voter.last_fetch) <= millis.min(SILENCE_MAX_MS)
        };
        let up_to_date = self.voters.iter().filter(is_up_to_date).filter_map(id).collect();
        Voters { all: self.voters.iter().filter_map(id).collect(), up_to_date }
    }

    /// The quorum as this controller sees it, even if it does not lead. Only its own progress is known.
    pub(crate) fn of_this_node(metrics: &Metrics) -> Self {
        let mut view = view(metrics, &CaughtUp::default(), crate::clock::wall_clock());
        view.observers.clear();
        for other in view.voters.iter_mut().filter(|voter| voter.node_id != metrics.id) {
            (other.log_end_offset, other.last_fetch) = (Offset(-1), Timestamp::NONE);
        }
        view
    }
}

/// When each follower last had everything that the leader had at the previous observation.
#[derive(Debug, Default)]
pub(crate) struct CaughtUp {
    last_index: Option<u64>,
    at: BTreeMap<u64, Timestamp>,
}

impl CaughtUp {
    /// Call this often. A follower that now has what the leader had at the previous call counts as caught up.
    pub(crate) fn observe(&mut self, metrics: &Metrics, now: Timestamp) {
        for (id, matched) in metrics.replication.iter().flatten() {
            let matched = matched.map(|log_id| log_id.index);
            if self.last_index.is_some() && matched >= self.last_index {
                self.at.insert(*id, now);
            }
        }
        self.last_index = metrics.last_log_index;
    }

    fn of(&self, id: u64) -> Timestamp {
        self.at.get(&id).copied().unwrap_or(Timestamp::NONE)
    }
}

/// The controllers among the replicas; `now` is wall-clock time.
pub(crate) fn view(metrics: &Metrics, caught_up: &CaughtUp, now: Timestamp) -> QuorumView {
    let membership = metrics.membership_config.membership();
    let replica = |id: u64| replica_view(metrics, caught_up, id, now);
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let committed = metrics.local_committed.map_or(0, |log_id| log_id.index + 1);
    QuorumView {
        leader: metrics.id,
        term: metrics.current_term,
        high_watermark: Offset(committed.cast_signed()),
        voters: voters.iter().copied().map(replica).collect(),
        observers: membership.non_write_voter_ids().map(replica).collect(),
    }
}

fn replica_view(metrics: &Metrics, caught_up: &CaughtUp, id: u64, now: Timestamp) -> ReplicaView {
    let node = metrics.membership_config.membership().get_node(&id).cloned();
    let end_after =
        |index: Option<u64>| index.map_or(Offset::ZERO, |index| Offset((index + 1).cast_signed()));
    if id == metrics.id {
        let log_end_offset = end_after(metrics.last_log_index);
        return ReplicaView { node_id: id, node, log_end_offset, last_fetch: now, last_caught_up: now };
    }
    let matched = metrics.replication.as_ref().and_then(|replication| replication.get(&id).copied());
    let log_end_offset = matched.map_or(Offset(-1), |matched| end_after(matched.map(|log_id| log_id.index)));
    let heard = metrics.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&id).copied().flatten());
    let last_fetch = heard.map_or(Timestamp::NONE, |heard| {
        let ago = i64::try_from(heard.elapsed().as_millis()).unwrap_or(i64::MAX);
        now.plus_millis(-ago)
    });
    ReplicaView { node_id: id, node, log_end_offset, last_fetch, last_caught_up: caught_up.of(id) }
}

/// A broker, which follows the metadata as an observer.
pub(crate) fn broker_view(
    broker: BrokerId,
    applied: Option<Offset>,
    last_heard: Timestamp,
    end: Offset,
) -> ReplicaView {
    let log_end_offset = applied.map_or(Offset(-1), Offset::next);
    let caught_up = log_end_offset >= end;
    ReplicaView {
        node_id: u64::from(broker.0.unsigned_abs()),
        node: None,
        log_end_offset,
        last_fetch: last_heard,
        last_caught_up: if caught_up { last_heard } else { Timestamp::NONE },
    }
}
