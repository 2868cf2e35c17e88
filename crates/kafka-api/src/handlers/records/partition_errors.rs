//! Maps the errors of partitions to Kafka's error codes. No match here has a catch-all arm, so that each new error
//! needs a decision.

use klamm_broker::partition::{
    AppendError, AppendFailure, DeletionError, DeletionFailure, MirrorError, NotServing, ReadFailure,
};
use klamm_log::{ProducerError, ReadError};
use klamm_protocol::ErrorCode;
use klamm_record::RecompressError;

/// The error code for an append that was not acknowledged.
pub(crate) fn append_code(failure: &AppendFailure) -> ErrorCode {
    match failure {
        AppendFailure::Replica(error) => replica_append_code(error),
        AppendFailure::Log(error) => log_append_code(error),
        // With this code, clients resend the batch after all earlier ones, without any other effect.
        AppendFailure::Early(_) => ErrorCode::NotEnoughReplicas,
        AppendFailure::Refused(refusal) => refusal.error_code(),
        AppendFailure::Mirror(error) => match error {
            MirrorError::OtherSource => ErrorCode::InconsistentClusterId,
            MirrorError::NotMirroring(_) => ErrorCode::PolicyViolation,
            MirrorError::NotAtEnd { .. } => ErrorCode::OffsetOutOfRange,
            MirrorError::SourceStartPassed { .. } => ErrorCode::PositionOutOfRange,
            MirrorError::FollowersUnmatched => ErrorCode::NotEnoughReplicas,
        },
    }
}

fn replica_append_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::NotLeader { .. } | AppendError::LeaseExpired | AppendError::LeadershipLost { .. } => {
            ErrorCode::NotLeaderOrFollower
        }
        AppendError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        AppendError::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        AppendError::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
        AppendError::NotEnoughReplicasAfterAppend { .. } => ErrorCode::NotEnoughReplicasAfterAppend,
        AppendError::LogFailed { .. } => ErrorCode::KafkaStorageError,
        AppendError::TimedOut => ErrorCode::RequestTimedOut,
    }
}

fn log_append_code(error: &klamm_log::AppendError) -> ErrorCode {
    use klamm_log::AppendError as Error;
    match error {
        Error::Invalid(error) => error.error_code(),
        Error::Batch(_) | Error::Recompress(RecompressError::Read(_)) => ErrorCode::CorruptMessage,
        Error::Empty | Error::NotAtEnd { .. } => ErrorCode::InvalidRecord,
        // After recompression, the batch would exceed the largest possible batch size.
        Error::TooLarge { .. } | Error::Recompress(RecompressError::Write(_)) => ErrorCode::MessageTooLarge,
        Error::Producer(error) => producer_code(error),
        // The log already contains a later leader epoch than that of the append.
        Error::EpochWentBack { .. } => ErrorCode::NotLeaderOrFollower,
        Error::Deleted(_) => ErrorCode::UnknownTopicOrPartition,
        Error::Full(_) | Error::Storage(_) | Error::Offline(_) => ErrorCode::KafkaStorageError,
        Error::OffsetsExhausted => ErrorCode::UnknownServerError,
    }
}

fn producer_code(error: &ProducerError) -> ErrorCode {
    match error {
        ProducerError::Fenced { .. } => ErrorCode::InvalidProducerEpoch,
        ProducerError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        // After this error clients abort and take a new epoch (KIP-360); after OUT_OF_ORDER_SEQUENCE_NUMBER librdkafka ends.
        ProducerError::SequenceReused { .. } => ErrorCode::UnknownProducerId,
        ProducerError::HiddenByDamage { .. } => ErrorCode::KafkaStorageError,
        ProducerError::MarkerAwaited { .. } => ErrorCode::NotEnoughReplicas,
        ProducerError::TransactionOpen { .. } | ProducerError::TransactionNotOpen { .. } => {
            ErrorCode::InvalidTxnState
        }
        ProducerError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
    }
}

/// The error code for a request that this replica does not serve.
pub(crate) fn not_serving_code(error: &NotServing) -> ErrorCode {
    match error {
        NotServing::NotLeader { .. } | NotServing::LeaseExpired => ErrorCode::NotLeaderOrFollower,
        NotServing::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        NotServing::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        NotServing::LogFailed => ErrorCode::KafkaStorageError,
    }
}

pub(crate) fn read_code(failure: &ReadFailure) -> ErrorCode {
    match failure {
        ReadFailure::NotServing(error) => not_serving_code(error),
        ReadFailure::Log(error) => log_read_code(error),
        // Never OFFSET_OUT_OF_RANGE, on which a consumer would skip the records.
        ReadFailure::Loading | ReadFailure::Store(_) => ErrorCode::KafkaStorageError,
        ReadFailure::OffsetNotAvailable { .. } => ErrorCode::OffsetNotAvailable,
    }
}

fn log_read_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        // Not CORRUPT_MESSAGE, on which Java consumers throw: clients retry this one until the log is repaired.
        ReadError::Corrupt { .. }
        | ReadError::Damaged { .. }
        | ReadError::Remote { .. }
        | ReadError::Storage(_)
        | ReadError::Offline(_) => ErrorCode::KafkaStorageError,
    }
}

pub(crate) fn deletion_code(failure: &DeletionFailure) -> ErrorCode {
    match failure {
        DeletionFailure::Replica(error) => match error {
            DeletionError::NotLeader => ErrorCode::NotLeaderOrFollower,
            DeletionError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            DeletionError::TimedOut => ErrorCode::RequestTimedOut,
            DeletionError::LogFailed => ErrorCode::KafkaStorageError,
        },
        DeletionFailure::NotDeletable | DeletionFailure::Refused(_) => ErrorCode::PolicyViolation,
    }
}
