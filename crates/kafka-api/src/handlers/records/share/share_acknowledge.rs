//! ShareAcknowledge (79): acknowledges records of a share session, and may close it.
//!
//! The response waits until the share coordinator has stored the acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use klamm_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use super::sessions::{CLOSE_EPOCH, OPEN_EPOCH};
use super::{
    Acknowledged, Named, PartitionCheck, Shares, acknowledgement, by_topic, hinted_leader, lock_timeout_ms,
    partition_key,
};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::records::fetch::DEFERRED_FREELY_MAX;
use crate::handlers::records::leader_hints::LeaderHints;

pub(super) struct ShareAcknowledgeHandler(pub(super) Arc<Shares>);

impl Handler for ShareAcknowledgeHandler {
    type Request = ShareAcknowledgeRequest;

    const VERSIONS: VersionRange = ShareAcknowledgeRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ShareAcknowledgeRequest,
    ) -> PendingResponse<ShareAcknowledgeResponse> {
        self.try_handle(context, request).unwrap_or_else(|error| {
            PendingResponse::ready(Response::Message(ShareAcknowledgeResponse {
                error_code: error.code.code(),
                error_message: error.message,
                ..ShareAcknowledgeResponse::default()
            }))
        })
    }
}

impl ShareAcknowledgeHandler {
    fn try_handle(
        &self,
        context: RequestContext,
        request: ShareAcknowledgeRequest,
    ) -> Result<PendingResponse<ShareAcknowledgeResponse>, ApiError> {
        let shares = Arc::clone(&self.0);
        let ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: epoch, is_renew_ack, topics } =
            request;
        let key = shares.session_key(group_id, member_id)?;
        if epoch == OPEN_EPOCH {
            return Err(ApiError::plain(ErrorCode::InvalidShareSessionEpoch));
        }
        let member = shares.sessions.step(&context, &key, epoch, |session| Arc::clone(&session.member));
        let member = member.map_err(ApiError::plain)?;
        let mut named = Named::new();
        for topic in &topics {
            for partition in &topic.partitions {
                let ranges = partition.acknowledgement_batches.iter();
                named.entry(partition_key(topic.topic_id, partition.partition_index)).or_default().extend(
                    ranges.map(|range| {
                        acknowledgement(range.first_offset, range.last_offset, &range.acknowledge_types)
                    }),
                );
            }
        }
        let mut check = PartitionCheck::new(&shares.cluster, &context);
        let acknowledged = Acknowledged::apply(&member, &named, is_renew_ack, &mut check);
        let unacknowledged = named.iter().filter(|(_, ranges)| ranges.is_empty());
        let failed =
            unacknowledged.filter_map(|(&key, _)| Some((key, ApiError::plain(check.check(key).err()?))));
        let mut failures: Vec<_> = failed.collect();
        if epoch == CLOSE_EPOCH {
            shares.sessions.close(&key, context.connection);
        }
        let results = named
            .into_keys()
            .map(|key| (key, PartitionData { partition_index: key.1.0, ..PartitionData::default() }));
        let mut results: BTreeMap<_, _> = results.collect();
        drop(topics);
        // A request gives its share of the request memory back while it waits, unless it names so many
        // partitions that their results are large too.
        if results.len() <= DEFERRED_FREELY_MAX {
            context.memory.release();
        }
        Ok(PendingResponse::later(async move {
            failures.extend(acknowledged.failures().await);
            let image = shares.cluster.metadata.image();
            let mut hints = LeaderHints::new(&image, &context.listener);
            for (partition, error) in failures {
                let data = results.entry(partition).or_default();
                if let Some(leader) = hinted_leader(&mut hints, partition, error.code) {
                    data.current_leader =
                        LeaderIdAndEpoch { leader_id: leader.id, leader_epoch: leader.epoch };
                }
                data.error_code = error.code.code();
                data.error_message = error.message;
            }
            let topics = by_topic(results);
            let topics =
                topics.map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions });
            Response::Message(ShareAcknowledgeResponse {
                acquisition_lock_timeout_ms: lock_timeout_ms(&member),
                responses: topics.collect(),
                node_endpoints: endpoints(hints),
                ..ShareAcknowledgeResponse::default()
            })
        }))
    }
}

fn endpoints(hints: LeaderHints<'_>) -> Vec<NodeEndpoint> {
    let endpoints = hints.into_endpoints();
    endpoints.map(|at| NodeEndpoint { node_id: at.id, host: at.host, port: at.port, rack: at.rack }).collect()
}
