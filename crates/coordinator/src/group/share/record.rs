//! The records of a share group in `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{PartitionId, TopicId};

use crate::collect::CollectSmall as _;
use crate::group::{ConsumerGroupValue, MemberId, PartitionsByTopic, TargetEpochValue};

/// A record without its group id. Each variant has the rest of the key, and the value or `None` for a
/// tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRecord {
    /// Type 10: the subscription of a member.
    Member(MemberId, Option<ShareMemberValue>),
    /// Type 11: the group epoch and the hash of the subscribed topics.
    Epoch(Option<ConsumerGroupValue>),
    /// Type 12: the group epoch for which the target assignment was computed.
    TargetEpoch(Option<TargetEpochValue>),
    /// Type 13: the target assignment of a member.
    Target(MemberId, Option<PartitionsByTopic>),
    /// Type 14: the epoch and the current assignment of a member.
    Assignment(MemberId, Option<ShareAssignmentValue>),
    /// Type 15: the partitions that have state in the share coordinator.
    Topics(Option<ShareTopicsValue>),
}

impl ShareRecord {
    pub(in crate::group) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Member(_, None)
                | Self::Epoch(None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Assignment(_, None)
                | Self::Topics(None)
        )
    }
}

/// The value of a share group member's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareMemberValue {
    /// `client.rack`.
    pub rack: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as `/10.0.0.1`.
    pub client_host: String,
    /// The names of the subscribed topics.
    pub topics: BTreeSet<String>,
}

/// The value of a share group member's current assignment record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareAssignmentValue {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub partitions: PartitionsByTopic,
}

/// The partitions of a group that have state in the share coordinator, or may have it because a change is
/// unfinished.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareTopicsValue {
    /// Partitions whose initialization has begun.
    pub initializing: BTreeMap<TopicId, NamedPartitions>,
    /// Partitions that may be assigned.
    pub initialized: BTreeMap<TopicId, NamedPartitions>,
    /// Topics whose state is being deleted, with their names. The deletion must finish before the topic is
    /// initialized again.
    pub deleting: BTreeMap<TopicId, String>,
}

impl ShareTopicsValue {
    /// Whether a partition of `topic` may have state.
    pub(super) fn contains(&self, topic: TopicId) -> bool {
        self.initializing.contains_key(&topic)
            || self.initialized.contains_key(&topic)
            || self.deleting.contains_key(&topic)
    }

    pub(super) fn initialized_partitions(&self) -> PartitionsByTopic {
        let topics = self.initialized.iter();
        topics.map(|(id, topic)| (*id, topic.partitions.iter().copied().collect())).collect_small()
    }

    pub(super) fn is_initialized(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.initialized.get(&topic).is_some_and(|known| known.partitions.contains(&partition))
    }
}

/// Some partitions of a topic, with the topic's name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NamedPartitions {
    pub name: String,
    pub partitions: BTreeSet<PartitionId>,
}
