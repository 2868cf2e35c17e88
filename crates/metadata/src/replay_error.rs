//! The ways in which a record can contradict the image that it is applied to.

use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, PartitionId, ProducerId, QuorumId, TopicId, TopicName,
};

use crate::PartitionError;

/// The epochs of a partition, for [`ReplayError::PartitionEpochs`].
pub(crate) type EpochPair = (LeaderEpoch, PartitionEpoch);

/// A record that contradicts those before it.
///
/// This only results from a bug or a damaged log. The caller must stop, since its image would be wrong.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReplayError {
    /// The broker is not registered.
    #[error("broker {broker} is not registered")]
    UnknownBroker { broker: BrokerId },
    /// The record has a broker epoch that is not the current one, or a new one that is not higher.
    #[error("broker {broker}: epoch {found} does not fit epoch {known}")]
    BrokerEpoch {
        broker: BrokerId,
        /// The epoch in the record.
        found: BrokerEpoch,
        /// The epoch of the registration.
        known: BrokerEpoch,
    },
    /// Another topic has this id, or it is the reserved zero id.
    #[error("topic id {topic} is taken")]
    TopicIdTaken { topic: TopicId },
    /// Another topic has this name, or one that differs only in `.` and `_`.
    #[error("topic name {name} is taken by {topic}")]
    TopicNameTaken {
        name: TopicName,
        /// The other topic.
        topic: TopicId,
    },
    /// There is no such topic.
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: TopicId },
    /// Settings of a topic that does not exist.
    #[error("topic {name} does not exist")]
    UnknownTopicName { name: TopicName },
    /// There is no such partition.
    #[error("partition {partition} of topic {topic} does not exist")]
    UnknownPartition { topic: TopicId, partition: PartitionId },
    /// A new partition does not have the next number.
    #[error("partition {partition} of topic {topic} is out of order: expected partition {next}")]
    PartitionGap {
        topic: TopicId,
        partition: PartitionId,
        /// The number that it should have.
        next: usize,
    },
    /// `epochs-only-grow`: the epochs of a change do not follow those before it.
    #[error("partition {partition} of topic {topic}: epochs {found:?} do not follow {known:?}")]
    PartitionEpochs {
        topic: TopicId,
        partition: PartitionId,
        /// Leader epoch and partition epoch in the record.
        found: EpochPair,
        /// The current epochs.
        known: EpochPair,
    },
    /// The partition would be in an invalid state.
    #[error("partition {partition} of topic {topic} would be invalid")]
    BadPartition {
        topic: TopicId,
        partition: PartitionId,
        /// The violated rule.
        source: PartitionError,
    },
    /// A replica is marked as offline on a broker that does not have it.
    #[error("broker {broker} has no replica of partition {partition} of topic {topic}")]
    NoReplica { broker: BrokerId, topic: TopicId, partition: PartitionId },
    /// A pointer is invalid, or does not follow the one before it.
    #[error("partition {partition} of topic {topic} cannot have the tier pointer {sequence}")]
    BadPointer { topic: TopicId, partition: PartitionId, sequence: u64 },
    /// Producer ids would be allocated twice.
    #[error("producer ids up to {found} overlap those already allocated, up to {known}")]
    ProducerIds {
        /// The end in the record.
        found: ProducerId,
        /// The end before it.
        known: ProducerId,
    },
    /// The quorum has an id already.
    #[error("the quorum is {known} and cannot become {found}")]
    QuorumId {
        /// The id in the record.
        found: QuorumId,
        /// The id before it.
        known: QuorumId,
    },
}
