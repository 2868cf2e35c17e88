//! WriteShareGroupState (85): merges changed ranges into the state of share partitions.

use klamm_coordinator::share::state::StateOperation;
use klamm_coordinator::share::{DeliveryState, StateBatch, StateWrite};
use klamm_protocol::VersionRange;
use klamm_protocol::messages::write_share_group_state_request::PartitionData;
use klamm_protocol::messages::write_share_group_state_response::{self as response, WriteStateResult};
use klamm_protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};
use klamm_types::{LeaderEpoch, Offset};

use super::{ByPartition, PartitionResult, StateRequest};

impl StateRequest for WriteShareGroupStateRequest {
    const SUPPORTED: VersionRange = Self::VERSIONS;

    fn group(&self) -> &str {
        &self.group_id
    }

    fn operations(&self) -> ByPartition<Option<StateOperation>> {
        let topics = self.topics.iter().map(|topic| {
            let operations = topic.partitions.iter().map(|data| (data.partition, write(data)));
            (topic.topic_id, operations.collect())
        });
        topics.collect()
    }

    fn response(results: ByPartition<PartitionResult>) -> WriteShareGroupStateResponse {
        let topics = results.into_iter().map(|(topic_id, results)| {
            let partitions = results.into_iter().map(|(partition, result)| response::PartitionResult {
                partition,
                error_code: result.error_code,
                error_message: result.error_message,
            });
            WriteStateResult { topic_id, partitions: partitions.collect() }
        });
        WriteShareGroupStateResponse { results: topics.collect() }
    }
}

fn write(data: &PartitionData) -> Option<StateOperation> {
    let batches = data.state_batches.iter().map(|batch| {
        Some(StateBatch {
            first: Offset(batch.first_offset),
            last: Offset(batch.last_offset),
            state: DeliveryState::from_code(batch.delivery_state)?,
            delivery_count: batch.delivery_count,
            due: None,
        })
    });
    Some(StateOperation::Write(StateWrite {
        state_epoch: data.state_epoch,
        initialized_at: None,
        leader_epoch: LeaderEpoch(data.leader_epoch),
        start_offset: Offset(data.start_offset),
        complete_count: data.delivery_complete_count,
        batches: batches.collect::<Option<_>>()?,
    }))
}
