//! Errors of a partition. The Kafka API layer maps them to Kafka's error codes.

use klamm_log::{ProducerError, ReadError};
use klamm_replica::mirror::MirrorError;
use klamm_replica::{AppendError, DeletionError};
use klamm_tier::RemoteError;
use klamm_types::{BrokerId, LeaderEpoch, MirrorRefusal, Offset};

/// Why an append was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AppendFailure {
    /// The replica rejected the append, or could not commit it. Unless the error [is
    /// definite](AppendError::is_definite), the records may have been written.
    #[error(transparent)]
    Replica(#[from] AppendError),
    /// The log rejected the records without writing any of them.
    #[error(transparent)]
    Log(#[from] klamm_log::AppendError),
    /// An earlier batch is missing but will probably arrive, because this leader is new or has rejected that
    /// batch with a temporary error. The producer should retry in order. Kafka: NOT_ENOUGH_REPLICAS.
    #[error("{0}, which may be on its way")]
    Early(ProducerError),
    /// The topic is a mirror, and does not take the records of this writer.
    #[error(transparent)]
    Refused(#[from] MirrorRefusal),
    /// The request of a mirror's copier does not fit the topic or its log.
    #[error(transparent)]
    Mirror(#[from] MirrorError),
}

impl AppendFailure {
    /// Whether nothing was appended, and never will be.
    pub fn is_definite(&self) -> bool {
        match self {
            Self::Replica(error) => error.is_definite(),
            Self::Log(_) | Self::Early(_) | Self::Refused(_) | Self::Mirror(_) => true,
        }
    }
}

/// Why this replica cannot respond to requests about its partition now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotServing {
    /// Only the leader may respond, and this replica is not the leader. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("this replica does not lead; the leader of epoch {leader_epoch} is {leader:?}")]
    NotLeader {
        /// The leader, as far as this replica knows.
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
    },
    /// The caller's leader epoch is stale. Kafka: FENCED_LEADER_EPOCH.
    #[error("leader epoch {requested} is stale, the current one is {current}")]
    FencedLeaderEpoch {
        /// The epoch in the request.
        requested: LeaderEpoch,
        /// The epoch of this replica.
        current: LeaderEpoch,
    },
    /// The caller's leader epoch is not known here yet. Kafka: UNKNOWN_LEADER_EPOCH.
    #[error("leader epoch {requested} is not known here yet, the current one is {current}")]
    UnknownLeaderEpoch {
        /// The epoch in the request.
        requested: LeaderEpoch,
        /// The epoch of this replica.
        current: LeaderEpoch,
    },
    /// The broker's session with the controller has expired. Kafka: NOT_LEADER_OR_FOLLOWER.
    #[error("the broker's session with the controller has expired")]
    LeaseExpired,
    /// The log is out of service. Kafka: KAFKA_STORAGE_ERROR.
    #[error("the log is out of service")]
    LogFailed,
}

/// Why a read returned no result.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// This replica may not respond.
    #[error(transparent)]
    NotServing(#[from] NotServing),
    /// The local log could not be read, or does not have the offset.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The records are on their way from the object store.
    #[error("the records are being fetched from the object store")]
    Loading,
    /// The last attempt to load the records from the object store has failed.
    #[error(transparent)]
    Store(#[from] RemoteError),
    /// A new leader does not know yet up to where the partition is committed. Kafka: OFFSET_NOT_AVAILABLE.
    #[error(
        "the latest offset is not known yet: committed is {high_watermark}, the epoch began at {epoch_start}"
    )]
    OffsetNotAvailable {
        /// The high watermark that the leader knows.
        high_watermark: Offset,
        /// The offset that must be committed first.
        epoch_start: Offset,
    },
}

/// Why records were not deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeletionFailure {
    /// The replica rejected the deletion, or its followers did not carry it out in time.
    #[error(transparent)]
    Replica(#[from] DeletionError),
    /// The topic does not delete records: its `cleanup.policy` lacks `delete`. Kafka: POLICY_VIOLATION.
    #[error("the topic's cleanup.policy does not allow deletion")]
    NotDeletable,
    /// The topic is a mirror, whose log start follows its source.
    #[error(transparent)]
    Refused(#[from] MirrorRefusal),
}
