//! Deletes records, elects leaders and moves replicas.

use std::collections::BTreeMap;

use klamm_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use klamm_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::messages::elect_leaders_request::TopicPartitions;
use klamm_protocol::messages::{
    AlterPartitionReassignmentsRequest, DeleteRecordsRequest, ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
};
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_types::{BrokerId, Offset, PartitionId, TopicName, TopicPartition};

use super::Admin;
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub partition: TopicPartition,
    /// All current replicas, including those being added or removed.
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
}

impl Admin {
    /// Deletes all records below `before` (`None`: below the high watermark) and returns the new log start offset.
    /// Retries until the operation times out, since repeating this is safe.
    pub async fn delete_records(
        &self,
        at: &TopicPartition,
        before: Option<Offset>,
    ) -> Result<Offset, ClientError> {
        let offset = before.map_or(-1, |offset| offset.0);
        let partitions = vec![DeleteRecordsPartition { partition_index: at.partition.0, offset }];
        let topics = vec![DeleteRecordsTopic { name: at.topic.to_string(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: self.timeout_ms() };
        let mut retries = Retries::for_operation(self.cluster.options());
        loop {
            let error = match self.delete_once(at, &request).await {
                Ok(low_watermark) => return Ok(low_watermark),
                Err(error) => error,
            };
            if error.is_stale_view() {
                self.cluster.mark_stale(at);
            }
            if !error.is_retryable() {
                return Err(error);
            }
            retries.pause(error).await?;
        }
    }

    async fn delete_once(
        &self,
        at: &TopicPartition,
        request: &DeleteRecordsRequest,
    ) -> Result<Offset, ClientError> {
        let leader = self.cluster.leader(at).await?;
        let answer = leader.connection.call(request).await?;
        let partition = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
        let partition = partition.ok_or_else(|| ClientError::Mismatch {
            endpoint: leader.connection.endpoint().clone(),
            api: ApiKey::DeleteRecords,
        })?;
        ApiError::check(partition.error_code, None)?;
        Ok(Offset(partition.low_watermark))
    }

    /// Elects the preferred leaders of the given partitions, or of all partitions. With `unclean`, any replica may be
    /// elected, which may lose records. Returns a result for each partition. A partition that needs no election is a
    /// success.
    pub async fn elect_leaders(
        &self,
        unclean: bool,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<(String, PartitionId, Result<(), ApiError>)>, ClientError> {
        let group = |partitions: &[TopicPartition]| {
            let topic = |(topic, partitions): (String, Vec<i32>)| TopicPartitions { topic, partitions };
            by_topic(partitions.iter().map(|at| (at, at.partition.0))).into_iter().map(topic).collect()
        };
        let request = ElectLeadersRequest {
            election_type: i8::from(unclean),
            topic_partitions: partitions.map(group),
            timeout_ms: self.timeout_ms(),
        };
        let answer = self.change(&request).await?;
        ApiError::check(answer.error_code, None)?;
        let mut results = Vec::new();
        for topic in answer.replica_election_results {
            for partition in topic.partition_result {
                let result = match ApiError::check(partition.error_code, partition.error_message.as_deref()) {
                    Err(error) if error.code == ErrorCode::ElectionNotNeeded => Ok(()),
                    result => result,
                };
                results.push((topic.topic.clone(), PartitionId(partition.partition_id), result));
            }
        }
        Ok(results)
    }

    /// Starts to move partitions to the given brokers, with the preferred leader first. `None` cancels a
    /// reassignment.
    pub async fn reassign(
        &self,
        moves: &[(TopicPartition, Option<Vec<BrokerId>>)],
    ) -> Result<(), ClientError> {
        let partitions = moves.iter().map(|(at, replicas)| {
            let replicas = replicas.as_ref().map(|replicas| replicas.iter().map(|id| id.0).collect());
            (at, ReassignablePartition { partition_index: at.partition.0, replicas })
        });
        let topic = |(name, partitions)| ReassignableTopic { name, partitions };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: by_topic(partitions).into_iter().map(topic).collect(),
            ..AlterPartitionReassignmentsRequest::default()
        };
        let answer = self.change(&request).await?;
        ApiError::check(answer.error_code, answer.error_message.as_deref())?;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            ApiError::check(partition.error_code, partition.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Returns the reassignments in progress.
    pub async fn list_reassignments(&self) -> Result<Vec<Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics: None };
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        self.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            let mut moves = Vec::new();
            for topic in &answer.topics {
                let Ok(name) = TopicName::new(&topic.name) else { continue };
                moves.extend(topic.partitions.iter().map(|partition| Reassignment {
                    partition: TopicPartition::new(name.clone(), PartitionId(partition.partition_index)),
                    replicas: ids(&partition.replicas),
                    adding: ids(&partition.adding_replicas),
                    removing: ids(&partition.removing_replicas),
                }));
            }
            Ok(moves)
        })
        .await
    }
}

/// Groups items by topic.
pub(super) fn by_topic<'a, T>(
    items: impl Iterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<String, Vec<T>> {
    let mut topics: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (at, item) in items {
        topics.entry(at.topic.to_string()).or_default().push(item);
    }
    topics
}
