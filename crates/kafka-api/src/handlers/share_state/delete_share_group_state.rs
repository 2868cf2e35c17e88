//! DeleteShareGroupState (86): deletes the state of share partitions.

use klamm_coordinator::share::state::StateOperation;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::delete_share_group_state_response::{self as response, DeleteStateResult};
use klamm_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

use super::{ByPartition, PartitionResult, StateRequest};

impl StateRequest for DeleteShareGroupStateRequest {
    const SUPPORTED: VersionRange = Self::VERSIONS;

    fn group(&self) -> &str {
        &self.group_id
    }

    fn operations(&self) -> ByPartition<Option<StateOperation>> {
        let topics = self.topics.iter().map(|topic| {
            let operations = topic
                .partitions
                .iter()
                .map(|data| (data.partition, Some(StateOperation::Delete { issued_at: None })));
            (topic.topic_id, operations.collect())
        });
        topics.collect()
    }

    fn response(results: ByPartition<PartitionResult>) -> DeleteShareGroupStateResponse {
        let topics = results.into_iter().map(|(topic_id, results)| {
            let partitions = results.into_iter().map(|(partition, result)| response::PartitionResult {
                partition,
                error_code: result.error_code,
                error_message: result.error_message,
            });
            DeleteStateResult { topic_id, partitions: partitions.collect() }
        });
        DeleteShareGroupStateResponse { results: topics.collect() }
    }
}
