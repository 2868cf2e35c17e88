//! Appending: what a leader accepts from clients, and what a follower copies from its leader.

use std::io::IoSlice;

use klamm_record::{
    BatchHeader, Batches, BuildError, Codec, CodecMemory, EndTxnMarker, Origin, RecompressError, RecordBatch,
    TimestampType, Validated, ValidationError, ValidationOptions,
};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, mutant};
use parking_lot::Mutex;

use crate::config::LogConfig;
use crate::disk::room::can_spare;
use crate::error::{AppendError, ProducerError, StorageError};
use crate::log::Log;
use crate::producers::{BatchMetadata, Producers, SequenceCheck, TransactionGuard};
use crate::read::offsets::Offsets;
use crate::segment::Segment;
use crate::segment::index::AbortedTxn;
use crate::segment::indexing::index_batch;
use crate::segment::recent::RecentAppend;
use crate::write::preallocation::range_to_allocate;
use crate::write::ready::{Assigned, Place, Ready, marker_of};
use crate::write::writer::LogWriter;

/// The most bytes that a client's compressed batch may become.
pub const APPEND_DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;

/// Buffers for the next decompressions, of up to about 20 MiB each. Few decompressions run at a time, but on any of
/// many threads, so thread-local buffers would take far more memory.
static CODEC_MEMORY: Mutex<Vec<CodecMemory>> = Mutex::new(Vec::new());

/// The sender of records that a leader appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// A client: one batch, no control records, sequences are checked.
    Client,
    /// A client within a transaction: the transaction must be open, or the guard must prove that its
    /// coordinator was asked.
    Transaction(Option<TransactionGuard>),
    /// A coordinator or the quorum: any number of batches, control records among them.
    Internal,
    /// A transaction coordinator that ends a transaction of a producer which gets a new epoch with each
    /// (KIP-890).
    EndOfTransaction,
}

impl AppendOrigin {
    fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::Transaction(_))
    }
}

/// The result of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendInfo {
    /// The offset of the first record.
    pub first_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// The append time that the records got, under `LogAppendTime`; [`Timestamp::NONE`] otherwise.
    pub append_time: Timestamp,
    /// Whether the records had been appended before, at these offsets.
    pub is_duplicate: bool,
}

/// Records that passed all checks that do not need the log's state.
#[derive(Debug)]
pub struct PreparedAppend {
    /// The records recompressed with the topic's codec, if the producer used another one.
    converted: Option<Vec<u8>>,
    /// The largest timestamp of each batch.
    max_timestamps: Vec<Timestamp>,
    timestamp_type: TimestampType,
    origin: AppendOrigin,
    now: Timestamp,
    /// The sequence with which an unknown producer must start; `None` allows any.
    first_sequence: Option<i32>,
}

impl PreparedAppend {
    /// Rejects the append with [`ProducerError::OutOfOrderSequence`](crate::ProducerError) if the log does
    /// not know the producer and its batch does not start at `first_sequence`: the caller knows that another
    /// batch must come first. With `None` an unknown producer may start with any sequence (KIP-360).
    #[must_use]
    pub fn beginning_at(self, first_sequence: Option<i32>) -> Self {
        Self { first_sequence, ..self }
    }
}

impl Log {
    /// Appends records as the leader of `epoch`: checks them, and writes them with the next offsets, `epoch`
    /// and, under `LogAppendTime`, the time `now`. `records` is not modified.
    ///
    /// A batch that its producer has sent before is not appended again; the result has its original offsets.
    ///
    /// # Errors
    /// [`AppendError`]; the log is then unchanged.
    pub fn append_as_leader(
        &self,
        records: &[u8],
        epoch: LeaderEpoch,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        let prepared = self.prepare(records, origin, now)?;
        self.append_prepared(prepared, records, epoch)
    }

    /// The part of [`append_as_leader`](Self::append_as_leader) that needs no lock: all checks that do not
    /// depend on the log's state, including decompression, and recompression if the topic requires it.
    pub fn prepare(
        &self,
        records: &[u8],
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<PreparedAppend, AppendError> {
        self.check_online()?;
        let config = self.config();
        let Checked { converted, max_timestamps } = check_records(records, &config, origin, now)?;
        let timestamp_type = config.message_timestamp_type;
        Ok(PreparedAppend { converted, max_timestamps, timestamp_type, origin, now, first_sequence: None })
    }

    /// The rest of [`append_as_leader`](Self::append_as_leader). `records` are those that were prepared.
    pub fn append_prepared(
        &self,
        prepared: PreparedAppend,
        records: &[u8],
        epoch: LeaderEpoch,
    ) -> Result<AppendInfo, AppendError> {
        let mut writer = self.appender();
        self.check_online()?;
        writer.append_prepared(prepared, records, epoch)
    }

    /// Appends batches that the leader sent, with the offsets and epochs they have. Gaps between offsets are
    /// legal (compaction leaves them).
    ///
    /// # Errors
    /// [`AppendError`]; the log is then as it was before.
    pub fn append_as_follower(&self, records: &[u8], now: Timestamp) -> Result<AppendInfo, AppendError> {
        self.check_online()?;
        Batches::new(records).try_for_each(|batch| batch?.verify_crc())?;
        self.append_verified(records, now)
    }

    /// Like [`append_as_follower`](Self::append_as_follower), for batches whose checksums the caller has
    /// verified.
    pub fn append_verified(&self, records: &[u8], now: Timestamp) -> Result<AppendInfo, AppendError> {
        let mut ready = Vec::new();
        for batch in Batches::new(records) {
            let batch = batch?;
            ready.push(Ready { header: *batch.header(), marker: marker_of(&batch)? });
        }
        let (Some(first), Some(last)) = (ready.first(), ready.last()) else { return Err(AppendError::Empty) };
        let (first_offset, last_offset) = (first.header.base_offset(), last.header.last_offset());
        let mut writer = self.appender();
        self.check_online()?;
        writer.check_continues(&ready)?;
        writer.write(&mut [IoSlice::new(records)], &ready, now)?;
        if mutant!("follower-forgets-producers") {
            writer.state.producers.clear();
        }
        Ok(AppendInfo { first_offset, last_offset, append_time: Timestamp::NONE, is_duplicate: false })
    }

    /// Called before a producer writes to a transaction. `None` if it has already written to it. Otherwise
    /// the caller must verify the transaction with its coordinator, and pass the guard with the write
    /// ([`AppendOrigin::Transaction`]).
    pub fn begin_transaction(
        &self,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Option<TransactionGuard>, ProducerError> {
        let mut writer = self.appender();
        match writer.state.producers.begin_transaction(producer, epoch)? {
            // Only the coordinator knows whether the transaction has ended while the topic was deleted.
            None if writer.is_returning(producer) => Ok(Some(writer.state.producers.verify(producer, epoch))),
            guard => Ok(guard),
        }
    }

    pub(super) fn check_online(&self) -> Result<(), AppendError> {
        self.dir.log_dir().check()?;
        match self.dir.is_deleted() {
            true => Err(AppendError::Deleted(self.partition().clone())),
            false => Ok(()),
        }
    }
}

impl LogWriter<'_> {
    fn append_prepared(
        &mut self,
        prepared: PreparedAppend,
        records: &[u8],
        epoch: LeaderEpoch,
    ) -> Result<AppendInfo, AppendError> {
        let PreparedAppend { converted, max_timestamps, timestamp_type, origin, now, first_sequence } =
            prepared;
        let records = converted.as_deref().unwrap_or(records);
        if let Some(latest) = self.latest_epoch().filter(|latest| epoch < *latest) {
            return Err(AppendError::EpochWentBack { epoch, latest });
        }
        if let Some(duplicate) = self.check_producers(records, origin, first_sequence)? {
            return Ok(duplicate);
        }
        let append_time = match timestamp_type {
            TimestampType::LogAppendTime => now,
            TimestampType::CreateTime => Timestamp::NONE,
        };
        let first_offset = self.log_end_offset();
        let assigned = Assigned::new(records, Place { first_offset, epoch, append_time }, &max_timestamps)?;
        let Some(last_offset) = assigned.ready.last().map(|last| last.header.last_offset()) else {
            return Err(AppendError::Empty);
        };
        self.write(&mut assigned.slices(), &assigned.ready, now)?;
        Ok(AppendInfo { first_offset, last_offset, append_time, is_duplicate: false })
    }

    /// Checks the records against the state of their producers. `Some` if they are in the log already.
    fn check_producers(
        &mut self,
        records: &[u8],
        origin: AppendOrigin,
        first_sequence: Option<i32>,
    ) -> Result<Option<AppendInfo>, AppendError> {
        for batch in Batches::new(records) {
            let batch = batch?;
            if let Some(marker) = marker_of(&batch)? {
                let bumps_epoch = origin == AppendOrigin::EndOfTransaction;
                self.state.producers.check_marker(batch.header(), &marker, bumps_epoch)?;
            } else if !origin.is_client() {
                self.state.producers.check_epoch(batch.header())?;
            } else {
                if let Some(damage_end) = self.damage.hidden_batches_end() {
                    self.state.producers.check_known_after(batch.header(), damage_end)?;
                }
                if let AppendOrigin::Transaction(_) = origin {
                    self.state.producers.check_not_reused(batch.header())?;
                }
                if self.check_sequence(batch.header(), first_sequence)? == SequenceCheck::Old
                    && let Some(original) = self.original_of(&batch)?
                {
                    return Ok(Some(self.duplicate_of(&original)));
                }
                if let AppendOrigin::Transaction(guard) = origin {
                    self.state.producers.check_transaction(batch.header(), guard)?;
                }
            }
        }
        Ok(None)
    }

    fn duplicate_of(&self, batch: &BatchMetadata) -> AppendInfo {
        AppendInfo {
            first_offset: batch.first_offset(),
            last_offset: batch.last_offset,
            append_time: match self.config().message_timestamp_type {
                TimestampType::LogAppendTime => batch.timestamp,
                TimestampType::CreateTime => Timestamp::NONE,
            },
            is_duplicate: true,
        }
    }

    /// Checks that a leader's batches continue this log.
    pub(super) fn check_continues(&self, ready: &[Ready]) -> Result<(), AppendError> {
        let mut log_end_offset = self.log_end_offset();
        let mut latest = self.latest_epoch().unwrap_or(LeaderEpoch::NONE);
        for Ready { header, .. } in ready {
            let (base_offset, epoch) = (header.base_offset(), header.leader_epoch());
            if base_offset < log_end_offset {
                return Err(AppendError::NotAtEnd { base_offset, log_end_offset });
            }
            if epoch < latest {
                return Err(AppendError::EpochWentBack { epoch, latest });
            }
            (log_end_offset, latest) = (header.next_offset(), epoch);
        }
        Ok(())
    }

    /// Writes batches that have their offsets, and only then makes them visible to readers. `records` are
    /// their bytes.
    pub(super) fn write(
        &mut self,
        records: &mut [IoSlice<'_>],
        ready: &[Ready],
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let Some(last) = ready.last() else { return Err(AppendError::Empty) };
        let bytes = ready.iter().map(|batch| batch.header.size() as u64).sum();
        self.dir.log_dir().take_room(bytes).map_err(|error| self.write_error(error))?;
        self.maybe_roll(bytes, ready, now)?;
        let active = self.active_segment();
        self.note_gaps(&active, ready).map_err(|error| self.write_error(error))?;
        self.preallocate(&active, bytes);
        let copy = RecentAppend::copy(records, active.size(), now, &self.dir.log_dir().recent_memory);
        if let Err(error) = active.write(records) {
            return Err(self.write_error(error));
        }
        let interval = u64::from(self.config().index_interval_bytes);
        let mut position = active.size();
        for Ready { header, marker } in ready {
            let indexed = index_batch(&active, &mut self.state.active, header, position, interval);
            self.tolerate_full(indexed)?;
            self.note_epoch_of_batch(header.leader_epoch(), header.base_offset());
            if let Some(aborted) = note_producer(&mut self.state.producers, header, marker.as_ref()) {
                self.tolerate_full(active.txns.append(aborted))?;
            }
            position += header.size() as u64;
        }
        active.set_max_timestamp(self.state.active.max_timestamp);
        active.recent.on_appended(copy);
        active.publish_size(position);
        self.state.bytes_since_checkpoint += bytes;
        self.publish_first_unstable();
        self.remember_log_end(last.header.next_offset(), &active, position);
        self.offsets.note_append(now);
        Offsets::store(&self.offsets.log_end, last.header.next_offset());
        self.flush.on_appended(ready.len(), bytes);
        self.check_invariants();
        Ok(())
    }

    /// Records in the segment list that `active` has gaps, before its first one is written. Recovery would
    /// otherwise take a last batch after a gap for a damaged one.
    fn note_gaps(&self, active: &Segment, ready: &[Ready]) -> Result<(), StorageError> {
        let ends = ready.iter().map(|batch| batch.header.next_offset());
        let expected = std::iter::once(self.log_end_offset().max(active.base_offset())).chain(ends);
        let has_gap = ready.iter().zip(expected).any(|(batch, end)| batch.header.base_offset() > end);
        if has_gap && self.damage.mark_sparse(active.base_offset()) {
            let _running = self.flush.exclude();
            self.flusher().sync_segment_list(Offset::ZERO)?;
        }
        Ok(())
    }

    /// Allocates disk blocks ahead of an append of `bytes`, if it is time for that. The write reports any
    /// error.
    fn preallocate(&self, active: &Segment, bytes: u64) {
        if let Some(range) = range_to_allocate(active.size(), bytes)
            && can_spare(self.dir.fs(), self.dir.log_dir().path(), range.end - range.start)
            && let Ok(file) = active.open_log()
        {
            file.preallocate(range);
        }
    }
}

/// Records that passed the checks that do not depend on the log's state.
struct Checked {
    /// The records recompressed with the topic's codec, if the producer used another one.
    converted: Option<Vec<u8>>,
    /// The largest timestamp of each batch.
    max_timestamps: Vec<Timestamp>,
}

/// All checks that do not depend on the log's state. Rewrites the records if the topic requires another
/// codec, or their offset deltas are out of order.
fn check_records(
    records: &[u8],
    config: &LogConfig,
    origin: AppendOrigin,
    now: Timestamp,
) -> Result<Checked, AppendError> {
    let options = validation_options(config, origin, now);
    let (mut converted, mut max_timestamps) = (None::<Vec<u8>>, Vec::with_capacity(1));
    let max = config.max_message_bytes as usize;
    let mut position = 0;
    while position < records.len() {
        let rest = &records[position..];
        let candidate = match origin {
            // A client sends one batch; validation rejects anything after it.
            AppendOrigin::Client | AppendOrigin::Transaction(_) => rest,
            AppendOrigin::Internal | AppendOrigin::EndOfTransaction => RecordBatch::parse(rest)?.bytes(),
        };
        let valid = validate(candidate, &options)?;
        max_timestamps.push(valid.max_timestamp);
        let codec = valid.batch.attributes().compression()?;
        let target = config.compression().unwrap_or_else(|| codec.into());
        if valid.is_misnumbered || valid.needs_recompression || target.codec() != codec {
            let rewrite =
                if valid.is_misnumbered { klamm_record::renumber } else { klamm_record::recompress };
            let batch =
                rewrite(&valid.batch, target, options.decompressed_bytes_max, max).map_err(|error| {
                    match error {
                        RecompressError::Write(BuildError::Size { size }) => {
                            AppendError::TooLarge { size: size as usize, max }
                        }
                        error => error.into(),
                    }
                })?;
            match position {
                0 => converted = Some(batch),
                _ => converted.get_or_insert_with(|| records[..position].to_vec()).extend_from_slice(&batch),
            }
        } else if let Some(converted) = &mut converted {
            converted.extend_from_slice(valid.batch.bytes());
        }
        position += valid.batch.size();
    }
    if max_timestamps.is_empty() {
        return Err(AppendError::Empty);
    }
    for batch in Batches::new(converted.as_deref().unwrap_or(records)) {
        let size = batch?.size();
        if size > max {
            return Err(AppendError::TooLarge { size, max });
        }
    }
    Ok(Checked { converted, max_timestamps })
}

fn validate<'a>(batch: &'a [u8], options: &ValidationOptions) -> Result<Validated<'a>, ValidationError> {
    if BatchHeader::parse(batch).is_ok_and(|header| header.attributes().compression() == Ok(Codec::None)) {
        return klamm_record::validate(batch, options);
    }
    let mut memory = CODEC_MEMORY.lock().pop().unwrap_or_default();
    let validated = klamm_record::validate_with(batch, options, &mut memory);
    CODEC_MEMORY.lock().push(memory);
    validated
}

fn validation_options(config: &LogConfig, origin: AppendOrigin, now: Timestamp) -> ValidationOptions {
    ValidationOptions {
        origin: match origin {
            AppendOrigin::Client | AppendOrigin::Transaction(_) => Origin::Client,
            AppendOrigin::Internal | AppendOrigin::EndOfTransaction => Origin::Coordinator,
        },
        key_required: config.cleanup_policy.compact,
        timestamp_type: config.message_timestamp_type,
        now,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        decompressed_bytes_max: APPEND_DECOMPRESSED_BYTES_MAX,
        decompressed_record_bytes_max: config.max_decompressed_message_bytes,
    }
}

/// Updates the producer state with a batch. Returns the transaction that it aborts.
fn note_producer(
    producers: &mut Producers,
    header: &BatchHeader,
    marker: Option<&EndTxnMarker>,
) -> Option<AbortedTxn> {
    match marker {
        Some(marker) => producers.on_marker(header, marker),
        None => {
            if !header.attributes().is_control() {
                producers.on_batch(header);
            }
            None
        }
    }
}
