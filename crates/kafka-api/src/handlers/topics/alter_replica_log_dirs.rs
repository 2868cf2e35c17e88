//! AlterReplicaLogDirs (34): moves replicas between the log directories of this broker (KIP-113).

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker::{MoveRefused, PartitionUnavailable, ReplicaManager};
use klamm_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use klamm_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::server::blocking::spawn_for_client;

#[derive(Debug)]
pub(crate) struct AlterReplicaLogDirsHandler {
    replicas: Arc<ReplicaManager>,
}

impl AlterReplicaLogDirsHandler {
    pub(crate) fn new(replicas: Arc<ReplicaManager>) -> Self {
        Self { replicas }
    }
}

impl Handler for AlterReplicaLogDirsHandler {
    type Request = AlterReplicaLogDirsRequest;

    const VERSIONS: VersionRange = AlterReplicaLogDirsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: AlterReplicaLogDirsRequest,
    ) -> PendingResponse<AlterReplicaLogDirsResponse> {
        let replicas = Arc::clone(&self.replicas);
        let alter_all = move || respond(&request, |topic, index, dir| alter(&replicas, topic, index, dir));
        PendingResponse::later(async move {
            spawn_for_client(alter_all).await.map_or(Response::CloseConnection, Response::Message)
        })
    }
}

/// The response with the code that `decide` returns for each topic, partition and directory. Of several directories
/// for one partition the last counts, as in Kafka.
pub(crate) fn respond(
    request: &AlterReplicaLogDirsRequest,
    decide: impl Fn(&str, i32, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut wanted: BTreeMap<&str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let partitions = topic.partitions.iter().map(|index| (*index, dir.path.as_str()));
            wanted.entry(&topic.name).or_default().extend(partitions);
        }
    }
    let results = wanted.into_iter().map(|(topic, partitions)| {
        let result = |(partition_index, dir)| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: decide(topic, partition_index, dir) as i16,
        };
        AlterReplicaLogDirTopicResult {
            topic_name: topic.to_owned(),
            partitions: partitions.into_iter().map(result).collect(),
        }
    });
    AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() }
}

fn alter(replicas: &ReplicaManager, topic: &str, index: i32, dir: &str) -> ErrorCode {
    let Ok(topic) = TopicName::new(topic) else { return ErrorCode::UnknownTopicOrPartition };
    let partition = TopicPartition::new(topic, PartitionId(index));
    match replicas.move_replica(&partition, dir) {
        Ok(()) => ErrorCode::None,
        Err(MoveRefused::NameTooLong) => ErrorCode::InvalidTopicException,
        Err(MoveRefused::Cordoned) => ErrorCode::InvalidReplicaAssignment,
        Err(MoveRefused::UnknownDirectory) => ErrorCode::LogDirNotFound,
        Err(MoveRefused::Storage | MoveRefused::Unavailable(PartitionUnavailable::Offline)) => {
            ErrorCode::KafkaStorageError
        }
        Err(MoveRefused::Unavailable(PartitionUnavailable::NotReplica)) => ErrorCode::ReplicaNotAvailable,
        Err(MoveRefused::Unavailable(
            PartitionUnavailable::UnknownTopicId | PartitionUnavailable::UnknownTopicOrPartition,
        )) => ErrorCode::UnknownTopicOrPartition,
    }
}
