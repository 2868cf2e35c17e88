//! Describes the log directories of brokers, and moves replicas between them.

use futures_util::future::join_all;
use klamm_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use klamm_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use klamm_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use klamm_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use klamm_types::{BrokerId, PartitionId, TopicPartition};

use super::Admin;
use crate::error::{ApiError, ClientError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirDescription {
    /// The path on the broker's machine.
    pub path: String,
    /// The error, if the directory is offline.
    pub error: Option<ApiError>,
    /// The size of the file system in bytes; `None` if the broker does not report it.
    pub total_bytes: Option<u64>,
    /// The free space in bytes; `None` if the broker does not report it.
    pub usable_bytes: Option<u64>,
    pub replicas: Vec<LogDirReplica>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    pub topic: String,
    pub partition: PartitionId,
    /// The size of the log in bytes.
    pub size: u64,
    /// The number of offsets between the replica and the high watermark.
    pub lag: u64,
    /// Whether it is a future replica, which will replace one in another directory.
    pub is_future: bool,
}

/// The result for each broker.
pub type LogDirs = Vec<(BrokerId, Result<Vec<LogDirDescription>, ClientError>)>;

impl Admin {
    /// Requests the log directories of `brokers`, in parallel, with the replicas of `partitions`, or with all.
    pub async fn describe_log_dirs(
        &self,
        brokers: &[BrokerId],
        partitions: Option<&[TopicPartition]>,
    ) -> LogDirs {
        let topics = partitions.map(|partitions| {
            let mut topics: Vec<DescribableLogDirTopic> = Vec::new();
            for TopicPartition { topic, partition } in partitions {
                match topics.last_mut().filter(|last| last.topic == topic.as_str()) {
                    Some(last) => last.partitions.push(partition.0),
                    None => topics.push(DescribableLogDirTopic {
                        topic: topic.to_string(),
                        partitions: vec![partition.0],
                    }),
                }
            }
            topics
        });
        let request = DescribeLogDirsRequest { topics };
        let asked = brokers.iter().map(|id| async {
            let answer = async {
                let answer = self.cluster.broker(*id).await?.call(&request).await?;
                ApiError::check(answer.error_code, None)?;
                Ok(answer.results.into_iter().map(LogDirDescription::from_wire).collect())
            };
            (*id, answer.await)
        });
        join_all(asked).await
    }
}

impl LogDirReplica {
    /// Begins to move the replicas of `partitions` on `broker` to its log directory `dir`.
    ///
    /// # Errors
    /// That of the first partition that is refused; the others move nevertheless.
    pub async fn move_all(
        admin: &Admin,
        broker: BrokerId,
        partitions: &[TopicPartition],
        dir: &str,
    ) -> Result<(), ClientError> {
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|of| AlterReplicaLogDirTopic {
            name: of[0].topic.to_string(),
            partitions: of.iter().map(|at| at.partition.0).collect(),
        });
        let dirs = vec![AlterReplicaLogDir { path: dir.to_owned(), topics: topics.collect() }];
        let answer = admin.cluster.broker(broker).await?.call(&AlterReplicaLogDirsRequest { dirs }).await?;
        for partition in answer.results.iter().flat_map(|topic| &topic.partitions) {
            ApiError::check(partition.error_code, None)?;
        }
        Ok(())
    }
}

impl LogDirDescription {
    fn from_wire(dir: DescribeLogDirsResult) -> Self {
        let replicas = dir.topics.into_iter().flat_map(|topic| {
            let name = topic.name;
            topic.partitions.into_iter().map(move |partition| LogDirReplica {
                topic: name.clone(),
                partition: PartitionId(partition.partition_index),
                size: u64::try_from(partition.partition_size).unwrap_or(0),
                lag: u64::try_from(partition.offset_lag).unwrap_or(0),
                is_future: partition.is_future_key,
            })
        });
        Self {
            path: dir.log_dir,
            error: ApiError::check(dir.error_code, None).err(),
            total_bytes: u64::try_from(dir.total_bytes).ok(),
            usable_bytes: u64::try_from(dir.usable_bytes).ok(),
            replicas: replicas.collect(),
        }
    }
}
