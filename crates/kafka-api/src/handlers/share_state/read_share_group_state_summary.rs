//! ReadShareGroupStateSummary (87): returns the start offsets of share partitions; -1 for one without state.

use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_protocol::VersionRange;
use klamm_protocol::messages::read_share_group_state_summary_response::{
    self as response, ReadStateSummaryResult,
};
use klamm_protocol::messages::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};

use super::{ByPartition, PartitionResult, StateRequest};

impl StateRequest for ReadShareGroupStateSummaryRequest {
    const SUPPORTED: VersionRange = Self::VERSIONS;

    fn group(&self) -> &str {
        &self.group_id
    }

    fn operations(&self) -> ByPartition<Option<StateOperation>> {
        let topics = self.topics.iter().map(|topic| {
            let operations =
                topic.partitions.iter().map(|data| (data.partition, Some(StateOperation::Summarize)));
            (topic.topic_id, operations.collect())
        });
        topics.collect()
    }

    fn response(results: ByPartition<PartitionResult>) -> ReadShareGroupStateSummaryResponse {
        let topics = results.into_iter().map(|(topic_id, results)| {
            let partitions = results.into_iter().map(|(partition, result)| with_summary(partition, result));
            ReadStateSummaryResult { topic_id, partitions: partitions.collect() }
        });
        ReadShareGroupStateSummaryResponse { results: topics.collect() }
    }
}

fn with_summary(partition: i32, result: PartitionResult) -> response::PartitionResult {
    let PartitionResult { error_code, error_message, outcome } = result;
    let empty = response::PartitionResult {
        partition,
        error_code,
        error_message,
        start_offset: -1,
        ..Default::default()
    };
    let StateOutcome::Summary(Some(summary)) = outcome else { return empty };
    response::PartitionResult {
        state_epoch: summary.state_epoch,
        leader_epoch: summary.leader_epoch.0,
        start_offset: summary.start_offset.map_or(-1, |offset| offset.0),
        delivery_complete_count: summary.complete_count,
        ..empty
    }
}
