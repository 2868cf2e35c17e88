//! Requests for consumer groups.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::delete_groups_response::DeletableGroupResult;
use klamm_protocol::messages::find_coordinator_response::Coordinator;
use klamm_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use klamm_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use klamm_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    SyncGroupRequest, SyncGroupResponse, consumer_group_describe_response, describe_groups_response,
    offset_commit_request,
};
use klamm_security::{Operation, ResourcePattern, ResourceType};

use super::{
    AccessCheck, Authorize, CLUSTER_DENIED, Decision, GROUP_DENIED, TOPIC_DENIED, TRANSACTION_DENIED,
    message, remove_denied,
};
use crate::handlers::groups::find_coordinator::{BATCHED_SINCE, GROUP, TRANSACTION};
use crate::handlers::groups::join_group::failed_join;

/// Rules for the requests of members of classic groups.
macro_rules! need_group {
    ($($request:ident => |$asked:ident, $version:ident| $denial:expr;)*) => {
        $(impl Authorize for $request {
            fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<Self::Response> {
                if access.group(Operation::Read, &self.group_id) {
                    return Decision::Allowed;
                }
                let ($asked, $version) = (self, access.version);
                Decision::denied($denial)
            }
        })*
    };
}

need_group! {
    JoinGroupRequest => |request, version| failed_join(
        ErrorCode::GroupAuthorizationFailed,
        std::mem::take(&mut request.member_id),
        version,
    );
    SyncGroupRequest => |_request, _version| SyncGroupResponse {
        error_code: GROUP_DENIED,
        ..SyncGroupResponse::default()
    };
    HeartbeatRequest => |_request, _version| HeartbeatResponse {
        error_code: GROUP_DENIED,
        ..HeartbeatResponse::default()
    };
    LeaveGroupRequest => |_request, _version| LeaveGroupResponse {
        error_code: GROUP_DENIED,
        ..LeaveGroupResponse::default()
    };
}

/// Rules for the requests of share sessions. Their handlers check the topics.
macro_rules! need_share_group {
    ($($request:ident => $response:ident;)*) => {
        $(impl Authorize for $request {
            fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<$response> {
                if access.group(Operation::Read, self.group_id.as_deref().unwrap_or_default()) {
                    return Decision::Allowed;
                }
                let error_message = message(GROUP_DENIED);
                Decision::denied($response { error_code: GROUP_DENIED, error_message, ..Default::default() })
            }
        })*
    };
}

need_share_group! {
    ShareFetchRequest => ShareFetchResponse;
    ShareAcknowledgeRequest => ShareAcknowledgeResponse;
}

impl Authorize for ConsumerGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ConsumerGroupHeartbeatResponse> {
        let topics = self.subscribed_topic_names.iter().flatten();
        let error_code = if !access.group(Operation::Read, &self.group_id) {
            GROUP_DENIED
        } else if !topics.into_iter().all(|topic| access.topic(Operation::Describe, topic)) {
            TOPIC_DENIED
        } else {
            return Decision::Allowed;
        };
        let error_message = message(error_code);
        let response = ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
        Decision::denied(response)
    }
}

impl Authorize for FindCoordinatorRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<FindCoordinatorResponse> {
        let (is_allowed, code): (fn(&AccessCheck, &str) -> bool, _) = match self.key_type {
            GROUP => (|access, key| access.group(Operation::Describe, key), GROUP_DENIED),
            TRANSACTION => (|access, key| access.transaction(Operation::Describe, key), TRANSACTION_DENIED),
            _ => (|access, _| access.cluster(Operation::ClusterAction), CLUSTER_DENIED),
        };
        if access.version < BATCHED_SINCE {
            if is_allowed(access, &self.key) {
                return Decision::Allowed;
            }
            return Decision::denied(FindCoordinatorResponse {
                error_code: code,
                error_message: message(code).filter(|_| access.version >= 1),
                node_id: -1,
                port: -1,
                ..FindCoordinatorResponse::default()
            });
        }
        let removed = remove_denied(&mut self.coordinator_keys, |key| is_allowed(access, key));
        Decision::without(removed, move |response: &mut FindCoordinatorResponse, removed| {
            response.coordinators.extend(removed.into_iter().map(|key| Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: code,
                error_message: message(code),
                ..Coordinator::default()
            }));
        })
    }
}

impl Authorize for DescribeGroupsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeGroupsResponse> {
        let removed = remove_denied(&mut self.groups, |group| access.group(Operation::Describe, group));
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut DescribeGroupsResponse| {
            for group in &mut response.groups {
                let operations = &mut group.authorized_operations;
                access.limit_operations(operations, ResourceType::Group, &group.group_id);
            }
            response.groups.extend(removed.into_iter().map(|group_id| {
                describe_groups_response::DescribedGroup {
                    group_id,
                    error_code: GROUP_DENIED,
                    error_message: message(GROUP_DENIED).filter(|_| access.version >= 6),
                    ..Default::default()
                }
            }));
        })
    }
}

/// The entry of a response for a group that is not described: it has only the id and the error.
fn undescribed(group_id: String, error_code: i16) -> consumer_group_describe_response::DescribedGroup {
    let error_message = message(error_code);
    consumer_group_describe_response::DescribedGroup {
        group_id,
        error_code,
        error_message,
        ..Default::default()
    }
}

/// The topics that the group's members have subscribed to or been assigned.
fn topics_of(group: &consumer_group_describe_response::DescribedGroup) -> impl Iterator<Item = &String> {
    group.members.iter().flat_map(|member| {
        let assigned = [&member.assignment, &member.target_assignment].into_iter();
        let assigned = assigned.flat_map(|assignment| &assignment.topic_partitions);
        member.subscribed_topic_names.iter().chain(assigned.map(|topic| &topic.topic_name))
    })
}

impl Authorize for ConsumerGroupDescribeRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ConsumerGroupDescribeResponse> {
        let removed = remove_denied(&mut self.group_ids, |group| access.group(Operation::Describe, group));
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut ConsumerGroupDescribeResponse| {
            for group in &mut response.groups {
                if !topics_of(group).all(|topic| access.sees_topic(topic)) {
                    *group = undescribed(std::mem::take(&mut group.group_id), TOPIC_DENIED);
                    continue;
                }
                let operations = &mut group.authorized_operations;
                access.limit_operations(operations, ResourceType::Group, &group.group_id);
            }
            response.groups.extend(removed.into_iter().map(|group| undescribed(group, GROUP_DENIED)));
        })
    }
}

impl Authorize for ListGroupsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ListGroupsResponse> {
        if access.sees(Operation::Describe, ResourceType::Cluster, ResourcePattern::CLUSTER) {
            return Decision::Allowed;
        }
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut ListGroupsResponse| {
            let sees = |group: &str| access.sees(Operation::Describe, ResourceType::Group, group);
            response.groups.retain(|group| sees(&group.group_id));
        })
    }
}

impl Authorize for DeleteGroupsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteGroupsResponse> {
        let removed = remove_denied(&mut self.groups_names, |group| access.group(Operation::Delete, group));
        Decision::without(removed, |response: &mut DeleteGroupsResponse, removed| {
            response.results.extend(removed.into_iter().map(|group_id| DeletableGroupResult {
                group_id,
                error_code: GROUP_DENIED,
                ..DeletableGroupResult::default()
            }));
        })
    }
}

impl Authorize for OffsetDeleteRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<OffsetDeleteResponse> {
        if !access.group(Operation::Delete, &self.group_id) {
            let response = OffsetDeleteResponse { error_code: GROUP_DENIED, ..Default::default() };
            return Decision::denied(response);
        }
        let removed = remove_denied(&mut self.topics, |topic| access.topic(Operation::Read, &topic.name));
        Decision::without(removed, |response: &mut OffsetDeleteResponse, removed| {
            response.topics.extend(removed.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: TOPIC_DENIED,
                });
                OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
            }));
        })
    }
}

fn uncommitted(
    topics: Vec<offset_commit_request::OffsetCommitRequestTopic>,
    error_code: i16,
) -> impl Iterator<Item = OffsetCommitResponseTopic> {
    topics.into_iter().map(move |topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        let partitions = partitions.collect();
        OffsetCommitResponseTopic { partitions, name: topic.name, topic_id: topic.topic_id }
    })
}

impl Authorize for OffsetCommitRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<OffsetCommitResponse> {
        if !access.group(Operation::Read, &self.group_id) {
            let topics = uncommitted(std::mem::take(&mut self.topics), GROUP_DENIED).collect();
            return Decision::denied(OffsetCommitResponse { throttle_time_ms: 0, topics });
        }
        let removed = remove_denied(&mut self.topics, |topic| {
            access.named_topic(Operation::Read, &topic.name, topic.topic_id)
        });
        Decision::without(removed, |response: &mut OffsetCommitResponse, removed| {
            response.topics.extend(uncommitted(removed, TOPIC_DENIED));
        })
    }
}
