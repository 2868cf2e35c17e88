//! Converts [`ShareRecord`]s to the generated types of Kafka's records, and back. The group coordinator's
//! codec encodes those.

use std::collections::BTreeMap;

use klamm_protocol::Uuid;
use klamm_protocol::records::share_group_current_member_assignment_value::TopicPartitions;
use klamm_protocol::records::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};
use klamm_protocol::records::share_group_target_assignment_member_value::TopicPartition;
use klamm_protocol::records::{
    GroupCoordinatorRecord as Written, ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey, ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
};
use klamm_types::{PartitionId, TopicId};

use super::record::{NamedPartitions, ShareAssignmentValue, ShareMemberValue, ShareRecord, ShareTopicsValue};
use crate::collect::CollectSmall as _;
use crate::group::{ConsumerGroupValue, GroupRecord, PartitionsByTopic, TargetEpochValue};

/// The member state that Kafka stores for every member of a share group.
const STABLE: i8 = 0;

pub(in crate::group) fn write(group: &str, record: &ShareRecord) -> Written {
    let group_id = group.to_owned();
    match record {
        ShareRecord::Member(member, value) => Written::ShareGroupMemberMetadata(
            ShareGroupMemberMetadataKey { group_id, member_id: member.to_string() },
            value.as_ref().map(|value| ShareGroupMemberMetadataValue {
                rack_id: value.rack.clone(),
                client_id: value.client_id.clone(),
                client_host: value.client_host.clone(),
                subscribed_topic_names: value.topics.iter().cloned().collect(),
            }),
        ),
        ShareRecord::Epoch(value) => Written::ShareGroupMetadata(
            ShareGroupMetadataKey { group_id },
            value.map(|value| ShareGroupMetadataValue {
                epoch: value.epoch,
                metadata_hash: value.metadata_hash,
            }),
        ),
        ShareRecord::TargetEpoch(value) => Written::ShareGroupTargetAssignmentMetadata(
            ShareGroupTargetAssignmentMetadataKey { group_id },
            value.map(|value| ShareGroupTargetAssignmentMetadataValue {
                assignment_epoch: value.epoch,
                assignment_timestamp: value.time,
            }),
        ),
        ShareRecord::Target(member, value) => Written::ShareGroupTargetAssignmentMember(
            ShareGroupTargetAssignmentMemberKey { group_id, member_id: member.to_string() },
            value.as_ref().map(|value| ShareGroupTargetAssignmentMemberValue {
                topic_partitions: to_wire(value)
                    .map(|(topic_id, partitions)| TopicPartition { topic_id, partitions })
                    .collect(),
            }),
        ),
        ShareRecord::Assignment(member, value) => Written::ShareGroupCurrentMemberAssignment(
            ShareGroupCurrentMemberAssignmentKey { group_id, member_id: member.to_string() },
            value.as_ref().map(|value| ShareGroupCurrentMemberAssignmentValue {
                member_epoch: value.epoch,
                previous_member_epoch: value.previous_epoch,
                state: STABLE,
                assigned_partitions: to_wire(&value.partitions)
                    .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                    .collect(),
            }),
        ),
        ShareRecord::Topics(value) => Written::ShareGroupStatePartitionMetadata(
            ShareGroupStatePartitionMetadataKey { group_id },
            value.as_ref().map(write_topics),
        ),
    }
}

/// Returns `None` for a record of another type of group.
pub(in crate::group) fn read(written: Written) -> Option<GroupRecord> {
    let (group, record) = match written {
        Written::ShareGroupMemberMetadata(key, value) => {
            let value = value.map(|value| ShareMemberValue {
                rack: value.rack_id,
                client_id: value.client_id,
                client_host: value.client_host,
                topics: value.subscribed_topic_names.into_iter().collect(),
            });
            (key.group_id, ShareRecord::Member(key.member_id.into(), value))
        }
        Written::ShareGroupMetadata(key, value) => {
            let value = value
                .map(|value| ConsumerGroupValue { epoch: value.epoch, metadata_hash: value.metadata_hash });
            (key.group_id, ShareRecord::Epoch(value))
        }
        Written::ShareGroupTargetAssignmentMetadata(key, value) => {
            let value = value.map(|value| TargetEpochValue {
                epoch: value.assignment_epoch,
                time: value.assignment_timestamp,
            });
            (key.group_id, ShareRecord::TargetEpoch(value))
        }
        Written::ShareGroupTargetAssignmentMember(key, value) => {
            let value = value.map(|value| {
                let topics = value.topic_partitions.into_iter();
                topics.map(|topic| from_wire(topic.topic_id, topic.partitions)).collect_small()
            });
            (key.group_id, ShareRecord::Target(key.member_id.into(), value))
        }
        Written::ShareGroupCurrentMemberAssignment(key, value) => {
            let value = value.map(|value| {
                let topics = value.assigned_partitions.into_iter();
                ShareAssignmentValue {
                    epoch: value.member_epoch,
                    previous_epoch: value.previous_member_epoch,
                    partitions: topics
                        .map(|topic| from_wire(topic.topic_id, topic.partitions))
                        .collect_small(),
                }
            });
            (key.group_id, ShareRecord::Assignment(key.member_id.into(), value))
        }
        Written::ShareGroupStatePartitionMetadata(key, value) => {
            (key.group_id, ShareRecord::Topics(value.map(read_topics)))
        }
        _ => return None,
    };
    Some(GroupRecord::Share { group: group.into(), record })
}

/// Converts the topic ids and partition numbers to the types that messages and records use.
pub(super) fn to_wire(partitions: &PartitionsByTopic) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let numbers = |partitions: &[PartitionId]| partitions.iter().map(|partition| partition.0).collect();
    partitions.iter().map(move |(topic, partitions)| ((*topic).into(), numbers(partitions)))
}

fn from_wire(topic: Uuid, mut partitions: Vec<i32>) -> (TopicId, Vec<PartitionId>) {
    partitions.sort_unstable();
    partitions.dedup();
    (topic.into(), partitions.into_iter().map(PartitionId).collect())
}

fn write_topics(value: &ShareTopicsValue) -> ShareGroupStatePartitionMetadataValue {
    let with_partitions = |(id, topic): (&TopicId, &NamedPartitions)| TopicPartitionsInfo {
        topic_id: (*id).into(),
        topic_name: topic.name.clone(),
        partitions: topic.partitions.iter().map(|partition| partition.0).collect(),
    };
    let with_name =
        |(id, name): (&TopicId, &String)| TopicInfo { topic_id: (*id).into(), topic_name: name.clone() };
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: value.initializing.iter().map(with_partitions).collect(),
        initialized_topics: value.initialized.iter().map(with_partitions).collect(),
        deleting_topics: value.deleting.iter().map(with_name).collect(),
    }
}

fn read_topics(value: ShareGroupStatePartitionMetadataValue) -> ShareTopicsValue {
    let by_id = |topics: Vec<TopicPartitionsInfo>| -> BTreeMap<TopicId, NamedPartitions> {
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(PartitionId).collect_small();
            (topic.topic_id.into(), NamedPartitions { name: topic.topic_name, partitions })
        });
        topics.collect_small()
    };
    let deleting = value.deleting_topics.into_iter();
    ShareTopicsValue {
        initializing: by_id(value.initializing_topics),
        initialized: by_id(value.initialized_topics),
        deleting: deleting.map(|topic| (topic.topic_id.into(), topic.topic_name)).collect_small(),
    }
}
