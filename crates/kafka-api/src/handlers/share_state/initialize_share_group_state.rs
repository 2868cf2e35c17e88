//! InitializeShareGroupState (83): creates or resets the state of share partitions.

use klamm_coordinator::share::state::StateOperation;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::initialize_share_group_state_response::{
    self as response, InitializeStateResult,
};
use klamm_protocol::messages::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};
use klamm_types::Offset;

use super::{ByPartition, PartitionResult, StateRequest};

impl StateRequest for InitializeShareGroupStateRequest {
    const SUPPORTED: VersionRange = Self::VERSIONS;

    fn group(&self) -> &str {
        &self.group_id
    }

    fn operations(&self) -> ByPartition<Option<StateOperation>> {
        let topics = self.topics.iter().map(|topic| {
            let operations = topic.partitions.iter().map(|data| {
                let start_offset = (data.start_offset != -1).then_some(Offset(data.start_offset));
                (
                    data.partition,
                    Some(StateOperation::Initialize {
                        state_epoch: data.state_epoch,
                        start_offset,
                        // Kafka's request has no time, so it is never rejected as late.
                        issued_at: None,
                    }),
                )
            });
            (topic.topic_id, operations.collect())
        });
        topics.collect()
    }

    fn response(results: ByPartition<PartitionResult>) -> InitializeShareGroupStateResponse {
        let topics = results.into_iter().map(|(topic_id, results)| {
            let partitions = results.into_iter().map(|(partition, result)| response::PartitionResult {
                partition,
                error_code: result.error_code,
                error_message: result.error_message,
            });
            InitializeStateResult { topic_id, partitions: partitions.collect() }
        });
        InitializeShareGroupStateResponse { results: topics.collect() }
    }
}
