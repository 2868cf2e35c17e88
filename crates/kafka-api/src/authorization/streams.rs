//! Requests for Streams groups.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::streams_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
};
use klamm_security::{Operation, ResourceType};

use super::{AccessCheck, Authorize, Decision, GROUP_DENIED, message, remove_denied};
use crate::handlers::streams::streams_group_describe::undescribed;
use crate::handlers::streams::streams_group_heartbeat::{check_topic_names, failed_heartbeat, topic_names};

/// The handler checks CREATE for the internal topics that it finds missing.
impl Authorize for StreamsGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<StreamsGroupHeartbeatResponse> {
        let error = if !access.group(Operation::Read, &self.group_id) {
            ErrorCode::GroupAuthorizationFailed.into()
        } else if let Err(error) = check_topic_names(self) {
            error
        } else if !topic_names(self).all(|topic| access.topic(Operation::Describe, topic)) {
            ErrorCode::TopicAuthorizationFailed.into()
        } else {
            return Decision::Allowed;
        };
        Decision::denied(failed_heartbeat(error))
    }
}

fn topics_of(group: &DescribedGroup) -> impl Iterator<Item = &String> {
    let subtopologies = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    subtopologies.flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    })
}

impl Authorize for StreamsGroupDescribeRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<StreamsGroupDescribeResponse> {
        let removed = remove_denied(&mut self.group_ids, |group| access.group(Operation::Describe, group));
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut StreamsGroupDescribeResponse| {
            for group in &mut response.groups {
                if !topics_of(group).all(|topic| access.sees_topic(topic)) {
                    let group_id = std::mem::take(&mut group.group_id);
                    *group = undescribed(group_id, ErrorCode::TopicAuthorizationFailed.into());
                }
                access.limit_operations(
                    &mut group.authorized_operations,
                    ResourceType::Group,
                    &group.group_id,
                );
            }
            let denied = |group_id| undescribed(group_id, ErrorCode::GroupAuthorizationFailed.into());
            response.groups.extend(removed.into_iter().map(denied));
        })
    }
}

impl Authorize for StreamsGroupTopologyDescriptionUpdateRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<Self::Response> {
        if access.group(Operation::Read, &self.group_id) {
            return Decision::Allowed;
        }
        Decision::denied(StreamsGroupTopologyDescriptionUpdateResponse {
            throttle_time_ms: 0,
            error_code: GROUP_DENIED,
            error_message: message(GROUP_DENIED),
        })
    }
}
