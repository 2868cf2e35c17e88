//! Lists, describes and aborts transactions, and describes the producers of a partition.

use std::collections::BTreeSet;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_protocol::messages::describe_producers_request::TopicRequest;
use klamm_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
};
use klamm_types::{BrokerId, Offset, PartitionId, Timestamp, TopicName, TopicPartition};

use super::Admin;
use super::coordinator::KeyType;
use crate::cluster::Cluster;
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

/// A transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionSummary {
    pub id: String,
    pub coordinator: BrokerId,
    pub producer: i64,
    /// The transaction's state, such as `Ongoing`.
    pub state: String,
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    pub id: String,
    pub state: String,
    /// The producer id and epoch.
    pub producer: (i64, i16),
    /// `transaction.timeout.ms` of the producer.
    pub timeout_ms: i32,
    /// When the open transaction started.
    pub started: Option<Timestamp>,
    /// The partitions of the transaction. Once it is prepared, only those that still need a marker.
    pub partitions: BTreeSet<TopicPartition>,
    /// The `client.id` of the producer. Apache Kafka does not report it.
    pub client_id: Option<String>,
    /// The IP address and port from which the producer sent InitProducerId. Apache Kafka does not report it.
    pub client_address: Option<String>,
}

/// An active producer of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionProducer {
    /// The producer id and epoch.
    pub producer: (i64, i32),
    /// The first offset of its open transaction.
    pub open_since: Option<Offset>,
    pub last_write: Timestamp,
    /// The epoch of the coordinator that wrote its last marker; -1 if there was none.
    pub coordinator_epoch: i32,
}

impl Admin {
    /// Returns all transactional ids of the cluster, sorted.
    pub async fn list_transactions(&self) -> Result<Vec<TransactionSummary>, ClientError> {
        self.transactions(None).await
    }

    /// Returns the transactional id that has this producer id, as soon as its coordinator responds.
    ///
    /// # Errors
    /// The error of a broker that has not responded, if no other knows the producer.
    pub async fn find_transaction(&self, producer: i64) -> Result<Option<TransactionSummary>, ClientError> {
        Ok(self.transactions(Some(producer)).await?.pop())
    }

    /// Asks all brokers again after a temporary error. A broker rejects the request while it loads one of its
    /// partitions, and the ids of a dead one pass to the others.
    async fn transactions(&self, producer: Option<i64>) -> Result<Vec<TransactionSummary>, ClientError> {
        let mut retries = Retries::for_operation(self.cluster.options());
        loop {
            self.cluster.metadata(Some(&[])).await?;
            let brokers = self.cluster.brokers();
            let mut lists: FuturesUnordered<_> =
                brokers.iter().map(|(id, _)| transactions_of(&self.cluster, *id, producer)).collect();
            let mut all = Vec::new();
            let mut failure = None;
            while let Some(list) = lists.next().await {
                match list {
                    Ok(list) if producer.is_some() && !list.is_empty() => return Ok(list),
                    Ok(list) => all.extend(list),
                    Err(error) => failure = Some(error),
                }
            }
            all.sort();
            match failure {
                None => return Ok(all),
                Some(error) if error.is_retryable() => retries.pause(error).await?,
                Some(error) => return Err(error),
            }
        }
    }

    /// Describes one transactional id.
    ///
    /// # Errors
    /// [`ClientError`]; `TRANSACTIONAL_ID_NOT_FOUND` if the id does not exist.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription, ClientError> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let key = (KeyType::Transaction, id);
        let found = self
            .ask_coordinator_of(
                key,
                i16::MAX,
                |_| request.clone(),
                |answer| {
                    let found = answer.transaction_states.into_iter().next().unwrap_or_default();
                    ApiError::check(found.error_code, None)?;
                    Ok(found)
                },
            )
            .await?;
        let partitions = found.topics.iter().filter_map(|topic| {
            let name = TopicName::new(&topic.topic).ok()?;
            Some(
                topic
                    .partitions
                    .iter()
                    .map(move |number| TopicPartition::new(name.clone(), PartitionId(*number))),
            )
        });
        Ok(TransactionDescription {
            id: found.transactional_id,
            state: found.transaction_state,
            producer: (found.producer_id, found.producer_epoch),
            timeout_ms: found.transaction_timeout_ms,
            started: Some(Timestamp(found.transaction_start_time_ms)).filter(|at| at.0 >= 0),
            partitions: partitions.flatten().collect(),
            client_id: Some(found.client_id).filter(|id| !id.is_empty()),
            client_address: Some(found.client_address).filter(|address| !address.is_empty()),
        })
    }

    /// Aborts the open transaction of a transactional id, and fences its producer.
    pub async fn abort_transaction(&self, id: &str) -> Result<(), ClientError> {
        let known = self.describe_transaction(id).await?;
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            // The coordinator stores this timeout, so keep the current value.
            transaction_timeout_ms: known.timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let decode = |answer: klamm_protocol::messages::InitProducerIdResponse| {
            Ok(ApiError::check(answer.error_code, None)?)
        };
        self.ask_coordinator_of((KeyType::Transaction, id), 5, |_| request.clone(), decode).await
    }

    /// Aborts the open transaction of a producer in one partition, without its coordinator. This is only for a hanging
    /// transaction: any other would lose a part of its records.
    pub async fn abort_in_partition(
        &self,
        at: &TopicPartition,
        open: &PartitionProducer,
    ) -> Result<(), ClientError> {
        let topic =
            WritableTxnMarkerTopic { name: at.topic.to_string(), partition_indexes: vec![at.partition.0] };
        let marker = WritableTxnMarker {
            producer_id: open.producer.0,
            // The leader rejects a negative epoch.
            producer_epoch: i16::try_from(open.producer.1).unwrap_or(-1),
            transaction_result: false,
            topics: vec![topic],
            coordinator_epoch: open.coordinator_epoch.max(0),
            ..WritableTxnMarker::default()
        };
        let leader = self.cluster.leader(at).await?;
        let answer = leader.connection.call(&WriteTxnMarkersRequest { markers: vec![marker] }).await?;
        let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
        for partition in topics.flat_map(|topic| &topic.partitions) {
            ApiError::check(partition.error_code, None)?;
        }
        Ok(())
    }

    /// Returns the active producers of a partition, as known by its leader.
    pub async fn describe_producers(
        &self,
        at: &TopicPartition,
    ) -> Result<Vec<PartitionProducer>, ClientError> {
        let leader = self.cluster.leader(at).await?;
        let topic = TopicRequest { name: at.topic.to_string(), partition_indexes: vec![at.partition.0] };
        let answer = leader.connection.call(&DescribeProducersRequest { topics: vec![topic] }).await?;
        let mut producers = Vec::new();
        for partition in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
            ApiError::check(partition.error_code, partition.error_message.as_deref())?;
            producers.extend(partition.active_producers.into_iter().map(|one| PartitionProducer {
                producer: (one.producer_id, one.producer_epoch),
                open_since: Some(Offset(one.current_txn_start_offset)).filter(|offset| offset.0 >= 0),
                last_write: Timestamp(one.last_timestamp),
                coordinator_epoch: one.coordinator_epoch,
            }));
        }
        Ok(producers)
    }
}

/// Lists the ids that one broker coordinates; with `producer`, only the one that has it.
async fn transactions_of(
    cluster: &Cluster,
    coordinator: BrokerId,
    producer: Option<i64>,
) -> Result<Vec<TransactionSummary>, ClientError> {
    let producer_id_filters = Vec::from_iter(producer);
    let request = ListTransactionsRequest { producer_id_filters, ..ListTransactionsRequest::default() };
    let answer = cluster.broker(coordinator).await?.call(&request).await?;
    ApiError::check(answer.error_code, None)?;
    let rows = answer.transaction_states.into_iter().map(|row| TransactionSummary {
        id: row.transactional_id,
        coordinator,
        producer: row.producer_id,
        state: row.transaction_state,
    });
    Ok(rows.collect())
}
