//! What the share coordinator stores for a share partition, and the writes that change it.

use klamm_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

use super::StateBatch;
use crate::group::GroupId;

/// Identifies a share partition: one partition as one share group reads it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
// The key of FindCoordinator, which also selects the partition of `__share_group_state`.
#[display("{group}:{topic_id}:{}", partition.0)]
pub struct ShareKey {
    pub group: GroupId,
    pub topic_id: TopicId,
    pub partition: PartitionId,
}

impl ShareKey {
    /// Reads the text form, `group:topicId:partition`. The group may have colons of its own.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, partition) = text.rsplit_once(':')?;
        let (group, topic_id) = rest.rsplit_once(':').filter(|(group, _)| !group.trim().is_empty())?;
        Some(Self {
            group: group.into(),
            topic_id: topic_id.parse().ok()?,
            partition: PartitionId(partition.parse().ok()?),
        })
    }
}

/// The stored state of a share partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareState {
    /// The group epoch at which the state was initialized or reset.
    pub state_epoch: i32,
    /// The wall time of that initialization or reset. It distinguishes the state from that of a deleted group
    /// with the same name and epoch.
    pub initialized_at: Timestamp,
    /// The start offset is `None` until the first leader has chosen one by `share.auto.offset.reset`.
    pub start_offset: Option<Offset>,
    /// The batches are ascending, do not overlap, and are not below the start offset. Offsets between them
    /// are available.
    pub batches: Vec<StateBatch>,
}

/// A change of the state by the leader of the partition. A write may be repeated, or arrive late.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateWrite {
    /// The state epoch of the [`ShareState`] that the leader has read.
    pub state_epoch: i32,
    /// The initialization time of that state. `None` skips the comparison, because Kafka's request has no
    /// such field.
    pub initialized_at: Option<Timestamp>,
    pub leader_epoch: LeaderEpoch,
    /// The start offset after the change. The stored start offset never falls.
    pub start_offset: Offset,
    /// How many records from the start offset on are acknowledged or archived.
    pub complete_count: i32,
    /// The ranges that have changed.
    pub batches: Vec<StateBatch>,
}

/// The state of a share partition without its batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateSummary {
    pub state_epoch: i32,
    /// The highest leader epoch in which the state was read.
    pub leader_epoch: LeaderEpoch,
    /// The start offset is `None` until the first leader has chosen one.
    pub start_offset: Option<Offset>,
    /// How many records from the start offset on are acknowledged or archived; -1 if that is unknown.
    pub complete_count: i32,
}

/// Why an operation on the state of a share partition has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StateError {
    #[error("a newer leader of the partition has read the state")]
    FencedLeaderEpoch,
    #[error("the state of the share partition has been reset")]
    FencedStateEpoch,
    /// The group has never initialized the state, or has deleted it.
    #[error("the share partition is not initialized")]
    NotInitialized,
    /// The coordinator does not know the partition: it is deleted, or very new.
    #[error("the topic or the partition does not exist")]
    UnknownPartition,
    #[error("the request has an empty group id, a negative number or an invalid range")]
    Invalid,
    /// No coordinator has responded in time. The operation may have taken effect, and can be repeated.
    #[error("the share coordinator is not available")]
    Unavailable,
}

impl StateError {
    /// The code in responses of the share coordinator.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            Self::FencedStateEpoch => ErrorCode::FencedStateEpoch,
            Self::NotInitialized | Self::Invalid => ErrorCode::InvalidRequest,
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::Unavailable => ErrorCode::CoordinatorNotAvailable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_from_its_text() {
        let key = ShareKey { group: "a:b".into(), topic_id: TopicId([0; 16]), partition: PartitionId(3) };
        assert_eq!(key.to_string(), "a:b:AAAAAAAAAAAAAAAAAAAAAA:3");
        assert_eq!(ShareKey::parse(&key.to_string()), Some(key));
        for text in ["", "g", "g:3", ":AAAAAAAAAAAAAAAAAAAAAA:3", "g:x:3", "g:AAAAAAAAAAAAAAAAAAAAAA:x"] {
            assert_eq!(ShareKey::parse(text), None, "{text}");
        }
    }
}
