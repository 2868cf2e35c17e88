//! The error of looking up a replica on this broker.

/// Why this broker cannot serve a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartitionUnavailable {
    /// This broker knows no topic with this id. Kafka: UNKNOWN_TOPIC_ID.
    #[error("no topic has this id")]
    UnknownTopicId,
    /// This broker knows no such topic or partition. Kafka: UNKNOWN_TOPIC_OR_PARTITION.
    #[error("there is no such topic or partition")]
    UnknownTopicOrPartition,
    /// The partition exists, and this broker has no replica of it. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("this broker has no replica of the partition")]
    NotReplica,
    /// The replica's log is out of service. Kafka: KAFKA_STORAGE_ERROR.
    #[error("the log of this broker's replica is out of service")]
    Offline,
}
