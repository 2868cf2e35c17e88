//! Makes partitions part of a transaction, or checks that they are, at whichever broker coordinates it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_coordinator::transaction::{Producer, TransactionRequest, TransactionResponse, TransactionalId};
use klamm_metadata::MetadataImage;
use klamm_pb::transaction::v1 as pb;
use klamm_protocol::ErrorCode;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::TopicPartition;

use super::Transactions;
use crate::CoordinatorError;
use crate::forwarding::call_broker;

/// How long the coordinator may take. The client sends its batch again after that.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the coordinator waits for its metadata to show a partition that is being enrolled.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EnrolmentKind {
    /// The partitions become part of the transaction, which is opened if none is.
    Add,
    /// The partitions must be part of the open transaction.
    Verify,
}

/// Partitions to which a producer wants to write within its transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Enrolment {
    pub id: TransactionalId,
    pub producer: Producer,
    pub partitions: BTreeSet<TopicPartition>,
    pub kind: EnrolmentKind,
}

impl Transactions {
    /// Asks the coordinator, which waits until the producer's previous transaction is complete. Returns an
    /// error code for each partition, which is `ErrorCode::None` if the producer may write to it.
    pub async fn enrol(&self, enrolment: Enrolment) -> BTreeMap<TopicPartition, ErrorCode> {
        let all = |code| enrolment.partitions.iter().map(|at| (at.clone(), code)).collect();
        let deadline = Deadline::after(TIMEOUT);
        let outcome = match self.coordinator.find(&enrolment.id, deadline).await {
            Ok(broker) if broker == self.peers.identity.node_id() => self.enrol_here(enrolment.clone()).await,
            Ok(broker) => {
                self.enrol_at(broker, &enrolment, deadline).await.ok_or(CoordinatorError::NotAvailable)
            }
            Err(error) => Err(error),
        };
        outcome.unwrap_or_else(|error| all(unavailable(error)))
    }

    /// Asks the coordinator on this broker.
    pub(super) async fn enrol_here(
        &self,
        enrolment: Enrolment,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, CoordinatorError> {
        let Enrolment { id, producer, partitions, kind } = enrolment;
        let all = partitions.clone();
        if kind == EnrolmentKind::Add {
            self.wait_for_partitions(&partitions).await?;
        }
        let request = match kind {
            EnrolmentKind::Add => TransactionRequest::AddPartitions {
                id: id.clone(),
                producer,
                partitions,
                bumps_epoch: true,
                connection: None,
            },
            EnrolmentKind::Verify => {
                TransactionRequest::VerifyPartitions { id: id.clone(), producer, partitions }
            }
        };
        Ok(match self.coordinator.request(&id, request).done().await? {
            TransactionResponse::Done(code) => all.into_iter().map(|at| (at, code)).collect(),
            TransactionResponse::Verified(codes) => codes.into_iter().collect(),
            _ => return Err(CoordinatorError::NotAvailable),
        })
    }

    /// Waits until this broker knows the partitions, too. A partition that its metadata lacks when the
    /// transaction ends counts as deleted, and would get no marker.
    async fn wait_for_partitions(
        &self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<(), CoordinatorError> {
        let is_known = |image: &MetadataImage, at: &TopicPartition| {
            let topic = image.topics.topic_by_name(&at.topic);
            topic.is_some_and(|topic| topic.partition(at.partition).is_some())
        };
        let all_known = |image: &MetadataImage| partitions.iter().all(|at| is_known(image, at));
        let known = self.peers.metadata.wait_until(all_known, Deadline::after(METADATA_TIMEOUT)).await;
        known.map(drop).map_err(|_| CoordinatorError::NotAvailable)
    }

    async fn enrol_at(
        &self,
        broker: klamm_types::BrokerId,
        enrolment: &Enrolment,
        deadline: Deadline,
    ) -> Option<BTreeMap<TopicPartition, ErrorCode>> {
        let partition =
            |at: &TopicPartition| pb::Partition { topic: at.topic.to_string(), partition: at.partition.0 };
        let request = pb::EnrolPartitionsRequest {
            caller: Some(self.peers.identity.caller()),
            transactional_id: enrolment.id.to_string(),
            producer_id: enrolment.producer.id.0,
            producer_epoch: i32::from(enrolment.producer.epoch),
            partitions: enrolment.partitions.iter().map(partition).collect(),
            adds: enrolment.kind == EnrolmentKind::Add,
        };
        let call = pb::forward_request::Call::EnrolPartitions(request);
        let answer = call_broker(&self.peers, broker, call, TrafficClass::Control, deadline).await;
        let answer = answer.inspect_err(
            |error| tracing::debug!(%broker, %error, "no response from the transaction coordinator"),
        );
        let Ok(pb::forward_response::Response::EnrolPartitions(answer)) = answer else { return None };
        let code = |code: &i32| i16::try_from(*code).ok().and_then(ErrorCode::from_code);
        let codes: Option<Vec<_>> = answer.error_codes.iter().map(code).collect();
        let codes = codes.filter(|codes| codes.len() == enrolment.partitions.len())?;
        Some(enrolment.partitions.iter().cloned().zip(codes).collect())
    }
}

/// The error code for a coordinator that did not respond.
fn unavailable(error: CoordinatorError) -> ErrorCode {
    match error {
        CoordinatorError::NotCoordinator => ErrorCode::NotCoordinator,
        CoordinatorError::Loading => ErrorCode::CoordinatorLoadInProgress,
        CoordinatorError::NotAvailable
        | CoordinatorError::TimedOut
        | CoordinatorError::Unstorable
        | CoordinatorError::ProducerFenced
        | CoordinatorError::TransactionCoordinatorFenced => ErrorCode::CoordinatorNotAvailable,
    }
}
