//! ReadShareGroupState (84): returns the state of share partitions, and fences their earlier leaders.

use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_protocol::VersionRange;
use klamm_protocol::messages::read_share_group_state_response::{self as response, ReadStateResult};
use klamm_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};
use klamm_types::LeaderEpoch;

use super::{ByPartition, PartitionResult, StateRequest};

impl StateRequest for ReadShareGroupStateRequest {
    const SUPPORTED: VersionRange = Self::VERSIONS;

    fn group(&self) -> &str {
        &self.group_id
    }

    fn operations(&self) -> ByPartition<Option<StateOperation>> {
        let topics = self.topics.iter().map(|topic| {
            let operations = topic
                .partitions
                .iter()
                .map(|data| (data.partition, Some(StateOperation::Read(LeaderEpoch(data.leader_epoch)))));
            (topic.topic_id, operations.collect())
        });
        topics.collect()
    }

    fn response(results: ByPartition<PartitionResult>) -> ReadShareGroupStateResponse {
        let topics = results.into_iter().map(|(topic_id, results)| {
            let partitions = results.into_iter().map(|(partition, result)| with_state(partition, result));
            ReadStateResult { topic_id, partitions: partitions.collect() }
        });
        ReadShareGroupStateResponse { results: topics.collect() }
    }
}

fn with_state(partition: i32, result: PartitionResult) -> response::PartitionResult {
    let PartitionResult { error_code, error_message, outcome } = result;
    let mut found = response::PartitionResult { partition, error_code, error_message, ..Default::default() };
    if let StateOutcome::State(state) = outcome {
        found.state_epoch = state.state_epoch;
        found.start_offset = state.start_offset.map_or(-1, |offset| offset.0);
        found.state_batches.extend(state.batches.iter().map(|batch| response::StateBatch {
            first_offset: batch.first.0,
            last_offset: batch.last.0,
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        }));
    }
    found
}
