//! The record types of Kafka's `__consumer_offsets` that the group coordinator uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};

use super::{
    ConsumerGroupValue, GroupId, MemberId, PartitionsByTopic, ShareRecord, StreamsRecord, TargetEpochValue,
};

/// A record: the key's fields and the value, or `None` for a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupRecord {
    /// Types 0 and 1: the committed offset of a partition.
    Offset {
        group: GroupId,
        topic: TopicName,
        partition: PartitionId,
        /// The committed offset with its metadata.
        value: Option<CommittedOffset>,
    },
    /// Type 2: a classic group with all its members.
    ClassicGroup {
        group: GroupId,
        /// The members and their assignments.
        value: Option<Arc<ClassicGroupValue>>,
    },
    /// Type 3: the epoch of a consumer group.
    ConsumerGroup {
        group: GroupId,
        /// The group epoch and the hash of the subscribed topics.
        value: Option<ConsumerGroupValue>,
    },
    /// Type 4: only old versions write values. Kafka still writes tombstones.
    ConsumerGroupTopics {
        /// The group whose record is deleted.
        group: GroupId,
    },
    /// Type 5: the subscription and settings of a member of a consumer group.
    ConsumerMember {
        group: GroupId,
        member: MemberId,
        /// The member's subscription and settings.
        value: Option<ConsumerMemberValue>,
    },
    /// Type 6: the group epoch for which the target assignment was computed.
    TargetEpoch {
        group: GroupId,
        /// The target assignment epoch.
        value: Option<TargetEpochValue>,
    },
    /// Type 7: the target assignment of a member.
    TargetAssignment {
        group: GroupId,
        member: MemberId,
        /// The partitions that the member should own.
        value: Option<PartitionsByTopic>,
    },
    /// Type 8: the current assignment of a member.
    CurrentAssignment {
        group: GroupId,
        member: MemberId,
        /// The member epoch, and the partitions that the member owns or has to revoke.
        value: Option<CurrentAssignmentValue>,
    },
    /// Types 10 to 15: a record of a share group.
    Share { group: GroupId, record: ShareRecord },
    /// Types 17 and 19 to 23: a record of a Streams group.
    Streams { group: GroupId, record: StreamsRecord },
    /// Type 16: the topics that match a regular expression.
    ResolvedRegex {
        group: GroupId,
        regex: Arc<str>,
        /// The matching topics.
        value: Option<ResolvedRegexValue>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedOffset {
    /// The next offset that the group reads.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, if the consumer sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The consumer's metadata string.
    pub metadata: Arc<str>,
    /// When the offset was committed (since 1970).
    pub commit_time: Timestamp,
    /// When the offset expires, if the commit had its own retention time.
    pub expire_time: Option<Timestamp>,
    /// The topic's id, or [`TopicId::ZERO`] if unknown.
    pub topic_id: TopicId,
}

/// The value of a classic group's record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClassicGroupValue {
    /// The protocol type, which is `consumer` for consumers.
    pub protocol_type: String,
    pub generation: i32,
    /// The name of the chosen assignment protocol.
    pub protocol: Option<String>,
    /// The member that assigns the partitions.
    pub leader: Option<MemberId>,
    /// When the group entered its current state (since 1970); -1 if unknown.
    pub state_time: i64,
    pub members: Vec<ClassicMemberValue>,
}

/// A member in a classic group's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicMemberValue {
    pub member: MemberId,
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    /// `client.id`.
    pub client_id: Arc<str>,
    /// The client's address, as `/10.0.0.1`.
    pub client_host: Arc<str>,
    /// How long the member may take to rejoin in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// The member's subscription for the chosen protocol, as the client encoded it.
    pub subscription: bytes::Bytes,
    /// The member's assignment, as the group leader encoded it.
    pub assignment: bytes::Bytes,
}

/// The value of a consumer group member's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerMemberValue {
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    /// `client.rack`.
    pub rack: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as `/10.0.0.1`.
    pub client_host: String,
    /// The names of subscribed topics, sorted.
    pub topics: Vec<String>,
    /// The regular expression for subscribed topics.
    pub regex: Option<Arc<str>>,
    /// How long the member may take to revoke partitions.
    pub rebalance_timeout_ms: i32,
    /// The server-side assignor that the member prefers.
    pub assignor: Option<String>,
    /// Set for a member that uses the classic protocol.
    pub classic: Option<ClassicProtocol>,
}

/// The data of a consumer group member that uses the classic protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicProtocol {
    /// The member is removed after this time without a heartbeat.
    pub session_timeout_ms: i32,
    /// The supported assignment protocols, each with the member's subscription.
    pub protocols: Vec<(String, bytes::Bytes)>,
}

/// The value of a current assignment record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentAssignmentValue {
    pub epoch: i32,
    pub previous_epoch: i32,
    /// 0: stable; 1: has partitions to revoke; 2: waits for partitions that other members still own.
    pub state: i8,
    /// The partitions that the member owns, each with the member epoch in which it got them.
    pub assigned: BTreeMap<(TopicId, PartitionId), i32>,
    /// The partitions that the member has to revoke, with the same epochs.
    pub revoking: BTreeMap<(TopicId, PartitionId), i32>,
}

/// The topics that match a regular expression.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedRegexValue {
    /// The matching topics, sorted.
    pub topics: Vec<String>,
    /// The version of the metadata that was searched.
    pub version: i64,
    /// When the expression was resolved (since 1970).
    pub time: i64,
}
