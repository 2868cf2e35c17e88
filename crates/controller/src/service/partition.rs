//! Handles requests of partition leaders and coordinators.

use std::sync::Arc;

use klamm_control::{
    AlterPartitionRequest, CommitTiersRequest, IsrMember, IsrProposal, IsrResponse, PartitionState,
    ProducerIdControl, ReplicationControl, TierControl, TierProposal,
};
use klamm_metadata::{pointer_from_pb, recovery_from_pb, recovery_to_pb};
use klamm_pb::controller::v1 as pb;
use klamm_rpc::LinkPeer;
use klamm_rpc::stubs::controller::v1::partition_control_server::PartitionControl;
use klamm_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch, PartitionId, TopicId,
};
use tonic::{Request, Response, Status};

use super::ServiceDependencies;
use super::lifecycle::{identity, outcome};
use super::request_error::{request_error, to_request_error};

/// The maximum number of proposals in a request.
const PROPOSALS_MAX: usize = 10_000;
/// The maximum number of members in a proposed ISR.
const MEMBERS_MAX: usize = 1_000;

pub(super) struct PartitionService {
    dependencies: Arc<ServiceDependencies>,
}

impl PartitionService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies }
    }
}

#[tonic::async_trait]
impl PartitionControl for PartitionService {
    async fn alter_partition(
        &self,
        request: Request<pb::AlterPartitionRequest>,
    ) -> Result<Response<pb::AlterPartitionResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        if message.proposals.len() > PROPOSALS_MAX {
            return Err(Status::invalid_argument("too many proposals"));
        }
        let partitions: Vec<_> =
            message.proposals.iter().map(|p| (p.topic_id.clone(), p.partition_id)).collect();
        let proposals = message.proposals.into_iter().map(proposal_from_pb).collect::<Result<_, _>>()?;
        let broker_epoch = BrokerEpoch(message.broker_epoch);
        let request = AlterPartitionRequest { broker, broker_epoch, proposals };
        let decided = self.dependencies.handle.change(move |context| {
            outcome(ReplicationControl::new(context.image, context.config).alter_partition(&request))
        });
        let response = match decided.await?.1 {
            Ok(answers) => {
                let answers =
                    partitions.into_iter().zip(answers).map(|((topic_id, partition_id), answer)| {
                        let (rejection, state) = answer_to_pb(answer);
                        pb::IsrResponse { topic_id, partition_id, refusal: rejection, state }
                    });
                pb::AlterPartitionResponse { refusal: None, answers: answers.collect() }
            }
            Err(error) => {
                pb::AlterPartitionResponse { refusal: Some(to_request_error(&error)), answers: Vec::new() }
            }
        };
        Ok(Response::new(response))
    }

    async fn allocate_producer_ids(
        &self,
        request: Request<pb::AllocateProducerIdsRequest>,
    ) -> Result<Response<pb::AllocateProducerIdsResponse>, Status> {
        use pb::allocate_producer_ids_response::Result as R;
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        let epoch = BrokerEpoch(message.broker_epoch);
        let decided = self
            .dependencies
            .handle
            .change(move |context| outcome(ProducerIdControl::new(context.image).allocate(broker, epoch)));
        let result = match decided.await?.1 {
            Ok(block) => R::Block(pb::ProducerIdBlock { first: block.first.0, length: block.length }),
            Err(error) => R::Refusal(to_request_error(&error)),
        };
        Ok(Response::new(pb::AllocateProducerIdsResponse { result: Some(result) }))
    }

    async fn commit_tiers(
        &self,
        request: Request<pb::CommitTiersRequest>,
    ) -> Result<Response<pb::CommitTiersResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.admit(peer, message.caller.as_ref())?;
        if message.proposals.len() + message.cleared_topic_ids.len() > PROPOSALS_MAX {
            return Err(Status::invalid_argument("too many proposals"));
        }
        let cleared =
            message.cleared_topic_ids.iter().map(|id| identity("cleared_topic_ids", id).map(TopicId));
        let request = CommitTiersRequest {
            broker,
            broker_epoch: BrokerEpoch(message.broker_epoch),
            proposals: message.proposals.iter().map(tier_proposal_from_pb).collect::<Result<_, _>>()?,
            cleared_topics: cleared.collect::<Result<_, _>>()?,
        };
        let decided = self
            .dependencies
            .handle
            .change(move |context| outcome(TierControl::new(context.image).commit(&request)));
        let response = match decided.await?.1 {
            Ok(outcomes) => {
                let refusals = outcomes.iter().map(|outcome| outcome.as_ref().err().map(to_request_error));
                let answers = refusals.map(|refusal| pb::TierResponse { refusal }).collect();
                pb::CommitTiersResponse { refusal: None, answers }
            }
            Err(error) => {
                pb::CommitTiersResponse { refusal: Some(to_request_error(&error)), answers: Vec::new() }
            }
        };
        Ok(Response::new(response))
    }
}

fn tier_proposal_from_pb(message: &pb::TierProposal) -> Result<TierProposal, Status> {
    let pointer = message.pointer.ok_or_else(|| Status::invalid_argument("a proposal has no pointer"))?;
    Ok(TierProposal {
        topic: TopicId(identity("topic_id", &message.topic_id)?),
        partition: PartitionId(message.partition_id),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        pointer: pointer_from_pb(&pointer).map_err(|error| Status::invalid_argument(error.to_string()))?,
        uploaded_from: message.uploaded_from.map(Offset),
    })
}

fn proposal_from_pb(message: pb::IsrProposal) -> Result<IsrProposal, Status> {
    if message.isr.len().max(message.drained.len()) > MEMBERS_MAX {
        return Err(Status::invalid_argument("too many members of an isr"));
    }
    let recovery =
        recovery_from_pb(message.recovery).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let member = |member: pb::IsrMember| IsrMember {
        broker: BrokerId(member.broker_id),
        epoch: BrokerEpoch(member.broker_epoch),
    };
    Ok(IsrProposal {
        topic: TopicId(identity("topic_id", &message.topic_id)?),
        partition: PartitionId(message.partition_id),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        partition_epoch: PartitionEpoch(message.partition_epoch),
        isr: message.isr.into_iter().map(member).collect(),
        recovery,
        drained: message.drained.into_iter().map(BrokerId).collect(),
    })
}

fn answer_to_pb(answer: IsrResponse) -> (Option<pb::RequestError>, Option<pb::PartitionState>) {
    match answer {
        IsrResponse::Accepted(state) => (None, Some(state_to_pb(&state))),
        IsrResponse::NewLeaderElected(state) => {
            let elected = ErrorCode::NewLeaderElected.into();
            let message = "the change moved the leader".to_owned();
            (Some(pb::RequestError { code: elected, message }), Some(state_to_pb(&state)))
        }
        IsrResponse::Rejected(error) => {
            (Some(request_error(klamm_control::HasErrorCode::error_code(&error), error.to_string())), None)
        }
    }
}

fn state_to_pb(state: &PartitionState) -> pb::PartitionState {
    let registration = &state.registration;
    pb::PartitionState {
        leader: registration.leader.unwrap_or(BrokerId::NONE).0,
        leader_epoch: registration.leader_epoch.0,
        partition_epoch: registration.partition_epoch.0,
        isr: registration.isr.iter().map(|member| member.0).collect(),
        recovery: recovery_to_pb(registration.recovery).into(),
        min_insync_replicas: i32::try_from(state.min_insync_replicas).unwrap_or(i32::MAX),
    }
}
