//! Sends ISR proposals to the active controller, many in one request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_pb::controller::v1 as pb;
use klamm_pb::metadata::v1::LeaderRecovery;
use klamm_replica::{IsrError, IsrProposal, IsrResponse, ProposalId};
use klamm_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionId, TopicId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;

use crate::PartitionHandle;
use crate::controller::client::{ControllerClient, ControllerError};
use crate::partition::IsrProposals;

/// The most proposals in one request.
const PROPOSALS_MAX: usize = 1_000;
/// The timeout of a request, including the search for a controller. After it the proposals count as lost, and
/// the partitions send them again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends proposals of partitions to the controller, each attempt at most once, and passes on one response for
/// each. Only one request is in flight at a time; new proposals wait for the next one.
#[derive(Debug, Default)]
pub struct IsrProposer {
    queue: Mutex<Vec<Proposed>>,
    proposed: Notify,
}

/// A proposal and its sender.
#[derive(derive_more::Debug)]
struct Proposed {
    topic: TopicId,
    partition: PartitionId,
    proposal: IsrProposal,
    #[debug(skip)]
    proposer: Box<dyn Proposer>,
}

/// The sender of a proposal.
trait Proposer: Send {
    fn answer(&self, id: ProposalId, answer: IsrResponse);
}

impl Proposer for PartitionHandle {
    fn answer(&self, id: ProposalId, answer: IsrResponse) {
        self.on_isr_answer(id, answer);
    }
}

impl IsrProposals for IsrProposer {
    fn propose(&self, partition: &PartitionHandle, proposal: IsrProposal) {
        self.push(Proposed {
            topic: partition.topic_id(),
            partition: partition.partition().partition,
            proposal,
            proposer: Box::new(partition.clone()),
        });
    }
}

impl IsrProposer {
    /// A proposer without proposals. They wait until [`run`](Self::run) takes them.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sends proposals to the controller until `shutdown` completes. Those in flight then are reported as
    /// lost.
    pub async fn run(self: Arc<Self>, client: ControllerClient, shutdown: impl Future<Output = ()>) {
        let bring = async {
            let mut pauses = client.backoff();
            loop {
                self.proposed.notified().await;
                for (broker_epoch, proposed) in self.take() {
                    match bring(&client, broker_epoch, proposed).await {
                        true => pauses.reset(),
                        false => tokio::time::sleep(pauses.next_pause()).await,
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = shutdown => {}
            () = bring => {}
        }
    }

    fn push(&self, proposed: Proposed) {
        self.queue.lock().push(proposed);
        self.proposed.notify_one();
    }

    /// Takes all waiting proposals, grouped into requests by broker epoch.
    fn take(&self) -> Vec<(BrokerEpoch, Batch)> {
        let queue = std::mem::take(&mut *self.queue.lock());
        let mut requests: BTreeMap<BrokerEpoch, Vec<Batch>> = BTreeMap::new();
        for proposed in queue {
            let batches = requests.entry(proposed.proposal.broker_epoch).or_default();
            match batches.last_mut() {
                Some(batch) if batch.0.len() < PROPOSALS_MAX => batch.0.push(proposed),
                _ => batches.push(Batch(vec![proposed])),
            }
        }
        let requests = requests.into_iter();
        requests.flat_map(|(epoch, batches)| batches.into_iter().map(move |batch| (epoch, batch))).collect()
    }
}

/// The proposals of one request. When dropped, those without a response count as lost.
#[derive(Debug)]
struct Batch(Vec<Proposed>);

impl Batch {
    /// Passes on the response for each proposal. Those without one count as lost.
    fn answer(mut self, answers: Vec<pb::IsrResponse>) {
        let mut by_partition: BTreeMap<(Bytes, i32), pb::IsrResponse> = BTreeMap::new();
        for answer in answers {
            by_partition.insert((answer.topic_id.clone(), answer.partition_id), answer);
        }
        for proposed in self.0.drain(..) {
            let key = (Bytes::copy_from_slice(&proposed.topic.0), proposed.partition.0);
            let answer = by_partition.remove(&key).and_then(from_pb).unwrap_or(IsrResponse::Lost);
            proposed.proposer.answer(proposed.proposal.id, answer);
        }
    }

    /// Passes on the same response for all proposals.
    fn answer_all(mut self, answer: &IsrResponse) {
        for proposed in self.0.drain(..) {
            proposed.proposer.answer(proposed.proposal.id, answer.clone());
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        for proposed in self.0.drain(..) {
            proposed.proposer.answer(proposed.proposal.id, IsrResponse::Lost);
        }
    }
}

/// Sends one request, and passes on its result. Returns whether the controller has decided on it.
async fn bring(client: &ControllerClient, broker_epoch: BrokerEpoch, batch: Batch) -> bool {
    let request = pb::AlterPartitionRequest {
        caller: None,
        broker_epoch: broker_epoch.0,
        proposals: batch.0.iter().map(to_pb).collect(),
    };
    let result = client.call(request, REQUEST_TIMEOUT).await;
    let is_decided = result.is_ok();
    match result {
        Ok(answers) => batch.answer(answers),
        Err(error) => {
            debug!(%error, proposals = batch.0.len(), "ISR proposals failed at the controller");
            batch.answer_all(&undecided(&error));
        }
    }
    is_decided
}

/// The response for each proposal of a request that failed as a whole.
fn undecided(error: &ControllerError) -> IsrResponse {
    match error {
        ControllerError::Rejected { code, .. } => match certain_error(*code) {
            Some(rejection) => IsrResponse::Rejected(rejection),
            None => IsrResponse::Lost,
        },
        error if error.is_without_effect() => IsrResponse::Rejected(IsrError::NotController),
        _ => IsrResponse::Lost,
    }
}

fn to_pb(proposed: &Proposed) -> pb::IsrProposal {
    let IsrProposal { leader_epoch, partition_epoch, members, drained, .. } = &proposed.proposal;
    let isr = members
        .iter()
        .map(|member| pb::IsrMember { broker_id: member.broker.0, broker_epoch: member.broker_epoch.0 });
    pb::IsrProposal {
        topic_id: Bytes::copy_from_slice(&proposed.topic.0),
        partition_id: proposed.partition.0,
        leader_epoch: leader_epoch.0,
        partition_epoch: partition_epoch.0,
        isr: isr.collect(),
        // A proposal always confirms the leader's log.
        recovery: LeaderRecovery::Recovered.into(),
        drained: drained.iter().map(|broker| broker.0).collect(),
    }
}

/// Decodes a response; `None` if it is invalid.
fn from_pb(answer: pb::IsrResponse) -> Option<IsrResponse> {
    let code = answer.refusal.map_or(ErrorCode::None, |error| ErrorCode::from_peer(error.code));
    if code != ErrorCode::None {
        return certain_error(code).map(IsrResponse::Rejected);
    }
    let state = answer.state?;
    Some(IsrResponse::Accepted {
        leader_epoch: LeaderEpoch(state.leader_epoch),
        partition_epoch: PartitionEpoch(state.partition_epoch),
        in_sync_replicas: state.isr.into_iter().map(BrokerId).collect(),
        min_in_sync_replicas: usize::try_from(state.min_insync_replicas).ok()?,
    })
}

/// The errors after which the result of a proposal is certain. Any other one may hide an accepted proposal.
fn certain_error(code: ErrorCode) -> Option<IsrError> {
    Some(match code {
        ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => IsrError::StaleBrokerEpoch,
        ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition => IsrError::UnknownTopicOrPartition,
        ErrorCode::NotController => IsrError::NotController,
        ErrorCode::FencedLeaderEpoch => IsrError::FencedLeaderEpoch,
        ErrorCode::InvalidRequest => IsrError::InvalidRequest,
        ErrorCode::InvalidUpdateVersion => IsrError::InvalidUpdateVersion,
        ErrorCode::IneligibleReplica => IsrError::IneligibleReplica,
        ErrorCode::NewLeaderElected => IsrError::NewLeaderElected,
        _ => return None,
    })
}

#[cfg(test)]
#[path = "isr_proposer_test.rs"]
mod tests;
