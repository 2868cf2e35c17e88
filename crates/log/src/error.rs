//! Errors of a log, one type per family of operations.

use std::io;
use std::path::{Path, PathBuf};

use klamm_record::{BatchError, RecompressError, ValidationError};
use rustix::io::Errno;

use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::producers::sequence::comes_after;
use crate::read::offsets::DamagedRange;

/// A disk operation failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {verb} {path}: {source}")]
pub struct StorageError {
    /// The operation as a verb: "write", "sync".
    pub verb: &'static str,
    /// On which file or directory.
    pub path: PathBuf,
    pub source: io::Error,
}

impl StorageError {
    /// Whether something ran out: room on the disk, open files, memory. Nothing is broken; the operation may
    /// succeed once there is some again.
    pub fn is_full(&self) -> bool {
        let shortages = [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE, Errno::NOMEM];
        let kind = matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        kind || shortages.iter().any(|errno| Some(errno.raw_os_error()) == self.source.raw_os_error())
    }
}

/// Ignores a full disk, for work that frees space and so must not need any.
pub(crate) fn unless_full(result: Result<(), LogError>) -> Result<(), LogError> {
    match result {
        Err(LogError::Storage(error)) if error.is_full() => Ok(()),
        result => result,
    }
}

/// Turns the error of a disk call into a [`StorageError`].
pub(crate) trait Describe<T>: Sized {
    fn describe(self, verb: &'static str, path: &Path) -> Result<T, StorageError> {
        self.describe_with(verb, || path.to_owned())
    }

    /// For frequent calls: building the path of a segment's file takes as long as a small read.
    fn describe_with(self, verb: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError>;
}

impl<T> Describe<T> for io::Result<T> {
    fn describe_with(self, verb: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError> {
        self.map_err(|source| StorageError { verb, path: path(), source })
    }
}

/// The log directory is out of service until the process restarts.
#[derive(Clone, Debug, thiserror::Error)]
#[error("log directory {dir} is out of service: {reason}")]
pub struct DirOffline {
    pub dir: PathBuf,
    /// The failure that took it out of service.
    pub reason: String,
}

/// Why [`Log::append_as_leader`](crate::Log::append_as_leader) or
/// [`append_as_follower`](crate::Log::append_as_follower) rejected records. Nothing was appended, unless the
/// variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// A batch breaks a rule.
    #[error(transparent)]
    Invalid(#[from] ValidationError),
    /// A batch is malformed.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A batch cannot be recompressed for the topic's `compression.type`.
    #[error(transparent)]
    Recompress(#[from] RecompressError),
    /// There is no batch at all (`INVALID_RECORD`).
    #[error("there is no batch in the records")]
    Empty,
    /// A batch is larger than `max.message.bytes` (`MESSAGE_TOO_LARGE`).
    #[error("a batch has {size} bytes, more than max.message.bytes = {max}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The topic's limit in bytes.
        max: usize,
    },
    /// The batch contradicts the producer state.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// A follower was given records that do not continue its log.
    #[error("a batch starts at offset {base_offset}, below the log end {log_end_offset}")]
    NotAtEnd {
        /// The first offset of the batch.
        base_offset: Offset,
        log_end_offset: Offset,
    },
    /// The records are of an older leader epoch than the log's newest: their leader has been replaced.
    #[error("leader epoch {epoch} is older than the log's newest, {latest}")]
    EpochWentBack {
        /// The epoch of the records.
        epoch: LeaderEpoch,
        /// The newest epoch of the log.
        latest: LeaderEpoch,
    },
    /// Offsets are used up.
    #[error("offsets end at 2^63 - 1")]
    OffsetsExhausted,
    /// The disk is full. The log is as before; the same append may succeed once there is room.
    #[error("the disk is full: {0}")]
    Full(#[source] StorageError),
    /// The disk failed. The directory is out of service, and the content of the file after the log end is
    /// unknown.
    #[error(transparent)]
    Storage(StorageError),
    /// The directory was taken out of service before (`KAFKA_STORAGE_ERROR`).
    #[error(transparent)]
    Offline(#[from] DirOffline),
    /// The log has been deleted (`UNKNOWN_TOPIC_OR_PARTITION`).
    #[error("partition {0} has been deleted")]
    Deleted(TopicPartition),
}

/// Why the producer state rejects a batch (KIP-98, KIP-360).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProducerError {
    /// A newer incarnation of the producer has written (`INVALID_PRODUCER_EPOCH`).
    #[error("producer {producer_id} has epoch {epoch}, fenced by {current}")]
    Fenced {
        producer_id: ProducerId,
        /// The epoch of the batch.
        epoch: ProducerEpoch,
        /// The newest epoch seen.
        current: ProducerEpoch,
    },
    /// The batch does not continue the producer's sequence (`OUT_OF_ORDER_SEQUENCE_NUMBER`).
    #[error("producer {producer_id} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: ProducerId,
        /// The first sequence of the batch.
        sequence: i32,
        /// The sequence that would continue.
        expected: i32,
    },
    /// The batch has a sequence of a transaction that has ended. Its producer needs a new epoch
    /// (`UNKNOWN_PRODUCER_ID`).
    #[error("producer {producer_id} sent sequence {sequence}, which it has used in an earlier transaction")]
    SequenceReused { producer_id: ProducerId, sequence: i32 },
    /// The producer's last batches may be among damaged records. It can retry until the repair
    /// (`KAFKA_STORAGE_ERROR`).
    #[error("the last batches of producer {producer_id} are not known until corrupt records are repaired")]
    HiddenByDamage { producer_id: ProducerId },
    /// The producer can retry once its transaction from before the topic's deletion has its marker
    /// (`NOT_ENOUGH_REPLICAS`).
    #[error("producer {producer_id} has a transaction open from before the deletion of the topic")]
    MarkerAwaited { producer_id: ProducerId },
    /// A record outside a transaction came while the producer has one open (`INVALID_TXN_STATE`).
    #[error(
        "producer {producer_id} has a transaction open since offset {since} and sent a batch outside of it"
    )]
    TransactionOpen {
        producer_id: ProducerId,
        /// The first offset of the open transaction.
        since: Offset,
    },
    /// The batch belongs to a transaction that is not open, or has ended since (`INVALID_TXN_STATE`).
    #[error("producer {producer_id} has no open transaction for this batch")]
    TransactionNotOpen { producer_id: ProducerId },
    /// A marker came from a coordinator that has been replaced (`TRANSACTION_COORDINATOR_FENCED`).
    #[error("a marker of coordinator epoch {epoch} came after one of epoch {current}")]
    CoordinatorFenced {
        /// The epoch of the marker.
        epoch: i32,
        /// The newest epoch seen for this producer.
        current: i32,
    },
}

impl ProducerError {
    /// Whether batches before the rejected one are missing, so that it will be accepted after them.
    pub fn is_gap(&self) -> bool {
        match *self {
            Self::OutOfOrderSequence { sequence, expected, .. } => comes_after(sequence, expected),
            Self::Fenced { .. }
            | Self::SequenceReused { .. }
            | Self::HiddenByDamage { .. }
            | Self::MarkerAwaited { .. }
            | Self::TransactionOpen { .. }
            | Self::TransactionNotOpen { .. }
            | Self::CoordinatorFenced { .. } => false,
        }
    }
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is outside the log (`OFFSET_OUT_OF_RANGE`).
    #[error("offset {offset} is outside {log_start_offset}..={log_end_offset}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset of the log.
        log_start_offset: Offset,
        /// The end of what may be read.
        log_end_offset: Offset,
    },
    /// The offset is in the log, but only the object store has it.
    #[error("offset {offset} is only in the object store; the local log starts at {local_start_offset}")]
    Remote {
        /// The requested offset.
        offset: Offset,
        local_start_offset: Offset,
    },
    /// The bytes are damaged, and their segment will be examined (`KAFKA_STORAGE_ERROR`).
    #[error("{path} is corrupt at byte {position}: {reason}")]
    Corrupt { path: PathBuf, position: u64, reason: BatchError },
    /// The offset is in a damaged range that awaits repair (`KAFKA_STORAGE_ERROR`).
    #[error("offset {offset} is in the corrupt range {range}")]
    Damaged {
        /// The requested offset.
        offset: Offset,
        range: DamagedRange,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory is out of service (`KAFKA_STORAGE_ERROR`).
    #[error(transparent)]
    Offline(#[from] DirOffline),
}

/// Why a log could not be opened or changed (other than by an append).
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory is out of service.
    #[error(transparent)]
    Offline(#[from] DirOffline),
    /// The log has been deleted.
    #[error("partition {0} has been deleted")]
    Deleted(TopicPartition),
    /// Another process has locked the log directory.
    #[error("{path} is in use by another process: stop that, or give another directory")]
    InUse { path: PathBuf },
    /// A small file that cannot be rebuilt is invalid.
    #[error("{path} is corrupt: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// An offset was given that the operation does not allow.
    #[error(
        "cannot {verb} to offset {offset}: the log has {log_start_offset}..{log_end_offset}, high watermark {high_watermark}"
    )]
    OutOfRange {
        verb: &'static str,
        offset: Offset,
        log_start_offset: Offset,
        log_end_offset: Offset,
        high_watermark: Offset,
    },
    /// A batch could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}
