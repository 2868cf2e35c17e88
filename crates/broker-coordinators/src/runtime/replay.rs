//! Rebuilds a shard from its log.

use klamm_broker::partition::PartitionHandle;
use klamm_coordinator::{MalformedRecord, RecordPosition, Shard};
use klamm_log::{FetchIsolation, ReadError, ReadOutcome};
use klamm_record::{BatchError, Batches, ControlError, ControlRecord, RecordBatch, TransactionResult};
use klamm_types::{LeaderEpoch, Offset};

/// How many bytes are read at once; a larger batch is read whole.
const READ_BYTES: usize = 1 << 20;
/// The most bytes that a compressed batch may become.
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;

/// Why a log could not be replayed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A batch is damaged.
    #[error("batch at offset {offset}: {reason}")]
    Batch { offset: Offset, reason: BatchError },
    /// A record is damaged, or this broker does not support its version.
    #[error("record at offset {offset}: {reason}")]
    Record { offset: Offset, reason: MalformedRecord },
    /// A transaction marker is damaged.
    #[error("marker at offset {offset}: {reason}")]
    Marker { offset: Offset, reason: ControlError },
}

/// A shard, and the offset up to which the log has been replayed into it.
#[derive(Debug)]
pub(super) struct Replay<S> {
    shard: S,
    /// Everything before it has been applied to the shard; `None` before the first read.
    next_offset: Option<Offset>,
    /// The leader epoch of the last batch, to detect a truncated log.
    last_epoch: LeaderEpoch,
    /// The end of the log, or of its committed part, when everything had been read.
    complete_to: Offset,
    /// How many records are in the shard.
    pub(super) records: u64,
}

impl<S: Shard> Replay<S> {
    /// Starts with an empty shard.
    pub(super) fn new(shard: S) -> Self {
        Self { shard, next_offset: None, last_epoch: LeaderEpoch::NONE, complete_to: Offset(-1), records: 0 }
    }

    /// Whether nothing was read yet.
    pub(super) fn is_new(&self) -> bool {
        self.next_offset.is_none()
    }

    /// The offset up to which the log has been applied to the shard.
    pub(super) fn complete_to(&self) -> Offset {
        self.complete_to
    }

    /// Whether the log still has the replayed records. False after a truncation below them, and after the
    /// deletion of records that were not replayed yet.
    pub(super) fn is_valid(&self, partition: &PartitionHandle) -> bool {
        let Some(next) = self.next_offset else { return true };
        let log = partition.log();
        (log.log_start_offset()..=log.log_end_offset()).contains(&next)
            && (self.last_epoch == LeaderEpoch::NONE
                || log.leader_epochs().epoch_at(Offset(next.0 - 1)) == Some(self.last_epoch))
    }

    pub(super) fn into_shard(self) -> S {
        self.shard
    }

    /// Replays all new records that are visible under `isolation`. Reads the disk.
    ///
    /// # Errors
    /// [`ReplayError`]; the shard must then be discarded.
    pub(super) fn catch_up(
        &mut self,
        partition: &PartitionHandle,
        isolation: FetchIsolation,
    ) -> Result<(), ReplayError> {
        let log = partition.log();
        let mut buffer = Vec::new();
        loop {
            let next = self.next_offset.unwrap_or_else(|| log.log_start_offset());
            let outcome = log.read(next, READ_BYTES, isolation)?;
            let end = bound(&outcome, isolation);
            let Some(slice) = outcome.slice else {
                self.next_offset = Some(next);
                self.complete_to = end;
                return Ok(());
            };
            slice.read_into(&mut buffer)?;
            let replayed = self.replay_batches(&buffer, next).inspect_err(|error| {
                if let ReplayError::Batch { .. } = error {
                    log.suspect(next);
                }
            })?;
            // A log that was truncated since the read has nothing more at this place.
            if replayed == next {
                self.complete_to = next;
                return Ok(());
            }
            self.next_offset = Some(replayed);
        }
    }

    /// Replays the complete batches of `bytes` from offset `next` on. Returns the offset of the next read.
    fn replay_batches(&mut self, bytes: &[u8], mut next: Offset) -> Result<Offset, ReplayError> {
        for batch in Batches::new(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                // The size limit of the read has cut the last batch off.
                Err(BatchError::Truncated { .. }) => break,
                Err(reason) => return Err(ReplayError::Batch { offset: next, reason }),
            };
            if batch.next_offset() <= next {
                continue;
            }
            let replayed = batch.verify_crc().map_err(|reason| (batch.base_offset(), reason));
            let replayed = replayed.map_err(|(offset, reason)| ReplayError::Batch { offset, reason });
            replayed.and_then(|()| self.replay_batch(&batch, next))?;
            next = batch.next_offset();
            self.last_epoch = batch.leader_epoch();
        }
        Ok(next)
    }

    fn replay_batch(&mut self, batch: &RecordBatch<'_>, from: Offset) -> Result<(), ReplayError> {
        let damaged = |reason| ReplayError::Batch { offset: batch.base_offset(), reason };
        let producer = (batch.producer_id(), batch.producer_epoch().0);
        let is_transactional = batch.attributes().is_transactional();
        let mut records = batch.records(DECOMPRESSED_BYTES_MAX).map_err(damaged)?;
        while let Some(record) = records.next_record().map_err(damaged)? {
            let offset = record.offset;
            if offset < from {
                continue;
            }
            if batch.attributes().is_control() {
                let marker = ControlRecord::parse(&record);
                let marker = marker.map_err(|reason| ReplayError::Marker { offset, reason })?;
                if let ControlRecord::EndTxn(marker) = marker {
                    let committed = marker.result == TransactionResult::Commit;
                    self.shard.replay_end_transaction(offset, producer.0, committed);
                }
                continue;
            }
            let decoded = S::decode(record.key.unwrap_or_default(), record.value);
            let decoded = decoded.map_err(|reason| ReplayError::Record { offset, reason })?;
            // Skip unknown types, which newer brokers write.
            if let Some(decoded) = decoded {
                let position = RecordPosition { offset, producer: is_transactional.then_some(producer) };
                self.shard.replay(position, &decoded);
                self.records += 1;
            }
        }
        Ok(())
    }
}

fn bound(outcome: &ReadOutcome, isolation: FetchIsolation) -> Offset {
    match isolation {
        FetchIsolation::LogEnd => outcome.log_end_offset,
        FetchIsolation::HighWatermark => outcome.high_watermark,
        FetchIsolation::LastStable => outcome.last_stable_offset,
    }
}
