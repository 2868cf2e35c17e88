//! The gRPC service through which other brokers reach the coordinator and the partitions of this one.

use futures_util::future::join_all;
use klamm_coordinator::transaction::{MarkerAttempt, MarkerGeneration, Producer};
use klamm_pb::transaction::v1 as pb;
use klamm_protocol::ErrorCode;
use klamm_rpc::stubs::transaction::v1::transactions_server::{
    Transactions as TransactionsRpc, TransactionsServer,
};
use klamm_rpc::{Deadline, LinkPeer, TrafficClass};
use klamm_types::{
    BrokerEpoch, BrokerId, CoordinatorEpoch, LeaderEpoch, PartitionId, ProducerId, TopicName, TopicPartition,
};
use tonic::{Request, Response, Status};

use super::{Enrolment, EnrolmentKind, Marker, MarkerOutcome, Transactions};
use crate::forwarding::{BrokerCall as _, FORWARD_TIMEOUT, Hop};

#[derive(Clone, Debug)]
pub(crate) struct TransactionService {
    transactions: Transactions,
}

impl TransactionService {
    /// The service of this broker.
    pub(crate) fn new(transactions: Transactions) -> Self {
        Self { transactions }
    }

    /// The gRPC service for the node's server.
    pub(crate) fn server(&self) -> TransactionsServer<Self> {
        let limit = TrafficClass::Control.limits().message_bytes_max;
        TransactionsServer::new(self.clone())
            .max_decoding_message_size(limit)
            .max_encoding_message_size(limit)
    }
}

#[tonic::async_trait]
impl TransactionsRpc for TransactionService {
    async fn enrol_partitions(
        &self,
        request: Request<pb::EnrolPartitionsRequest>,
    ) -> Result<Response<pb::EnrolPartitionsResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.transactions.peers.identity.admit(peer, request.caller.as_ref())?;
        let partitions = request.partitions.iter().map(partition).collect::<Result<Vec<_>, _>>()?;
        let enrolment = Enrolment {
            id: request.transactional_id.into(),
            producer: producer(request.producer_id, request.producer_epoch)?,
            partitions: partitions.iter().cloned().collect(),
            kind: if request.adds { EnrolmentKind::Add } else { EnrolmentKind::Verify },
        };
        let codes = self.transactions.enrol_here(enrolment).await;
        let code = |at| match &codes {
            Ok(codes) => codes.get(at).copied().unwrap_or(ErrorCode::UnknownServerError),
            // The leader then looks up the coordinator again.
            Err(_) => ErrorCode::NotCoordinator,
        };
        let error_codes = partitions.iter().map(|at| i32::from(code(at).code())).collect();
        Ok(Response::new(pb::EnrolPartitionsResponse { error_codes }))
    }

    async fn write_markers(
        &self,
        request: Request<pb::WriteMarkersRequest>,
    ) -> Result<Response<pb::WriteMarkersResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.transactions.peers.identity.admit(peer, request.caller.as_ref())?;
        let sender = BrokerId(request.caller.as_ref().map_or(-1, |caller| caller.node_id));
        let generation = MarkerGeneration {
            broker_epoch: BrokerEpoch(request.broker_epoch),
            lost_requests: request.lost_requests,
        };
        let attempt = |epoch: &i32| MarkerAttempt { sender, generation, leader_epoch: LeaderEpoch(*epoch) };
        let mut markers = Vec::with_capacity(request.markers.len());
        for marker in &request.markers {
            let attempts = marker.leader_epochs.iter().map(attempt);
            let partitions = marker.partitions.iter().map(partition).collect::<Result<Vec<_>, _>>()?;
            let partitions: Vec<_> = partitions.into_iter().zip(attempts).collect();
            let marker = Marker {
                producer: producer(marker.producer_id, marker.producer_epoch)?,
                coordinator_epoch: CoordinatorEpoch(marker.coordinator_epoch),
                committed: marker.committed,
                bumps_epoch: marker.bumps_epoch,
            };
            markers.push((marker, partitions));
        }
        let writer = &self.transactions.markers;
        let outcomes = join_all(markers.iter().map(|(marker, partitions)| async {
            let written =
                join_all(partitions.iter().map(|(at, attempt)| writer.write(*marker, at, Some(*attempt))))
                    .await;
            pb::MarkerOutcomes { partitions: written.into_iter().map(|one| outcome(one) as i32).collect() }
        }));
        Ok(Response::new(pb::WriteMarkersResponse { markers: outcomes.await }))
    }

    async fn forward(
        &self,
        request: Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardResponse>, Status> {
        use pb::forward_request::Call;
        use pb::forward_response::Response as Forwarded;
        let (peer, request) = LinkPeer::split(request);
        let peers = &self.transactions.peers;
        let sender = peers.identity.admit(peer, request.caller.as_ref())?;
        let to = BrokerId(request.to_broker);
        let call = request.call.ok_or_else(|| Status::unimplemented("unknown kind of forwarded call"))?;
        if to == peers.identity.node_id() {
            // The third broker has checked the origin against its certificate.
            let response = match call {
                Call::EnrolPartitions(call) => {
                    Forwarded::EnrolPartitions(self.enrol_partitions(Request::new(call)).await?.into_inner())
                }
                Call::WriteMarkers(call) => {
                    Forwarded::WriteMarkers(self.write_markers(Request::new(call)).await?.into_inner())
                }
            };
            return Ok(Response::new(pb::ForwardResponse { response: Some(response) }));
        }
        let origin = match &call {
            Call::EnrolPartitions(call) => &call.caller,
            Call::WriteMarkers(call) => &call.caller,
        };
        if origin.as_ref().is_none_or(|origin| origin.node_id != sender.0) {
            return Err(Status::invalid_argument("only a broker's own calls are forwarded"));
        }
        if peers.links.is_dead(to) {
            return Ok(Response::new(pb::ForwardResponse { response: None }));
        }
        let deadline = Deadline::after(FORWARD_TIMEOUT);
        let hop = Hop { peers, broker: to, class: TrafficClass::Control, deadline };
        match hop.unless_link_dies(call.forward(hop, to)).await {
            Ok(response) => Ok(Response::new(pb::ForwardResponse { response })),

            Err(error) => Err(Status::unavailable(format!("broker {to}: {error}"))),
        }
    }
}

fn outcome(outcome: MarkerOutcome) -> pb::MarkerOutcome {
    match outcome {
        MarkerOutcome::Done | MarkerOutcome::ProducerFenced => pb::MarkerOutcome::Done,
        MarkerOutcome::Retry => pb::MarkerOutcome::Retry,
        MarkerOutcome::CoordinatorFenced => pb::MarkerOutcome::CoordinatorFenced,
    }
}

fn producer(id: i64, epoch: i32) -> Result<Producer, Status> {
    let epoch = i16::try_from(epoch)
        .map_err(|_| Status::invalid_argument(format!("{epoch} is not a valid producer epoch")))?;
    Ok(Producer { id: ProducerId(id), epoch })
}

fn partition(partition: &pb::Partition) -> Result<TopicPartition, Status> {
    let topic =
        TopicName::new(&partition.topic).map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(TopicPartition::new(topic, PartitionId(partition.partition)))
}
