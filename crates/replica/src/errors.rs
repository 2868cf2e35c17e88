//! Errors of a replica. The Kafka API layer maps them to Kafka's error codes.

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

/// Why an append was not acknowledged.
///
/// After a *definite* error nothing was or will be appended. After an *indefinite* one the records may still
/// become visible. [`is_definite`](Self::is_definite) distinguishes them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum AppendError {
    /// This replica is not the leader. Kafka: NOT_LEADER_OR_FOLLOWER. Definite.
    #[error("this replica does not lead; the leader of epoch {leader_epoch} is {leader:?}")]
    NotLeader {
        /// The leader, as far as this replica knows.
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
    },
    /// The request names an older leader epoch. Kafka: FENCED_LEADER_EPOCH. Definite.
    #[error("leader epoch {requested} is stale, the current one is {current}")]
    FencedLeaderEpoch {
        requested: LeaderEpoch,
        /// The epoch of this replica.
        current: LeaderEpoch,
    },
    /// The request names a newer leader epoch. Kafka: UNKNOWN_LEADER_EPOCH. Definite.
    #[error("leader epoch {requested} is not known here yet, the current one is {current}")]
    UnknownLeaderEpoch {
        requested: LeaderEpoch,
        /// The epoch of this replica.
        current: LeaderEpoch,
    },
    /// The broker's session with the controller has expired, so another broker may be leader already. Kafka:
    /// NOT_LEADER_OR_FOLLOWER. Definite.
    #[error("the broker's session with the controller has expired")]
    LeaseExpired,
    /// acks=all, and too few replicas are in sync. Kafka: NOT_ENOUGH_REPLICAS. Definite.
    #[error("{in_sync} replicas are in sync, {required} are required")]
    NotEnoughReplicas {
        /// Size of the committed in-sync set.
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        required: usize,
    },
    /// The replica's log is out of service. Kafka: KAFKA_STORAGE_ERROR. Definite only if it failed before the
    /// append.
    #[error("the log is out of service")]
    LogFailed {
        /// Whether the records may have been written before the log failed.
        appended: bool,
    },
    /// The append was written, but then too few replicas remained in sync. Kafka:
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND. Indefinite.
    #[error("{in_sync} replicas were left in sync after the append, {required} are required")]
    NotEnoughReplicasAfterAppend {
        /// Size of the in-sync set.
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        required: usize,
    },
    /// The append was written, but then another replica became leader. Kafka: NOT_LEADER_OR_FOLLOWER.
    /// Indefinite.
    #[error("leadership was lost after the append")]
    LeadershipLost {
        /// The new leader, as far as this replica knows.
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
    },
    /// The append was written, but not committed in time. Kafka: REQUEST_TIMED_OUT. Indefinite.
    #[error("not committed in time")]
    TimedOut,
}

impl AppendError {
    /// The error for an append that was not written when its leader resigned with this one.
    pub(crate) fn before_append(self) -> Self {
        match self {
            Self::LeadershipLost { leader, leader_epoch } => Self::NotLeader { leader, leader_epoch },
            Self::LogFailed { .. } => Self::LogFailed { appended: false },
            other => other,
        }
    }

    /// Whether it is certain that nothing was appended.
    pub fn is_definite(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::FencedLeaderEpoch { .. }
            | Self::UnknownLeaderEpoch { .. }
            | Self::LeaseExpired
            | Self::NotEnoughReplicas { .. } => true,
            Self::LogFailed { appended } => !appended,
            Self::NotEnoughReplicasAfterAppend { .. } | Self::LeadershipLost { .. } | Self::TimedOut => false,
        }
    }
}

/// Why a leader returns no records to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum FetchError {
    /// The follower's leader epoch is outdated. Kafka: FENCED_LEADER_EPOCH.
    #[error("the leader epoch is stale, the current one is {current}")]
    FencedLeaderEpoch {
        /// The leader epoch of this replica.
        current: LeaderEpoch,
    },
    /// The request has a newer leader epoch than this replica. Kafka: UNKNOWN_LEADER_EPOCH.
    #[error("the leader epoch is not known here yet, the current one is {current}")]
    UnknownLeaderEpoch {
        /// The leader epoch of this replica.
        current: LeaderEpoch,
    },
    /// This replica is not the leader. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("this replica is not the leader")]
    NotLeader,
    /// The sender is not a replica of the partition. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("the sender is not a replica of this partition")]
    NotReplica,
    /// The sender has registered again with a newer broker epoch. Kafka: STALE_BROKER_EPOCH.
    #[error("broker epoch is stale, {current} is registered")]
    StaleBrokerEpoch {
        /// The registered broker epoch.
        current: BrokerEpoch,
    },
    /// The offset is outside the leader's log. Kafka: OFFSET_OUT_OF_RANGE. Includes the leader's bounds,
    /// which saves the follower a second request.
    #[error("the offset is outside {log_start_offset}..={log_end_offset}")]
    OffsetOutOfRange {
        /// The leader's first offset.
        log_start_offset: Offset,
        /// The leader's log end.
        log_end_offset: Offset,
    },
    /// The follower's log diverges from the leader's before the offset (KIP-595).
    #[error("the logs diverge: on the leader, epoch {epoch} ends at {end_offset}")]
    Diverging {
        /// The largest epoch of the leader that is not past the follower's last one.
        epoch: LeaderEpoch,
        /// Where that epoch ends on the leader.
        end_offset: Offset,
        /// The leader's high watermark, to show the lag; the follower must not apply it (KAFKA-14704).
        high_watermark: Offset,
    },
    /// This replica cannot read the records: its log is out of service, or only the requested range is
    /// damaged or unavailable. Kafka: KAFKA_STORAGE_ERROR.
    #[error("the log is out of service")]
    LogFailed,
}

/// Why records were not deleted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum DeletionError {
    /// This replica is not, or no longer, the leader. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("this replica does not lead")]
    NotLeader,
    /// The offset is above the high watermark. Kafka: OFFSET_OUT_OF_RANGE.
    #[error("offset {offset} lies past the high watermark {high_watermark}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The highest offset up to which records may be deleted.
        high_watermark: Offset,
    },
    /// A replica that runs or may be elected has not deleted the records in time. Kafka: REQUEST_TIMED_OUT.
    #[error("timed out waiting for all live or electable replicas")]
    TimedOut,
    /// The replica's log is out of service. Kafka: KAFKA_STORAGE_ERROR.
    #[error("the log is out of service")]
    LogFailed,
}

/// Why this replica cannot serve a consumer now.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum ReadDenied {
    /// The replica is neither leader nor follower of a leader. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("this replica is neither leader nor follower of the partition")]
    NotServing,
    /// The broker's session with the controller has expired. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("the broker's session with the controller has expired")]
    LeaseExpired,
    /// The replica's log is out of service. Kafka: KAFKA_STORAGE_ERROR.
    #[error("the log is out of service")]
    LogFailed,
}

/// A condition that must not occur and that an operator has to investigate. The replica stays consistent and
/// continues as far as it can.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum Alarm {
    /// The leader's log requires this replica to truncate committed records, and no unclean election explains
    /// that. The replica keeps its log and follows again in the next leader epoch.
    #[error("truncation to {target} would drop records below the high watermark {high_watermark}")]
    CommittedTruncation {
        /// Where the log would end.
        target: Offset,
        /// What is known to be committed.
        high_watermark: Offset,
    },
    /// A fetch response contradicts itself or this log.
    #[error("invalid response from the leader to a fetch at offset {offset}")]
    MalformedFetchResponse {
        /// The requested offset.
        offset: Offset,
    },
    /// New metadata has a higher partition epoch but a lower leader epoch.
    #[error("metadata goes from leader epoch {known} back to {received}")]
    LeaderEpochWentBack { known: LeaderEpoch, received: LeaderEpoch },
    /// The metadata elects this replica in a leader epoch in which it already wrote before it restarted.
    #[error("leader epoch {epoch} was already used before this broker restarted")]
    EpochReused { epoch: LeaderEpoch },
    /// The controller rejected a proposal as invalid in itself: leader and controller disagree about the
    /// rules.
    #[error("the controller rejected a proposed in-sync set as invalid")]
    InvalidProposal,
}
