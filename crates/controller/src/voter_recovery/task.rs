//! The task that determines what a controller may have lost, and restores its full voting rights.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_metadata::{FeatureRange, feature_to_pb};
use klamm_pb::raft::v1 as pb;
use klamm_rpc::NodeIdentity;
use klamm_types::{Backoff, QuorumId, format_address};
use openraft::raft::VoteRequest;
use tokio::sync::watch;
use tokio::time::Instant;

use super::VoterRecoveryState;
use super::decision::{Decision, VoterMemory, decide, quorum_of_majority};
use crate::error::VoterRecoveryError;
use crate::options::BootstrapServers;
use crate::raft::transport::RaftTransport;
use crate::raft::wire::{self, WireError};
use crate::raft::{ControllerNode, LogId, LogReader, Lost, LostRecord, Raft, Vote, WatchReceiver as _};
use crate::status::ControllerStatus;

/// How long to wait for controllers that do not respond before logging it, and between repetitions.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a node waits for missing entries before it asks again which voters have them.
const ASK_AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct VoterRecovery {
    pub(crate) raft: Raft,
    pub(crate) transport: RaftTransport,
    pub(crate) reader: LogReader,
    pub(crate) lost: LostRecord,
    pub(crate) founders: BTreeMap<u64, ControllerNode>,
    pub(crate) bootstrap_servers: BootstrapServers,
    pub(crate) this: u64,
    pub(crate) may_be_new: bool,
    pub(crate) recovery_state: watch::Sender<VoterRecoveryState>,
    pub(crate) status: watch::Sender<ControllerStatus>,
}

/// The result of the recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VoterRecoveryOutcome {
    /// There is no quorum yet, and this node is one of its founders.
    Founder,
    /// There is a quorum.
    Member,
}

/// An empty disk is normal at the first start of a cluster, where another controller may be a moment ahead.
fn log_recall(at_start: VoterRecoveryState, until: Option<LogId>) {
    let until = until.map_or_else(|| "nothing".to_owned(), |until| until.to_string());
    if at_start == VoterRecoveryState::Blank {
        tracing::info!(%until, "this controller has no metadata yet, and copies it from the other controllers");
    } else {
        tracing::warn!(
            %until,
            "this controller's log may be truncated; until it has caught up it votes only for candidates with an up-to-date log"
        );
    }
}

impl VoterRecovery {
    /// Restores the full voting rights of this node, however long that takes.
    ///
    /// # Errors
    /// If Raft or its disk has stopped.
    pub(crate) async fn run(self) -> Result<VoterRecoveryOutcome, VoterRecoveryError> {
        let at_start = *self.recovery_state.borrow();
        let recovered = match at_start {
            VoterRecoveryState::Whole => VoterRecoveryOutcome::Member,
            VoterRecoveryState::Behind(_) => {
                self.catch_up().await?;
                VoterRecoveryOutcome::Member
            }
            VoterRecoveryState::Blank | VoterRecoveryState::Doubtful => self.recall(at_start).await?,
        };
        self.wait_for(Vec::new());
        self.raft.runtime_config().elect(true);
        self.recovery_state.send_replace(VoterRecoveryState::Whole);
        self.status.send_modify(|status| status.knows_quorum = true);
        Ok(recovered)
    }

    /// Asks the other voters until it is clear what this node may have lost, and recovers it.
    async fn recall(&self, at_start: VoterRecoveryState) -> Result<VoterRecoveryOutcome, VoterRecoveryError> {
        let mut others = BTreeMap::new();
        let mut pauses = klamm_rpc::jittered(Backoff::between_nodes());
        let mut last_logged = Instant::now();
        loop {
            let own = remembered(&self.raft).await?;
            let silent = match decide(self.this, &self.founders, &own, &others) {
                Decision::Found if !self.may_be_new || self.belongs() => {
                    return Err(VoterRecoveryError::NotNew);
                }
                Decision::Found => return Ok(VoterRecoveryOutcome::Founder),
                Decision::Join => {
                    self.lost.save(Lost::Nothing).await?;
                    return Ok(VoterRecoveryOutcome::Member);
                }
                // Either the node has voted in the quorum or its log has no files, and no voter has an entry.
                Decision::Recall { until: None, .. } if own.last.is_none() && self.belongs() => {
                    return Err(VoterRecoveryError::NotNew);
                }
                Decision::Recall { until, vote } => {
                    log_recall(at_start, until);
                    self.promise(until, vote.filter(|_| at_start == VoterRecoveryState::Blank)).await?;
                    self.catch_up().await?;
                    return Ok(VoterRecoveryOutcome::Member);
                }
                Decision::WaitForFounders => {
                    others.clear();
                    self.other_founders()
                }
                Decision::Split(quorums) => {
                    self.log_split(quorums);
                    others.clear();
                    self.other_founders()
                }
                Decision::Orphaned { .. } if self.belongs() => return Err(VoterRecoveryError::NotNew),
                Decision::Orphaned { id, quorum } => {
                    self.log_orphaned(id, quorum);
                    others.clear();
                    self.other_founders()
                }
                Decision::Ask(silent) => silent,
            };
            let names: Vec<_> = silent
                .iter()
                .map(|(id, node)| format!("{id}@{}", format_address(&node.host, node.port)))
                .collect();
            if last_logged.elapsed() >= PATIENCE {
                last_logged = Instant::now();
                self.log_waiting(at_start, &names.join(","), &others);
            }
            self.wait_for(names);
            tokio::time::sleep(pauses.next_pause()).await;
            let quorum = self.transport.identity.quorum().get();
            // The voters that have responded are asked again, since they may have removed a silent one meanwhile.
            let responders = others
                .iter()
                .filter_map(|(id, memory)| Some((*id, memory.membership.as_ref()?.get_node(id)?.clone())));
            let asked = responders.chain(silent).collect();
            others.extend(self.ask_all(&asked).await);
            if quorum.is_some() && quorum != self.transport.identity.quorum().get() {
                // This node has switched to a quorum that replaces its own. The responses so far may be from
                // before the other voters switched, so they are requested again.
                others.clear();
            }
            self.settle(&others);
        }
    }

    /// Whether this node belongs to a quorum.
    fn belongs(&self) -> bool {
        self.transport.identity.quorum().get().is_some()
    }

    fn other_founders(&self) -> BTreeMap<u64, ControllerNode> {
        let others = self.founders.iter().filter(|(id, _)| **id != self.this);
        others.map(|(id, node)| (*id, node.clone())).collect()
    }

    /// Binds this node to the quorum of a majority. Until then, or until the recovery is complete, the node's
    /// broker follows no controller, since that one might belong to a quorum that was created next to the
    /// real one.
    fn settle(&self, others: &BTreeMap<u64, VoterMemory>) {
        if let Some(quorum) = quorum_of_majority(&self.founders, others) {
            // The component that applies the metadata reports an error.
            let _ = self.transport.identity.quorum().bind(quorum);
        }
    }

    /// Lists in the status the voters that this node waits for.
    pub(crate) fn wait_for(&self, awaited: Vec<String>) {
        self.status.send_if_modified(|status| {
            let differs = status.awaited != awaited;
            status.awaited = awaited;
            differs
        });
    }

    fn log_waiting(&self, at_start: VoterRecoveryState, awaited: &str, others: &BTreeMap<u64, VoterMemory>) {
        if at_start == VoterRecoveryState::Doubtful {
            tracing::warn!(
                awaited,
                "this controller may have lost the end of its log; waiting for these voters to respond before it votes"
            );
        } else if others.values().all(VoterMemory::is_blank) {
            tracing::warn!(
                awaited,
                "this controller's disk is empty; waiting for these voters to confirm that theirs are too before creating a new quorum"
            );
        } else {
            tracing::warn!(
                awaited,
                "this controller's disk is empty but other voters have metadata; waiting for these voters to respond before it votes"
            );
        }
    }

    fn log_split(&self, [(one, its), (other, others)]: [(u64, QuorumId); 2]) {
        if let Some(held_back) = self.transport.foreign.take() {
            tracing::error!(
                %one, quorum_of_one = %its, %other, quorum_of_other = %others, held_back,
                "two controllers belong to different quorums: after `klamm quorum recover`, run `klamm quorum rejoin --config FILE` \
                 on one that stays in the former quorum; otherwise stop the one that was created later with empty disks, \
                 and move its directories away; until then this controller, whose disk is empty, joins neither"
            );
        }
    }

    fn log_orphaned(&self, controller: u64, quorum: QuorumId) {
        if let Some(held_back) = self.transport.foreign.take() {
            tracing::error!(
                controller, %quorum, held_back,
                "no controller has any metadata, but this one belongs to a quorum (quorum.id in its meta.properties): \
                 restore the metadata, or empty that controller's disk, too, to create a new quorum"
            );
        }
    }

    /// The state of another controller; `None` if it does not respond.
    async fn ask(&self, id: u64, node: &ControllerNode) -> Option<VoterMemory> {
        match self.transport.recall(id, node).await {
            Ok(answer) => match self.follow_successor(&answer).and_then(|()| memory_from_pb(answer)) {
                Ok(memory) => Some(memory),
                Err(error) => {
                    tracing::warn!(controller = id, %error, "controller sent an invalid recall response");
                    None
                }
            },
            Err(error) => {
                tracing::debug!(controller = id, %error, "controller did not answer a recall request");
                None
            }
        }
    }

    /// Switches this node to the quorum of the controller that responded, if that has replaced its own.
    fn follow_successor(&self, answer: &pb::RecallResponse) -> Result<(), WireError> {
        let known = self.transport.identity.quorum();
        for replaced in &answer.replaced_quorum_ids {
            let ids = wire::quorum_from_pb(&answer.quorum_id)?.zip(wire::quorum_from_pb(replaced)?);
            if let Some((quorum, lost)) = ids.filter(|(_, lost)| known.get() == Some(*lost))
                && let Err(error) = known.bind_or_switch(quorum, &[lost])
            {
                tracing::error!(%error, "this controller's quorum was replaced; stop it and run `klamm quorum rejoin --config FILE`");
            }
        }
        Ok(())
    }

    /// Saves how far this node must catch up, and repeats the vote that it may have given, so that it cannot
    /// vote differently.
    async fn promise(&self, until: Option<LogId>, vote: Option<Vote>) -> Result<(), VoterRecoveryError> {
        // Save this first: if the node crashes before the vote, its log is empty and it asks again.
        self.lost.save(until.map_or(Lost::Nothing, Lost::UpTo)).await?;
        if let Some(vote) = vote {
            let answer =
                self.raft.vote(VoteRequest::new(vote, until)).await.map_err(VoterRecoveryError::raft)?;
            if !answer.vote_granted {
                return Err(VoterRecoveryError::Vote {
                    vote: vote.to_string(),
                    own: answer.vote.to_string(),
                });
            }
        }
        if let Some(until) = until {
            self.recovery_state.send_replace(VoterRecoveryState::Behind(until));
        }
        Ok(())
    }

    /// Waits until everything that this node may have acknowledged is on its disk. Meanwhile it repeats the
    /// question, since an entry that no voter has any more cannot be recovered.
    async fn catch_up(&self) -> Result<(), VoterRecoveryError> {
        self.wait_for(Vec::new());
        self.status.send_modify(|status| status.knows_quorum = true);
        let mut last_logged = Instant::now();
        loop {
            let VoterRecoveryState::Behind(until) = *self.recovery_state.borrow() else { return Ok(()) };
            if let Ok(reached) = tokio::time::timeout(ASK_AGAIN, self.reach(until)).await {
                reached?;
                self.lost.save(Lost::Nothing).await?;
                tracing::info!(%until, "this controller has caught up and votes normally again");
                return Ok(());
            }
            if last_logged.elapsed() >= PATIENCE {
                last_logged = Instant::now();
                tracing::warn!(
                    %until,
                    "this controller may have lost acknowledged entries; until it has this entry it does not stand for election and votes only for candidates that have it"
                );
            }
            let Some(newest) = self.newest_of_all().await? else { continue };
            if newest < Some(until) {
                self.promise(newest, None).await?;
            }
            if newest.is_none() {
                return Ok(());
            }
        }
    }

    /// Waits for the entry `until` or a later one.
    async fn reach(&self, until: LogId) -> Result<(), VoterRecoveryError> {
        let mut metrics = self.raft.metrics();
        loop {
            metrics.borrow_and_update();
            if self.reader.last_log_id()? >= Some(until) {
                return Ok(());
            }
            metrics.changed().await.map_err(VoterRecoveryError::raft)?;
        }
    }

    /// The newest entry of all other voters; `None` if one of them does not respond.
    async fn newest_of_all(&self) -> Result<Option<Option<LogId>>, VoterRecoveryError> {
        let own = remembered(&self.raft).await?;
        let mut others = BTreeMap::new();
        loop {
            match decide(self.this, &self.founders, &own, &others) {
                Decision::Ask(silent) => {
                    let answers = self.ask_all(&silent).await;
                    // Any response may show that the silent voters have been removed.
                    if answers.is_empty() {
                        return Ok(None);
                    }
                    others.extend(answers);
                }
                Decision::Recall { until, .. } => return Ok(Some(until)),
                Decision::Join => return Ok(Some(None)),
                Decision::Found
                | Decision::WaitForFounders
                | Decision::Split(_)
                | Decision::Orphaned { .. } => return Ok(None),
            }
        }
    }

    async fn ask_all(&self, nodes: &BTreeMap<u64, ControllerNode>) -> BTreeMap<u64, VoterMemory> {
        let asked = nodes.iter().map(|(id, node)| async move { (*id, self.ask(*id, node).await) });
        join_all(asked).await.into_iter().filter_map(|(id, memory)| Some((id, memory?))).collect()
    }
}

/// The state of this node. It does not include what it may have lost, which other voters report.
///
/// # Errors
/// If Raft has stopped.
pub(crate) async fn remembered_to_pb(
    raft: &Raft,
    identity: &NodeIdentity,
    features: &[FeatureRange],
) -> Result<pb::RecallResponse, VoterRecoveryError> {
    let memory = remembered(raft).await?;
    Ok(pb::RecallResponse {
        vote: memory.vote.as_ref().map(wire::vote_to_pb),
        last_log_id: memory.last.map(wire::log_id_to_pb),
        membership: memory.membership.as_ref().map(wire::membership_to_pb),
        quorum_id: wire::quorum_to_pb(identity.quorum().get()),
        replaced_quorum_ids: identity
            .quorum()
            .replaced()
            .into_iter()
            .map(|id| wire::quorum_to_pb(Some(id)))
            .collect(),
        features: features.iter().chain([&FeatureRange::own_release()]).map(feature_to_pb).collect(),
    })
}

async fn remembered(raft: &Raft) -> Result<VoterMemory, VoterRecoveryError> {
    let state = raft
        .with_raft_state(|state| {
            let membership = state.membership_state.effective().membership().clone();
            (*state.vote_ref(), state.log_ids.last().copied(), membership)
        })
        .await;
    let (vote, last, membership) = state.map_err(VoterRecoveryError::raft)?;
    Ok(VoterMemory {
        vote: Some(vote).filter(|vote| vote.leader_id().term > 0),
        last,
        membership: Some(membership).filter(|membership| membership.voter_ids().next().is_some()),
        // The caller's request already has its quorum.
        quorum: None,
    })
}

fn memory_from_pb(message: pb::RecallResponse) -> Result<VoterMemory, WireError> {
    Ok(VoterMemory {
        vote: message.vote.map(|vote| wire::vote_from_pb(Some(vote))).transpose()?,
        last: message.last_log_id.map(wire::log_id_from_pb).transpose()?,
        membership: message.membership.map(wire::membership_from_pb).transpose()?,
        quorum: wire::quorum_from_pb(&message.quorum_id)?,
    })
}
