//! Errors of a coordinator.

use klamm_broker::partition::AppendFailure;
use klamm_log::AppendError as LogAppendError;
use klamm_replica::AppendError;

/// Why a coordinator did not carry out a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CoordinatorError {
    /// Another broker coordinates this key, or none does. Kafka: NOT_COORDINATOR.
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    /// The coordinator still reads its log. Kafka: COORDINATOR_LOAD_IN_PROGRESS.
    #[error("the coordinator is loading")]
    Loading,
    /// The coordinator cannot store anything now, because too few replicas are in sync, or because it is
    /// overloaded or stopping. Nothing changed. Kafka: COORDINATOR_NOT_AVAILABLE.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// The request's records were not committed in time, but may still be. Kafka: COORDINATOR_NOT_AVAILABLE.
    #[error("the coordinator's records were not committed in time")]
    TimedOut,
    /// The records cannot be stored: they are larger than `max.message.bytes`. Kafka: UNKNOWN_SERVER_ERROR.
    #[error(
        "the coordinator cannot store the records; their limits are max.message.bytes of its internal topic, and 64 MiB before compression"
    )]
    Unstorable,
    /// The producer of a transaction was fenced. Kafka: INVALID_PRODUCER_EPOCH.
    #[error("the producer was fenced")]
    ProducerFenced,
    /// The transaction coordinator that ends a transaction was replaced. Kafka:
    /// TRANSACTION_COORDINATOR_FENCED.
    #[error("the transaction coordinator was replaced")]
    TransactionCoordinatorFenced,
}

impl From<&AppendFailure> for CoordinatorError {
    fn from(failure: &AppendFailure) -> Self {
        match failure {
            AppendFailure::Replica(error) => match error {
                AppendError::NotLeader { .. }
                | AppendError::FencedLeaderEpoch { .. }
                | AppendError::UnknownLeaderEpoch { .. }
                | AppendError::LeaseExpired
                | AppendError::LogFailed { .. }
                | AppendError::LeadershipLost { .. } => Self::NotCoordinator,
                AppendError::NotEnoughReplicas { .. } => Self::NotAvailable,
                AppendError::NotEnoughReplicasAfterAppend { .. } | AppendError::TimedOut => Self::TimedOut,
            },
            AppendFailure::Log(error) => match error {
                LogAppendError::TooLarge { .. } => Self::Unstorable,
                LogAppendError::Producer(klamm_log::ProducerError::CoordinatorFenced { .. }) => {
                    Self::TransactionCoordinatorFenced
                }
                LogAppendError::Producer(_) => Self::ProducerFenced,
                LogAppendError::Full(_) => Self::NotAvailable,
                LogAppendError::EpochWentBack { .. }
                | LogAppendError::Deleted(_)
                | LogAppendError::Storage(_)
                | LogAppendError::Offline(_) => Self::NotCoordinator,
                LogAppendError::Invalid(_)
                | LogAppendError::Batch(_)
                | LogAppendError::Recompress(_)
                | LogAppendError::Empty
                | LogAppendError::NotAtEnd { .. }
                | LogAppendError::OffsetsExhausted => Self::Unstorable,
            },
            AppendFailure::Refused(_) | AppendFailure::Mirror(_) => Self::NotAvailable,
            AppendFailure::Early(_) => Self::ProducerFenced,
        }
    }
}
