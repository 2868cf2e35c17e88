//! The errors of one partition in ShareFetch and ShareAcknowledge.

use klamm_broker::PartitionUnavailable;
use klamm_broker::partition::{NotServing, ReadFailure};
use klamm_coordinator::share::partition::AcknowledgeError;
use klamm_types::ErrorCode;

/// Why records of a partition were not fetched, or their acknowledgement was not confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ShareError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("the log of the partition cannot be read")]
    Storage,
    /// The member never gets this error, because its fetch waits for the records.
    #[error("the records are being fetched from the object store")]
    Loading,
    /// The member gets this error only when the wait of its fetch ends, since the next attempt may succeed.
    #[error("the records cannot be fetched from the object store")]
    Store,
    #[error(
        "the group has no state for the partition; a member must join the group and be assigned it first"
    )]
    NotInitialized,
    #[error("the state of the group for the partition has been reset or deleted")]
    Reset,
    /// Only acknowledgements get this error, because Java's consumer throws an exception from `poll` if a
    /// fetch gets its code.
    #[error("the share coordinator has not confirmed the acknowledgement yet; it may still take effect")]
    Unconfirmed,
    #[error(transparent)]
    Refused(#[from] AcknowledgeError),
    #[error("the member has acquired no records of the partition from this leader")]
    NothingAcquired,
    #[error("the group's share.renew.acknowledge.enable is false")]
    RenewalDisabled,
    #[error("the share partition has failed; the broker's log has the reason")]
    Failed,
}

impl ShareError {
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NotLeader | Self::Reset => ErrorCode::NotLeaderOrFollower,
            Self::Storage | Self::Loading | Self::Store => ErrorCode::KafkaStorageError,
            Self::NotInitialized | Self::Failed => ErrorCode::UnknownServerError,
            Self::Unconfirmed => ErrorCode::CoordinatorNotAvailable,
            Self::Refused(error) => error.code(),
            Self::NothingAcquired | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
        }
    }
}

impl From<NotServing> for ShareError {
    fn from(error: NotServing) -> Self {
        match error {
            NotServing::NotLeader { .. }
            | NotServing::FencedLeaderEpoch { .. }
            | NotServing::UnknownLeaderEpoch { .. }
            | NotServing::LeaseExpired => Self::NotLeader,
            NotServing::LogFailed => Self::Storage,
        }
    }
}

impl From<PartitionUnavailable> for ShareError {
    fn from(error: PartitionUnavailable) -> Self {
        match error {
            // The caller has found the partition in the metadata, which may be ahead of the replicas for a
            // moment.
            PartitionUnavailable::UnknownTopicId
            | PartitionUnavailable::UnknownTopicOrPartition
            | PartitionUnavailable::NotReplica => Self::NotLeader,
            PartitionUnavailable::Offline => Self::Storage,
        }
    }
}

impl From<ReadFailure> for ShareError {
    fn from(failure: ReadFailure) -> Self {
        match failure {
            ReadFailure::NotServing(error) => error.into(),
            ReadFailure::OffsetNotAvailable { .. } => Self::NotLeader,
            ReadFailure::Log(_) => Self::Storage,
            ReadFailure::Loading => Self::Loading,
            ReadFailure::Store(_) => Self::Store,
        }
    }
}
