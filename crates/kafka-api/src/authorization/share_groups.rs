//! Checks the ACLs of requests for the members and the offsets of share groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_protocol::Uuid;
use klamm_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use klamm_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use klamm_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use klamm_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use klamm_protocol::messages::share_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use klamm_security::{Operation, ResourceType};

use super::{AccessCheck, Authorize, Decision, GROUP_DENIED, TOPIC_DENIED, message, remove_denied};

impl Authorize for ShareGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ShareGroupHeartbeatResponse> {
        let mut topics = self.subscribed_topic_names.iter().flatten();
        let error_code = if !access.group(Operation::Read, &self.group_id) {
            GROUP_DENIED
        } else if !topics.all(|topic| access.topic(Operation::Describe, topic)) {
            TOPIC_DENIED
        } else {
            return Decision::Allowed;
        };
        let error_message = message(error_code);
        Decision::denied(ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
    }
}

impl Authorize for ShareGroupDescribeRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ShareGroupDescribeResponse> {
        let removed = remove_denied(&mut self.group_ids, |group| access.group(Operation::Describe, group));
        let access = Arc::clone(access);
        let undescribed = |group_id, error_code| DescribedGroup {
            group_id,
            error_code,
            error_message: message(error_code),
            ..DescribedGroup::default()
        };
        Decision::partly(move |response: &mut ShareGroupDescribeResponse| {
            for group in &mut response.groups {
                // A member's assignment has only topics that it subscribes to.
                let mut topics = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
                if topics.all(|topic| access.sees_topic(topic)) {
                    access.limit_operations(
                        &mut group.authorized_operations,
                        ResourceType::Group,
                        &group.group_id,
                    );
                } else {
                    *group = undescribed(std::mem::take(&mut group.group_id), TOPIC_DENIED);
                }
            }
            response.groups.extend(removed.into_iter().map(|group| undescribed(group, GROUP_DENIED)));
        })
    }
}

impl Authorize for DescribeShareGroupOffsetsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeShareGroupOffsetsResponse> {
        let removed =
            remove_denied(&mut self.groups, |group| access.group(Operation::Describe, &group.group_id));
        // The handler describes only the first entry of a group.
        let mut seen = BTreeSet::new();
        self.groups.retain(|group| seen.insert(group.group_id.clone()));
        let mut denied_topics = BTreeMap::new();
        for group in &mut self.groups {
            if let Some(topics) = &mut group.topics {
                let denied =
                    remove_denied(topics, |topic| access.topic(Operation::Describe, &topic.topic_name));
                denied_topics.insert(group.group_id.clone(), denied);
            }
        }
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut DescribeShareGroupOffsetsResponse| {
            for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
                match denied_topics.remove(&group.group_id) {
                    Some(denied) => group.topics.extend(denied.into_iter().map(without_offsets)),
                    // A request for all topics does not disclose the others.
                    None => group.topics.retain(|topic| access.sees_topic(&topic.topic_name)),
                }
            }
            response.groups.extend(removed.into_iter().map(|group| DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id,
                topics: Vec::new(),
                error_code: GROUP_DENIED,
                error_message: message(GROUP_DENIED),
            }));
        })
    }
}

fn without_offsets(topic: DescribeShareGroupOffsetsRequestTopic) -> DescribeShareGroupOffsetsResponseTopic {
    let partitions =
        topic.partitions.into_iter().map(|partition_index| DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            start_offset: -1,
            leader_epoch: 0,
            lag: -1,
            error_code: TOPIC_DENIED,
            error_message: message(TOPIC_DENIED),
        });
    let partitions = partitions.collect();
    DescribeShareGroupOffsetsResponseTopic { topic_name: topic.topic_name, topic_id: Uuid::ZERO, partitions }
}

impl Authorize for AlterShareGroupOffsetsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<AlterShareGroupOffsetsResponse> {
        if !access.group(Operation::Read, &self.group_id) {
            return Decision::denied(AlterShareGroupOffsetsResponse {
                error_code: GROUP_DENIED,
                error_message: message(GROUP_DENIED),
                ..Default::default()
            });
        }
        let removed =
            remove_denied(&mut self.topics, |topic| access.topic(Operation::Read, &topic.topic_name));
        Decision::without(removed, |response: &mut AlterShareGroupOffsetsResponse, removed| {
            response.responses.extend(removed.into_iter().map(|topic| {
                let partitions =
                    topic.partitions.iter().map(|partition| AlterShareGroupOffsetsResponsePartition {
                        partition_index: partition.partition_index,
                        error_code: TOPIC_DENIED,
                        error_message: message(TOPIC_DENIED),
                    });
                let partitions = partitions.collect();
                AlterShareGroupOffsetsResponseTopic {
                    topic_name: topic.topic_name,
                    topic_id: Uuid::ZERO,
                    partitions,
                }
            }));
        })
    }
}

impl Authorize for DeleteShareGroupOffsetsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DeleteShareGroupOffsetsResponse> {
        if !access.group(Operation::Delete, &self.group_id) {
            return Decision::denied(DeleteShareGroupOffsetsResponse {
                error_code: GROUP_DENIED,
                error_message: message(GROUP_DENIED),
                ..Default::default()
            });
        }
        let removed =
            remove_denied(&mut self.topics, |topic| access.topic(Operation::Read, &topic.topic_name));
        Decision::without(removed, |response: &mut DeleteShareGroupOffsetsResponse, removed| {
            response.responses.extend(removed.into_iter().map(|topic| {
                DeleteShareGroupOffsetsResponseTopic {
                    topic_name: topic.topic_name,
                    topic_id: Uuid::ZERO,
                    error_code: TOPIC_DENIED,
                    error_message: message(TOPIC_DENIED),
                }
            }));
        })
    }
}
