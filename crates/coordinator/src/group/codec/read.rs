//! Converts decoded records to [`GroupRecord`]s.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::DecodeError;
use klamm_protocol::records::consumer_group_current_member_assignment_value::TopicPartitions;
use klamm_protocol::records::consumer_group_member_metadata_value::ClassicMemberMetadata;
use klamm_protocol::records::group_metadata_value::MemberMetadata;
use klamm_protocol::records::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupTargetAssignmentMemberValue, GroupCoordinatorRecord as Written, GroupMetadataValue,
    OffsetCommitKey, OffsetCommitValue,
};
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, TopicNameError};

use super::super::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, CommittedOffset, ConsumerGroupValue,
    ConsumerMemberValue, CurrentAssignmentValue, GroupRecord, PartitionsByTopic, ResolvedRegexValue,
    TargetEpochValue, share, streams,
};

#[derive(Debug, thiserror::Error)]
pub(super) enum Problem {
    #[error(transparent)]
    Bytes(#[from] DecodeError),
    #[error("a topic cannot have the name in its key: {0}")]
    Topic(#[from] TopicNameError),
}

/// Returns `None` for a record type that the coordinator does not use.
pub(super) fn record(written: Written) -> Result<Option<GroupRecord>, Problem> {
    let record = match written {
        Written::LegacyOffsetCommit(key, value) => {
            let key = OffsetCommitKey { group: key.group, topic: key.topic, partition: key.partition };
            let value = value.map(|value| OffsetCommitValue {
                offset: value.offset,
                metadata: value.metadata,
                commit_timestamp: value.commit_timestamp,
                ..OffsetCommitValue::default()
            });
            offset_record(key, value)?
        }
        Written::OffsetCommit(key, value) => offset_record(key, value)?,
        Written::GroupMetadata(key, value) => GroupRecord::ClassicGroup {
            group: key.group.into(),
            value: value.map(classic_group).map(Arc::new),
        },
        Written::ConsumerGroupMetadata(key, value) => {
            let value = value
                .map(|value| ConsumerGroupValue { epoch: value.epoch, metadata_hash: value.metadata_hash });
            GroupRecord::ConsumerGroup { group: key.group_id.into(), value }
        }
        Written::ConsumerGroupPartitionMetadata(key, _) => {
            GroupRecord::ConsumerGroupTopics { group: key.group_id.into() }
        }
        Written::ConsumerGroupMemberMetadata(key, value) => GroupRecord::ConsumerMember {
            group: key.group_id.into(),
            member: key.member_id.into(),
            value: value.map(consumer_member),
        },
        Written::ConsumerGroupTargetAssignmentMetadata(key, value) => {
            let value = value.map(|value| TargetEpochValue {
                epoch: value.assignment_epoch,
                time: value.assignment_timestamp,
            });
            GroupRecord::TargetEpoch { group: key.group_id.into(), value }
        }
        Written::ConsumerGroupTargetAssignmentMember(key, value) => GroupRecord::TargetAssignment {
            group: key.group_id.into(),
            member: key.member_id.into(),
            value: value.map(target),
        },
        Written::ConsumerGroupCurrentMemberAssignment(key, value) => GroupRecord::CurrentAssignment {
            group: key.group_id.into(),
            member: key.member_id.into(),
            value: value.map(current),
        },
        Written::ConsumerGroupRegularExpression(key, value) => GroupRecord::ResolvedRegex {
            group: key.group_id.into(),
            regex: key.regular_expression.into(),
            value: value.map(|value| ResolvedRegexValue {
                topics: value.topics,
                version: value.version,
                time: value.timestamp,
            }),
        },
        other @ (Written::StreamsGroupMetadata(..)
        | Written::StreamsGroupMemberMetadata(..)
        | Written::StreamsGroupTargetAssignmentMetadata(..)
        | Written::StreamsGroupTargetAssignmentMember(..)
        | Written::StreamsGroupCurrentMemberAssignment(..)
        | Written::StreamsGroupTopology(..)) => return Ok(streams::codec::read(other)),
        other => return Ok(share::codec::read(other)),
    };
    Ok(Some(record))
}

fn offset_record(key: OffsetCommitKey, value: Option<OffsetCommitValue>) -> Result<GroupRecord, Problem> {
    let value = value.map(|value| CommittedOffset {
        offset: Offset(value.offset),
        leader_epoch: (value.leader_epoch >= 0).then_some(LeaderEpoch(value.leader_epoch)),
        // Avoid an allocation for each empty string.
        metadata: if value.metadata.is_empty() { Arc::default() } else { value.metadata.into() },
        commit_time: Timestamp(value.commit_timestamp),
        // -1 means "not set", not a time in the past.
        expire_time: (value.expire_timestamp >= 0).then_some(Timestamp(value.expire_timestamp)),
        topic_id: value.topic_id.into(),
    });
    Ok(GroupRecord::Offset {
        group: key.group.into(),
        topic: TopicName::new(&key.topic)?,
        partition: PartitionId(key.partition),
        value,
    })
}

fn classic_group(value: GroupMetadataValue) -> ClassicGroupValue {
    ClassicGroupValue {
        protocol_type: value.protocol_type,
        generation: value.generation,
        protocol: value.protocol,
        leader: value.leader.map(Arc::from),
        state_time: value.current_state_timestamp,
        members: value.members.into_iter().map(classic_member).collect(),
    }
}

fn classic_member(value: MemberMetadata) -> ClassicMemberValue {
    // Version 0 has no rebalance timeout. There, the session timeout applies to rejoining, too.
    let has_rebalance_timeout = value.rebalance_timeout >= 0;
    ClassicMemberValue {
        member: value.member_id.into(),
        instance: value.group_instance_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        rebalance_timeout_ms: if has_rebalance_timeout {
            value.rebalance_timeout
        } else {
            value.session_timeout
        },
        session_timeout_ms: value.session_timeout,
        subscription: value.subscription,
        assignment: value.assignment,
    }
}

fn consumer_member(value: ConsumerGroupMemberMetadataValue) -> ConsumerMemberValue {
    let classic = |classic: ClassicMemberMetadata| ClassicProtocol {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic
            .supported_protocols
            .into_iter()
            .map(|protocol| (protocol.name, protocol.metadata))
            .collect(),
    };
    ConsumerMemberValue {
        instance: value.instance_id.map(Arc::from),
        rack: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        topics: value.subscribed_topic_names,
        regex: value.subscribed_topic_regex.filter(|regex| !regex.is_empty()).map(Arc::from),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor,
        classic: value.classic_member_metadata.map(classic),
    }
}

fn target(value: ConsumerGroupTargetAssignmentMemberValue) -> PartitionsByTopic {
    let topics = value.topic_partitions.into_iter().map(|topic| {
        let mut partitions: Vec<PartitionId> = topic.partitions.into_iter().map(PartitionId).collect();
        partitions.sort_unstable();
        (TopicId::from(topic.topic_id), partitions)
    });
    topics.collect()
}

fn current(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignmentValue {
    let epoch = value.member_epoch;
    CurrentAssignmentValue {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: value.state,
        assigned: partition_epochs(value.assigned_partitions, epoch),
        revoking: partition_epochs(value.partitions_pending_revocation, epoch),
    }
}

/// Older records have no epochs for partitions. They get the member epoch.
fn partition_epochs(
    topics: Vec<TopicPartitions>,
    member_epoch: i32,
) -> BTreeMap<(TopicId, PartitionId), i32> {
    let mut partitions = BTreeMap::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.unwrap_or_default();
        let epochs = epochs.into_iter().chain(std::iter::repeat(member_epoch));
        let of_topic = topic.partitions.into_iter().zip(epochs);
        partitions.extend(
            of_topic.map(|(partition, epoch)| ((topic.topic_id.into(), PartitionId(partition)), epoch)),
        );
    }
    partitions
}
