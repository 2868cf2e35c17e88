//! Detects a dead leader by its closed connection: each follower keeps a stream open that lasts as long as
//! the leader's process. Detects a leader that stands still or is cut off by a call that gets no response.
//!
//! ```text
//!   the stream ends -> the leader's listener refuses twice -+-> would a quorum vote for me? -> election
//!   a call gets no response --------------------------------+
//! ```
//! The follower asks the other voters before it starts an election, so that a node that merely lost its own
//! connection does not disturb the quorum. Followers take turns so that they do not split the vote.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_pb::raft::v1 as pb;
use klamm_rpc::stubs::raft::v1::raft_client::RaftClient;
use klamm_rpc::{TrafficClass, jittered};
use klamm_types::{Backoff, ResponseTimes};
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Paths, Probe, is_refused_twice, probe};
use crate::last_contact::LastContact;
use crate::raft::transport::RaftTransport;
use crate::raft::wire::new_vote;
use crate::raft::{
    ControllerNode, DeadLeader, Membership, Raft, ServerMetrics, WatchReceiver as _, wait_until,
};
use crate::voter_recovery::VoterRecoveryWatch;

/// How long each follower waits for the previous one, in the order of ids.
const STAGGER: Duration = Duration::from_millis(40);
/// How long the first election may take before a retry; the time doubles with every election.
const ATTEMPT: Duration = Duration::from_millis(100);
/// The maximum of this time.
const ATTEMPT_MAX: Duration = Duration::from_millis(800);
/// After this time the regular election timeouts have taken over.
const PATIENCE: Duration = Duration::from_secs(4);
/// The steps in which the wait for a response is counted.
const WAIT_STEP: Duration = Duration::from_millis(50);

/// Watches the leader and replaces a dead or unresponsive one.
pub(crate) struct LeaderWatch {
    pub(crate) raft: Raft,
    pub(crate) transport: RaftTransport,
    pub(crate) dead_leader: Arc<DeadLeader>,
    /// When the leader last responded to a call of this task.
    pub(crate) responses: Arc<LastContact>,
    pub(crate) response_times: Arc<Mutex<ResponseTimes>>,
    /// See [`ControllerOptions::leader_silence`](crate::ControllerOptions::leader_silence).
    pub(crate) silence: Option<Duration>,
    pub(crate) paths: Paths,
    pub(crate) this: u64,
    pub(crate) recovery_state: VoterRecoveryWatch,
}

/// Why a leader is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    Exited,
    Unresponsive,
}

#[derive(Clone, PartialEq, Debug)]
struct Leader {
    term: u64,
    id: u64,
    node: ControllerNode,
}

impl LeaderWatch {
    /// Watches the current leader until Raft stops.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let mut pauses = jittered(Backoff::between_nodes());
        // The leader that was found dead last, and the one that was watched last.
        let (mut dead, mut watched): (Option<Leader>, Option<Leader>) = (None, None);
        // The term whose leader was logged as unresponsive last.
        let mut unresponsive = None;
        loop {
            let leader = self.leader(&metrics.borrow_and_update());
            let Some(leader) = leader else {
                let is_leaderless = metrics.borrow_watched().current_leader.is_none();
                if is_leaderless && let Some(former) = dead.take().or_else(|| watched.take()) {
                    self.resume_election(&former).await;
                } else if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            };
            watched = Some(leader.clone());
            let ended = tokio::select! {
                ended = self.watch_direct(&leader) => ended,
                () = self.until_unresponsive(&leader) => {
                    if unresponsive.replace(leader.term) != Some(leader.term) {
                        tracing::warn!(
                            leader = leader.id,
                            term = leader.term,
                            "metadata quorum leader does not respond; starting an election if the other voters agree"
                        );
                    }
                    self.replace_unresponsive(&leader).await;
                    continue;
                }
                changed = self.other_than(&leader) => match changed {
                    Some(()) => continue,
                    None => return,
                },
            };
            if ended {
                pauses.reset();
            }
            if self.has_exited(&leader).await {
                // Without a quorum the same dead leader is detected repeatedly; log it once.
                if dead.as_ref() != Some(&leader) {
                    tracing::info!(
                        leader = leader.id,
                        term = leader.term,
                        "metadata quorum leader has exited; starting an election"
                    );
                }
                self.replace(&leader).await;
                dead = watched.take();
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }

    async fn has_exited(&self, leader: &Leader) -> bool {
        self.paths.is_direct(&leader.address())
            && is_refused_twice(&leader.address(), self.round_trip()).await
    }

    /// Takes part in an election that has stalled after the death of `former`. A candidate that cannot win
    /// may have raised the term before this node noticed the death, or just after a successor was elected.
    async fn resume_election(&self, former: &Leader) {
        if !self.is_replaced_within(ATTEMPT, former.term).await && self.has_exited(former).await {
            self.replace(former).await;
        }
    }

    /// Replaces a leader whose process has exited, unless it listens again.
    async fn replace(&self, leader: &Leader) {
        self.dead_leader.set(leader.term);
        self.stand_for_election(leader, Failure::Exited).await;
        self.dead_leader.clear();
    }

    /// Replaces a leader unless it responds. A probe proves nothing here: the kernel accepts connections for
    /// a process that stands still.
    async fn replace_unresponsive(&self, leader: &Leader) {
        self.dead_leader.set(leader.term);
        tokio::select! {
            () = self.call(leader) => {}
            () = self.stand_for_election(leader, Failure::Unresponsive) => {}
        }
        self.dead_leader.clear();
    }

    /// Calls the leader regularly, until a call gets no response. Its heartbeats are not enough: they also
    /// arrive from a leader that receives nothing.
    async fn until_unresponsive(&self, leader: &Leader) {
        let Some(silence) = self.silence else { return std::future::pending().await };
        loop {
            let begin = Instant::now();
            let patience = self.response_times.lock().patience(silence * 5 / 6);
            tokio::select! {
                biased;
                () = self.call(leader) => self.responses.note(),
                () = sleep_while_running(patience) => return,
            }
            self.response_times.lock().note(begin.elapsed());
            // A leader that is slow to respond gets fewer calls.
            let pause = silence / 3 + self.round_trip().min(silence / 3);
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits for a response of the leader. On a direct path an error counts as one, since a failed
    /// connection also ends the watch stream, which detects it.
    async fn call(&self, leader: &Leader) {
        let connection = self.transport.connection(leader.id, &leader.node, TrafficClass::Raft);
        let recall = |channel| {
            let request = pb::RecallRequest { header: Some(connection.header()) };
            async move { RaftClient::new(channel).recall(request).await }
        };
        let interval = self.response_times.lock().hedge_interval();
        let address = leader.address();
        while self
            .transport
            .channels
            .call_hedged(&address, TrafficClass::Raft, interval, &recall)
            .await
            .is_err()
            && !self.paths.is_direct(&address)
        {
            tokio::time::sleep(WAIT_STEP / 2).await;
        }
    }

    fn round_trip(&self) -> Duration {
        self.response_times.lock().round_trip()
    }

    /// The leader, if it is another node.
    fn leader(&self, metrics: &ServerMetrics) -> Option<Leader> {
        let id = metrics.current_leader.filter(|leader| *leader != self.this)?;
        let node = metrics.membership_config.membership().get_node(&id)?.clone();
        Some(Leader { term: metrics.vote.leader_id.term, id, node })
    }

    /// Waits until this node no longer considers `leader` to be the leader; `None` if Raft has stopped.
    async fn other_than(&self, leader: &Leader) -> Option<()> {
        let mut metrics = self.raft.server_metrics();
        let other = |metrics: &ServerMetrics| {
            metrics.vote.leader_id.term != leader.term || metrics.current_leader != Some(leader.id)
        };
        wait_until(&mut metrics, other).await
    }

    /// Like [`watch`](Self::watch), but never returns behind a proxy, where the end of the stream shows nothing.
    async fn watch_direct(&self, leader: &Leader) -> bool {
        let was_established = self.watch(leader).await;
        if self.paths.is_direct(&leader.address()) { was_established } else { std::future::pending().await }
    }

    /// Keeps the stream open until it ends. Returns whether it was established.
    async fn watch(&self, leader: &Leader) -> bool {
        let connection = self.transport.connection(leader.id, &leader.node, TrafficClass::Raft);
        let Ok(mut client) = connection.client() else { return false };
        let request = pb::WatchRequest { header: Some(connection.header()) };
        let Ok(answer) = client.watch(request).await else { return false };
        let paths = self.paths.clone();
        let address = leader.address();
        tokio::spawn(async move { paths.check(&address).await });
        let mut stream = answer.into_inner();
        let mut begun = false;
        while let Ok(Some(_)) = stream.message().await {
            begun = true;
        }
        begun
    }

    /// Stands for election until there is a leader in a later term, or the old leader responds again. If
    /// another node is a candidate, this one waits. Every election allows more time than the one before: on a
    /// busy machine votes are slow, and a new candidacy would only interrupt the current one.
    async fn stand_for_election(&self, leader: &Leader, failure: Failure) {
        let started = Instant::now();
        let membership = self.raft.server_metrics().borrow_watched().membership_config.membership().clone();
        if !membership.voter_ids().any(|voter| voter == self.this) {
            return;
        }
        let rank = membership.voter_ids().filter(|voter| *voter != leader.id && *voter < self.this).count();
        let stagger = STAGGER * u32::try_from(rank).unwrap_or(u32::MAX);
        let (mut pause, mut attempt) = (stagger, ATTEMPT);
        let (mut seen_term, mut has_yielded) = (leader.term, false);
        let mut round_trip = self.round_trip();
        while started.elapsed() < PATIENCE {
            if self.is_replaced_within(pause, leader.term).await
                || (failure == Failure::Exited
                    && probe(&leader.address(), self.round_trip()).await == Probe::Answered)
            {
                return;
            }
            let vote = self.raft.server_metrics().borrow_watched().vote;
            let candidate = vote.leader_id.term > seen_term && vote.leader_id.voted_for != self.this;
            seen_term = seen_term.max(vote.leader_id.term);
            let asked = Instant::now();
            let could_win = !candidate
                && self.recovery_state.get().may_become_candidate()
                && self.would_win(leader, &membership).await;
            if could_win {
                round_trip = asked.elapsed();
            }
            // Followers notice a silence at different times, so their turns can coincide. The higher id then
            // waits once.
            let yields = could_win
                && !has_yielded
                && self.dead_leader.granted_to_lower_id.is_within(ATTEMPT + round_trip * 2);
            has_yielded |= yields;
            let stands = could_win && !yields;
            if stands && self.raft.trigger().elect(false).await.is_err() {
                return;
            }
            pause = attempt + stagger + round_trip;
            // A refused pre-vote has interrupted nothing. The other voter may notice the silence a moment
            // later.
            if candidate || stands {
                attempt = (attempt * 2).min(ATTEMPT_MAX);
            }
        }
    }

    /// Waits at most `pause` for a leader of a term later than `term`. Returns whether there is one.
    async fn is_replaced_within(&self, pause: Duration, term: u64) -> bool {
        let mut metrics = self.raft.server_metrics();
        let leads =
            |metrics: &ServerMetrics| metrics.vote.leader_id.term > term && metrics.current_leader.is_some();
        tokio::time::timeout(pause, wait_until(&mut metrics, leads)).await.is_ok()
    }

    /// Whether a quorum would vote for this node, assuming that the leader is dead.
    async fn would_win(&self, leader: &Leader, membership: &Membership) -> bool {
        let state =
            self.raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await;
        let Ok((vote, last_log_id)) = state else { return false };
        if vote.is_committed() && vote.leader_id.term > leader.term {
            return false;
        }
        let next_term = vote.leader_id.term.saturating_add(1);
        let request = VoteRequest::new(new_vote(next_term, self.this, false), last_log_id);
        let others = membership.voter_ids().filter(|voter| *voter != self.this && *voter != leader.id);
        let mut answers: FuturesUnordered<_> = others
            .filter_map(|voter| Some((voter, membership.get_node(&voter)?.clone())))
            .map(|(voter, node)| {
                let connection = self.transport.connection(voter, &node, TrafficClass::Raft);
                let request = request.clone();
                async move { (voter, connection.ask_vote(&request, true, true).await) }
            })
            .collect();
        let mut granted = vec![self.this];
        while !is_quorum(membership, &granted) {
            match answers.next().await {
                Some((voter, Ok(answer))) if answer.vote_granted => granted.push(voter),
                Some(_) => {}
                None => return false,
            }
        }
        // If an election has progressed meanwhile, a new term would only depose its winner.
        self.raft.with_raft_state(move |state| *state.vote_ref() == vote).await.unwrap_or(false)
    }
}

impl Leader {
    fn address(&self) -> klamm_rpc::NodeAddress {
        klamm_rpc::NodeAddress::new(self.node.host.clone(), self.node.port)
    }
}

/// Sleeps for `duration`. A pause of this process counts as two steps at most, since it could not receive
/// meanwhile.
async fn sleep_while_running(duration: Duration) {
    let mut left = duration;
    while !left.is_zero() {
        let begin = Instant::now();
        tokio::time::sleep(left.min(WAIT_STEP)).await;
        left = left.saturating_sub(begin.elapsed().min(WAIT_STEP * 2));
    }
}

/// Whether `granted` is a majority of each set of voters.
fn is_quorum(membership: &Membership, granted: &[u64]) -> bool {
    let majority = |voters: &std::collections::BTreeSet<u64>| {
        granted.iter().filter(|voter| voters.contains(voter)).count() * 2 > voters.len()
    };
    membership.get_joint_config().iter().all(majority)
}
