//! Converts [`GroupRecord`]s to the records that are encoded.

use std::collections::BTreeMap;

use klamm_protocol::Uuid;
use klamm_protocol::records::GroupCoordinatorRecord as Written;
use klamm_protocol::records::consumer_group_current_member_assignment_value::TopicPartitions;
use klamm_protocol::records::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol as WrittenProtocol,
};
use klamm_protocol::records::consumer_group_target_assignment_member_value::TopicPartition;
use klamm_protocol::records::group_metadata_value::MemberMetadata;
use klamm_protocol::records::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, GroupMetadataKey, GroupMetadataValue, OffsetCommitKey,
    OffsetCommitValue,
};
use klamm_types::{LeaderEpoch, PartitionId, Timestamp, TopicId};

use super::super::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, CommittedOffset, ConsumerMemberValue,
    CurrentAssignmentValue, GroupRecord, PartitionsByTopic, ResolvedRegexValue, share, streams,
};

const OFFSET_VERSION: i16 = 4;
/// The only version of offsets with an expiry time.
const OFFSET_VERSION_WITH_EXPIRY: i16 = 1;
/// The newest version that older Kafka brokers can read.
const CLASSIC_GROUP_VERSION: i16 = 3;
const CONSUMER_GROUP_VERSION: i16 = 0;

/// Returns the record to encode, and the version of its value.
pub(super) fn record(record: &GroupRecord) -> (Written, i16) {
    let written = match record {
        GroupRecord::Offset { group, topic, partition, value } => {
            let key = OffsetCommitKey {
                group: group.to_string(),
                topic: topic.to_string(),
                partition: partition.0,
            };
            let expires = value.as_ref().is_some_and(|value| value.expire_time.is_some());
            let version = if expires { OFFSET_VERSION_WITH_EXPIRY } else { OFFSET_VERSION };
            return (Written::OffsetCommit(key, value.as_ref().map(offset)), version);
        }
        GroupRecord::ClassicGroup { group, value } => {
            let key = GroupMetadataKey { group: group.to_string() };
            return (Written::GroupMetadata(key, value.as_deref().map(classic_group)), CLASSIC_GROUP_VERSION);
        }
        GroupRecord::ConsumerGroup { group, value } => {
            let value = value.map(|value| ConsumerGroupMetadataValue {
                epoch: value.epoch,
                metadata_hash: value.metadata_hash,
            });
            Written::ConsumerGroupMetadata(ConsumerGroupMetadataKey { group_id: group.to_string() }, value)
        }
        GroupRecord::ConsumerGroupTopics { group } => {
            let key = ConsumerGroupPartitionMetadataKey { group_id: group.to_string() };
            Written::ConsumerGroupPartitionMetadata(key, None)
        }
        GroupRecord::ConsumerMember { group, member, value } => {
            let key =
                ConsumerGroupMemberMetadataKey { group_id: group.to_string(), member_id: member.to_string() };
            Written::ConsumerGroupMemberMetadata(key, value.as_ref().map(consumer_member))
        }
        GroupRecord::TargetEpoch { group, value } => {
            let key = ConsumerGroupTargetAssignmentMetadataKey { group_id: group.to_string() };
            let value = value.map(|value| ConsumerGroupTargetAssignmentMetadataValue {
                assignment_epoch: value.epoch,
                assignment_timestamp: value.time,
            });
            Written::ConsumerGroupTargetAssignmentMetadata(key, value)
        }
        GroupRecord::TargetAssignment { group, member, value } => {
            let key = ConsumerGroupTargetAssignmentMemberKey {
                group_id: group.to_string(),
                member_id: member.to_string(),
            };
            Written::ConsumerGroupTargetAssignmentMember(key, value.as_ref().map(target))
        }
        GroupRecord::CurrentAssignment { group, member, value } => {
            let key = ConsumerGroupCurrentMemberAssignmentKey {
                group_id: group.to_string(),
                member_id: member.to_string(),
            };
            Written::ConsumerGroupCurrentMemberAssignment(key, value.as_ref().map(current))
        }
        GroupRecord::Share { group, record } => share::codec::write(group, record),
        GroupRecord::Streams { group, record } => streams::codec::write(group, record),
        GroupRecord::ResolvedRegex { group, regex, value } => {
            let key = ConsumerGroupRegularExpressionKey {
                group_id: group.to_string(),
                regular_expression: regex.to_string(),
            };
            Written::ConsumerGroupRegularExpression(key, value.as_ref().map(resolved))
        }
    };
    (written, CONSUMER_GROUP_VERSION)
}

fn offset(value: &CommittedOffset) -> OffsetCommitValue {
    // The version with an expiry time has neither a leader epoch nor a topic id.
    let has_more = value.expire_time.is_none();
    OffsetCommitValue {
        offset: value.offset.0,
        leader_epoch: value.leader_epoch.filter(|_| has_more).unwrap_or(LeaderEpoch::NONE).0,
        metadata: value.metadata.to_string(),
        commit_timestamp: value.commit_time.0,
        expire_timestamp: value.expire_time.unwrap_or(Timestamp::NONE).0,
        topic_id: if has_more { value.topic_id.into() } else { Uuid::ZERO },
    }
}

fn classic_group(value: &ClassicGroupValue) -> GroupMetadataValue {
    GroupMetadataValue {
        protocol_type: value.protocol_type.clone(),
        generation: value.generation,
        protocol: value.protocol.clone(),
        leader: value.leader.as_deref().map(str::to_owned),
        current_state_timestamp: value.state_time,
        members: value.members.iter().map(classic_member).collect(),
    }
}

fn classic_member(value: &ClassicMemberValue) -> MemberMetadata {
    MemberMetadata {
        member_id: value.member.to_string(),
        group_instance_id: value.instance.as_deref().map(str::to_owned),
        client_id: value.client_id.to_string(),
        client_host: value.client_host.to_string(),
        rebalance_timeout: value.rebalance_timeout_ms,
        session_timeout: value.session_timeout_ms,
        subscription: value.subscription.clone(),
        assignment: value.assignment.clone(),
    }
}

fn consumer_member(value: &ConsumerMemberValue) -> ConsumerGroupMemberMetadataValue {
    let protocol = |(name, metadata): &(String, bytes::Bytes)| WrittenProtocol {
        name: name.clone(),
        metadata: metadata.clone(),
    };
    let classic = |classic: &ClassicProtocol| ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: classic.protocols.iter().map(protocol).collect(),
    };
    ConsumerGroupMemberMetadataValue {
        instance_id: value.instance.as_deref().map(str::to_owned),
        rack_id: value.rack.clone(),
        client_id: value.client_id.clone(),
        client_host: value.client_host.clone(),
        subscribed_topic_names: value.topics.clone(),
        subscribed_topic_regex: Some(value.regex.as_deref().unwrap_or_default().to_owned()),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        server_assignor: value.assignor.clone(),
        classic_member_metadata: value.classic.as_ref().map(classic),
    }
}

fn target(value: &PartitionsByTopic) -> ConsumerGroupTargetAssignmentMemberValue {
    let topic = |(topic, partitions): (&TopicId, &Vec<PartitionId>)| TopicPartition {
        topic_id: (*topic).into(),
        partitions: partitions.iter().map(|partition| partition.0).collect(),
    };
    ConsumerGroupTargetAssignmentMemberValue { topic_partitions: value.iter().map(topic).collect() }
}

fn current(value: &CurrentAssignmentValue) -> ConsumerGroupCurrentMemberAssignmentValue {
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: value.epoch,
        previous_member_epoch: value.previous_epoch,
        state: value.state,
        assigned_partitions: by_topic(&value.assigned),
        partitions_pending_revocation: by_topic(&value.revoking),
    }
}

fn by_topic(partitions: &BTreeMap<(TopicId, PartitionId), i32>) -> Vec<TopicPartitions> {
    let mut topics: Vec<TopicPartitions> = Vec::new();
    for ((topic, partition), epoch) in partitions {
        let topic_id = Uuid::from(*topic);
        if topics.last().is_none_or(|last| last.topic_id != topic_id) {
            topics.push(TopicPartitions {
                topic_id,
                partitions: Vec::new(),
                assignment_epochs: Some(Vec::new()),
            });
        }
        if let Some(last) = topics.last_mut() {
            last.partitions.push(partition.0);
            last.assignment_epochs.get_or_insert_default().push(*epoch);
        }
    }
    topics
}

fn resolved(value: &ResolvedRegexValue) -> ConsumerGroupRegularExpressionValue {
    ConsumerGroupRegularExpressionValue {
        topics: value.topics.clone(),
        version: value.version,
        timestamp: value.time,
    }
}
