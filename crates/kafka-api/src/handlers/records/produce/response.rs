//! Builds the response to a Produce request from the outcomes of its batches.

use klamm_broker::partition::Appended;
use klamm_metadata::TopicImage;
use klamm_protocol::messages::ProduceResponse;
use klamm_protocol::messages::produce_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use klamm_protocol::{ErrorCode, Uuid};

use super::{BY_ID_SINCE, Failure, Job, TopicOutcomes};
use crate::audit::shortened;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::TopicKey;
use crate::handlers::records::leader_hints::LeaderHints;

/// First version whose responses name the current leader (KIP-951).
const HINTS_SINCE: i16 = 10;

impl Job {
    pub(super) fn response(&self, outcomes: Vec<TopicOutcomes>) -> ProduceResponse {
        let image = self.plane.image();
        let mut hints = LeaderHints::new(&image, &self.context.listener);
        let with_hints = self.context.version >= HINTS_SINCE;
        let mut responses = Vec::with_capacity(outcomes.len());
        for TopicOutcomes { name, id, partitions } in outcomes {
            let topic = DataPlane::topic(&image, &self.key_of_answer(&name, id)).ok();
            let answer = |(index, outcome): (i32, Result<Appended, Failure>)| match outcome {
                Ok(appended) => acknowledgement(index, appended),
                Err(failure) => {
                    let hinted = topic.as_ref().filter(|_| with_hints && LeaderHints::apply_to(failure.code));
                    let leader = hinted.and_then(|topic| hints.leader(topic.id, index));
                    let leader = leader.map(|l| LeaderIdAndEpoch { leader_id: l.id, leader_epoch: l.epoch });
                    let log_start_offset = self.log_start_for(failure.code, topic.as_deref(), index);
                    PartitionProduceResponse {
                        log_start_offset,
                        ..rejection(index, failure, leader.unwrap_or_default())
                    }
                }
            };
            let partition_responses = partitions.into_iter().map(answer).collect();
            responses.push(TopicProduceResponse { name, topic_id: id, partition_responses });
        }
        let node_endpoints = hints.into_endpoints().map(|endpoint| NodeEndpoint {
            node_id: endpoint.id,
            host: endpoint.host,
            port: endpoint.port,
            rack: endpoint.rack,
        });
        ProduceResponse { responses, node_endpoints: node_endpoints.collect(), throttle_time_ms: 0 }
    }

    pub(super) fn log_rejections(&self, outcomes: &[TopicOutcomes]) {
        for TopicOutcomes { name, id, partitions } in outcomes {
            let known = DataPlane::topic(&self.plane.image(), &self.key_of_answer(name, *id));
            let topic = known.as_ref().map_or(shortened(name), |known| known.name.as_str());
            for (partition, outcome) in partitions {
                let Err(Failure { code, message, .. }) = outcome else { continue };
                // The message about a record that violates its schema may quote the record.
                let reason = message.as_deref().filter(|_| *code != ErrorCode::InvalidRecord);
                tracing::debug!(topic, partition, %code, reason, "batch rejected");
            }
        }
    }

    /// The log start for an error about a sequence, or else -1. Clients tell by it whether retention has removed
    /// their records, and Java's repeats a batch with an unknown producer id for as long as it is missing.
    fn log_start_for(&self, code: ErrorCode, topic: Option<&TopicImage>, index: i32) -> i64 {
        let is_needed = matches!(code, ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId);
        let partition = topic.filter(|_| is_needed).and_then(|topic| self.plane.partition(topic, index).ok());
        partition.map_or(-1, |partition| partition.log().log_start_offset().0)
    }

    fn key_of_answer(&self, name: &str, id: Uuid) -> TopicKey {
        if self.context.version >= BY_ID_SINCE {
            TopicKey::Id(id.into())
        } else {
            TopicKey::Name(name.into())
        }
    }
}

fn acknowledgement(index: i32, appended: Appended) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: ErrorCode::None as i16,
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.append_time.0,
        log_start_offset: appended.log_start_offset.0,
        ..PartitionProduceResponse::default()
    }
}

fn rejection(index: i32, failure: Failure, current_leader: LeaderIdAndEpoch) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: failure.code as i16,
        base_offset: -1,
        log_append_time_ms: -1,
        record_errors: failure.records,
        error_message: failure.message,
        current_leader,
        ..PartitionProduceResponse::default()
    }
}
