//! Everything a broker checks before it appends what a client sent.

use klamm_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::batch::RecordBatch;
use crate::compression::Codec;
use crate::compression::decompress::{CodecMemory, Decompressor};
use crate::error::{BatchError, CodecError, RecordError};
use crate::header::{BatchHeader, MAGIC_AT, TimestampType};
use crate::scan::{self, Shape, Source, Stream};

/// The writer of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// A producer.
    Client,
    /// A coordinator of this cluster: it alone may write control batches.
    Coordinator,
}

/// Requirements for a batch, from the topic's settings and the current time.
#[derive(Clone, Copy, Debug)]
pub struct ValidationOptions {
    pub origin: Origin,
    /// Whether every record needs a key: the topic is compacted.
    pub key_required: bool,
    /// The topic's `message.timestamp.type`. With [`TimestampType::LogAppendTime`] the records' own timestamps are not
    /// looked at.
    pub timestamp_type: TimestampType,
    /// The broker's clock.
    pub now: Timestamp,
    /// How many milliseconds a record may be older than `now` (`message.timestamp.before.max.ms`, KIP-937).
    pub timestamp_before_max_ms: i64,
    /// How many milliseconds a record may be newer than `now` (`message.timestamp.after.max.ms`, KIP-937).
    pub timestamp_after_max_ms: i64,
    /// The most bytes that compressed records may become.
    pub decompressed_bytes_max: u64,
    /// The most bytes that a single one of them may become (`max.decompressed.message.bytes`).
    pub decompressed_record_bytes_max: u32,
}

/// The result of [`validate`] for a valid batch.
#[derive(Clone, Copy, Debug)]
pub struct Validated<'a> {
    pub batch: RecordBatch<'a>,
    /// How many records it has; at least 1.
    pub record_count: i32,
    /// The timestamp to index it by: the largest of its records, or `now` if the topic keeps append times. The field in
    /// the header is the writer's claim and may differ; see [`RecordBatchMut`](crate::RecordBatchMut).
    pub max_timestamp: Timestamp,
    /// The offset delta of the first record with that timestamp; 0 if the topic keeps append times.
    pub max_timestamp_offset_delta: i32,
    /// Whether the offset delta of a record is not its position. The batch must then be
    /// [renumbered](crate::renumber) before it is stored.
    pub is_misnumbered: bool,
    /// Whether some consumers could not decompress the batch, although this crate can. It must then be
    /// [recompressed](crate::recompress) before it is stored.
    pub needs_recompression: bool,
    /// The size of its records in bytes, decompressed.
    pub decompressed_bytes: u64,
}

/// The maximum number of invalid records listed per batch, since a small request may contain a hundred million.
pub const RECORDS_NAMED_MAX: usize = 10_000;

/// Why a batch is rejected: the first error found. A batch is always rejected as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// There is no batch: the records are null or empty. `INVALID_RECORD`.
    #[error("there is no record batch")]
    Empty,
    /// More follows the batch. `INVALID_RECORD`.
    #[error("record batch is followed by {count} bytes")]
    SecondBatch {
        /// How many bytes follow.
        count: usize,
    },
    /// The batch cannot be read.
    ///
    /// `CORRUPT_MESSAGE` for [`Truncated`](BatchError::Truncated), [`Length`](BatchError::Length),
    /// [`Crc`](BatchError::Crc) and [`Codec`](BatchError::Codec); `UNSUPPORTED_FOR_MESSAGE_FORMAT` for
    /// [`Magic`](BatchError::Magic) 0 and 1; `UNSUPPORTED_COMPRESSION_TYPE` for
    /// [`UnknownCodec`](BatchError::UnknownCodec); `INVALID_TIMESTAMP` for a timestamp delta that leads out of range;
    /// `INVALID_RECORD` for all others.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The compressed records are a batch again, as they were in the formats before magic 2. `CORRUPT_MESSAGE`.
    #[error("the compressed records are a record batch themselves")]
    NestedBatch,
    /// A producer's batch does not start at offset 0. `INVALID_RECORD`.
    #[error("record batch has base offset {base_offset}, not 0")]
    BaseOffset {
        /// The base offset field.
        base_offset: Offset,
    },
    /// The record count is not positive, or not the number of offsets. `INVALID_RECORD`.
    #[error("record batch has record count {record_count} and last offset delta {last_offset_delta}")]
    RecordCount {
        /// The record count field.
        record_count: i32,
        /// The last offset delta field.
        last_offset_delta: i32,
    },
    /// A client wrote a control batch. `INVALID_RECORD`.
    #[error("clients cannot write control batches")]
    ControlBatch,
    /// A client set the timestamp type that only brokers set, in a topic that keeps append times or in a batch without
    /// a timestamp. `INVALID_TIMESTAMP`.
    #[error("producers cannot set the timestamp type to LogAppendTime")]
    AppendTimeFromClient,
    /// The producer fields do not go together: an id without epoch or sequence, or a transaction without id.
    /// `INVALID_RECORD`.
    #[error("producer {producer_id} has epoch {producer_epoch} and sequence {base_sequence}")]
    Producer {
        /// The producer id field.
        producer_id: ProducerId,
        /// The producer epoch field.
        producer_epoch: ProducerEpoch,
        /// The base sequence field.
        base_sequence: i32,
    },
    /// Records have no key, but the topic is compacted. `INVALID_RECORD`.
    #[error("records of the batch have no key, but the topic is compacted; the first is record {}", indexes.first().copied().unwrap_or_default())]
    KeyRequired {
        /// Their positions, from 0: of all such records, or of the first [`RECORDS_NAMED_MAX`].
        indexes: Box<[u32]>,
    },
    /// A record of a compressed batch is longer than the topic allows. `INVALID_RECORD`.
    #[error("record {index} of the batch has {len} bytes decompressed, at most {max} are allowed")]
    RecordTooLong {
        /// The record's position, from 0.
        index: u32,
        len: usize,
        /// The topic's limit.
        max: usize,
    },
    /// A record's timestamp is too far from the broker's clock. `INVALID_TIMESTAMP`.
    #[error("record {index} of the batch has timestamp {timestamp}, out of bounds")]
    Timestamp {
        /// The record's position, from 0.
        index: u32,
        timestamp: Timestamp,
    },
}

impl ValidationError {
    /// The Kafka error code for the producer.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Batch(error) => error_code_of(error),
            Self::NestedBatch => ErrorCode::CorruptMessage,
            Self::AppendTimeFromClient | Self::Timestamp { .. } => ErrorCode::InvalidTimestamp,
            Self::Empty
            | Self::SecondBatch { .. }
            | Self::BaseOffset { .. }
            | Self::RecordCount { .. }
            | Self::ControlBatch
            | Self::Producer { .. }
            | Self::KeyRequired { .. }
            | Self::RecordTooLong { .. } => ErrorCode::InvalidRecord,
        }
    }

    /// The index of the invalid record, if the error is in a record.
    pub fn record_index(&self) -> Option<u32> {
        match self {
            Self::Batch(BatchError::Record { index, .. })
            | Self::RecordTooLong { index, .. }
            | Self::Timestamp { index, .. } => Some(*index),
            _ => None,
        }
    }

    /// The positions of all records that are known to be at fault.
    pub fn record_indexes(&self) -> Vec<u32> {
        match self {
            Self::KeyRequired { indexes } => indexes.to_vec(),
            other => other.record_index().into_iter().collect(),
        }
    }
}

fn error_code_of(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Truncated { .. }
        | BatchError::Length { .. }
        | BatchError::Crc { .. }
        | BatchError::Codec(
            CodecError::Corrupt { .. }
            | CodecError::Truncated { .. }
            | CodecError::Trailing { .. }
            | CodecError::OutputLimit { .. },
        ) => ErrorCode::CorruptMessage,
        BatchError::Magic { magic: 0 | 1 } => ErrorCode::UnsupportedForMessageFormat,
        BatchError::UnknownCodec { .. } => ErrorCode::UnsupportedCompressionType,
        BatchError::Record { error: RecordError::TimestampDelta { .. }, .. } => ErrorCode::InvalidTimestamp,
        BatchError::Magic { .. }
        | BatchError::OffsetRange { .. }
        | BatchError::RecordCount { .. }
        | BatchError::Surplus { .. }
        | BatchError::Record { .. } => ErrorCode::InvalidRecord,
    }
}

/// Checks the records of a produce request for one partition: exactly one batch.
///
/// The rules are those of Kafka's brokers for magic 2, and stricter where Kafka would acknowledge what is not stored or
/// cannot be read: a part of a second batch, lengths below -1, bytes after the end of the compressed data. The log
/// corrects the header's max timestamp, the attributes that only brokers set, and offset deltas out of order.
///
/// Uncompressed records are read in place. Compressed ones are decompressed in pieces; keys and values are skipped.
/// Memory is limited to that of the [`Decompressor`], whatever sizes the records announce.
///
/// # Errors
/// [`ValidationError`], with the first error in the order: framing, CRC, header, records.
pub fn validate<'a>(
    records: &'a [u8],
    options: &ValidationOptions,
) -> Result<Validated<'a>, ValidationError> {
    validate_with(records, options, &mut CodecMemory::default())
}

/// Like [`validate`], with memory that it leaves to the next call: worth it for small zstd and LZ4 batches.
pub fn validate_with<'a>(
    records: &'a [u8],
    options: &ValidationOptions,
    memory: &mut CodecMemory,
) -> Result<Validated<'a>, ValidationError> {
    if records.is_empty() {
        return Err(ValidationError::Empty);
    }
    let batch = RecordBatch::parse(records)?;
    if batch.size() < records.len() {
        return Err(ValidationError::SecondBatch { count: records.len() - batch.size() });
    }
    batch.verify_crc()?;
    let codec = batch.attributes().compression()?;
    check_header(&batch, options)?;
    let (walk, decompressed_bytes) = walk_records(&batch, codec, options, memory)?;
    let (max_timestamp, max_timestamp_offset_delta) = match options.timestamp_type {
        TimestampType::CreateTime => (walk.max_timestamp, walk.max_timestamp_offset_delta),
        TimestampType::LogAppendTime => (options.now, 0),
    };
    let record_count = batch.record_count();
    Ok(Validated {
        batch,
        record_count,
        max_timestamp,
        max_timestamp_offset_delta,
        is_misnumbered: walk.is_misnumbered,
        needs_recompression: walk.needs_recompression,
        decompressed_bytes,
    })
}

/// Checks the header by itself.
fn check_header(header: &BatchHeader, options: &ValidationOptions) -> Result<(), ValidationError> {
    if header.base_offset() != Offset::ZERO {
        return Err(ValidationError::BaseOffset { base_offset: header.base_offset() });
    }
    let (record_count, last_offset_delta) = (header.record_count(), header.last_offset_delta());
    if record_count <= 0 || record_count - 1 != last_offset_delta {
        return Err(ValidationError::RecordCount { record_count, last_offset_delta });
    }
    let attributes = header.attributes();
    // Kafka refuses the bit in these two cases, and clears it in all others.
    if attributes.timestamp_type() == TimestampType::LogAppendTime
        && (options.timestamp_type == TimestampType::LogAppendTime
            || header.max_timestamp() == Timestamp::NONE)
    {
        return Err(ValidationError::AppendTimeFromClient);
    }
    if options.origin == Origin::Client && attributes.is_control() {
        return Err(ValidationError::ControlBatch);
    }
    check_producer(header)
}

/// Control batches have no sequence; everything else of an idempotent producer has one.
fn check_producer(header: &BatchHeader) -> Result<(), ValidationError> {
    let epoch_known = header.producer_epoch().0 >= 0;
    let sequence_known = header.base_sequence() >= 0;
    let legal = if header.has_producer_id() {
        epoch_known && sequence_known != header.attributes().is_control()
    } else {
        !header.attributes().is_transactional()
    };
    if legal {
        return Ok(());
    }
    Err(ValidationError::Producer {
        producer_id: header.producer_id(),
        producer_epoch: header.producer_epoch(),
        base_sequence: header.base_sequence(),
    })
}

/// Walks over all records; returns also their size in bytes.
fn walk_records(
    batch: &RecordBatch<'_>,
    codec: Codec,
    options: &ValidationOptions,
    memory: &mut CodecMemory,
) -> Result<(Walk, u64), ValidationError> {
    let payload = batch.payload();
    if codec == Codec::None {
        let mut records = payload;
        return Ok((Walk::over(&mut records, batch, options)?, payload.len() as u64));
    }
    let memory_taken = std::mem::take(memory);
    let decompressor =
        Decompressor::with_memory(codec, payload, options.decompressed_bytes_max, memory_taken)
            .map_err(BatchError::from)?;
    let mut records = Stream::new(decompressor);
    let walk = walk_stream(&mut records, batch, options);
    let decompressed_bytes = records.produced();
    let needs_recompression = walk.is_ok() && records.needs_recompression();
    *memory = records.into_memory();
    Ok((Walk { needs_recompression, ..walk? }, decompressed_bytes))
}

fn walk_stream(
    records: &mut Stream<'_>,
    batch: &RecordBatch<'_>,
    options: &ValidationOptions,
) -> Result<Walk, ValidationError> {
    records.refill().map_err(|fault| BatchError::at(0, fault))?;
    if starts_with_batch(records.at_hand()) {
        return Err(ValidationError::NestedBatch);
    }
    Walk::over(records, batch, options)
}

/// Whether decompressed `records` begin with a batch header. A record never starts with a zero byte, since
/// that would be its length.
fn starts_with_batch(records: &[u8]) -> bool {
    records.first() == Some(&0) && records.get(MAGIC_AT).is_some_and(|magic| *magic <= 2)
}

/// The requirements for the records, and the state after those read so far.
struct Walk {
    key_required: bool,
    /// The positions of the records that lack a required key.
    keyless: Vec<u32>,
    record_len_max: usize,
    base_timestamp: Timestamp,
    /// The oldest and the newest timestamp allowed; `None` if the records' own do not matter.
    bounds: Option<(Timestamp, Timestamp)>,
    max_timestamp: Timestamp,
    max_timestamp_offset_delta: i32,
    is_misnumbered: bool,
    needs_recompression: bool,
}

impl Walk {
    fn over<S: Source>(
        records: &mut S,
        header: &BatchHeader,
        options: &ValidationOptions,
    ) -> Result<Self, ValidationError> {
        let mut walk = Self::new(header, options);
        let count = header.record_count();
        for index in 0..count {
            match scan::next(records) {
                Ok(shape) => walk.check(index, &shape)?,
                Err(fault) => return Err(BatchError::at(index.cast_unsigned(), fault).into()),
            }
        }
        let more = !records.at_hand().is_empty()
            || records.refill().map_err(|fault| BatchError::at(count.cast_unsigned(), fault))?;
        if more {
            return Err(BatchError::Surplus { count }.into());
        }
        match walk.keyless.is_empty() {
            true => Ok(walk),
            false => Err(ValidationError::KeyRequired { indexes: walk.keyless.into() }),
        }
    }

    fn new(header: &BatchHeader, options: &ValidationOptions) -> Self {
        let oldest = match options.timestamp_before_max_ms {
            // The default means no limit, although the earliest timestamps are further away than that.
            i64::MAX => i64::MIN,
            before_max_ms => options.now.0.saturating_sub(before_max_ms),
        };
        let newest = options.now.0.saturating_add(options.timestamp_after_max_ms);
        let own_time = options.timestamp_type == TimestampType::CreateTime;
        Self {
            key_required: options.key_required,
            keyless: Vec::new(),
            record_len_max: match header.attributes().compression() {
                Ok(Codec::None) | Err(_) => usize::MAX,
                Ok(_) => options.decompressed_record_bytes_max as usize,
            },
            base_timestamp: header.base_timestamp(),
            bounds: own_time.then_some((Timestamp(oldest), Timestamp(newest))),
            max_timestamp: Timestamp(i64::MIN),
            max_timestamp_offset_delta: 0,
            is_misnumbered: false,
            needs_recompression: false,
        }
    }

    #[inline]
    fn check(&mut self, position: i32, shape: &Shape) -> Result<(), ValidationError> {
        let index = position.cast_unsigned();
        self.is_misnumbered |= shape.offset_delta != position;
        if self.key_required && !shape.has_key && self.keyless.len() < RECORDS_NAMED_MAX {
            self.keyless.push(index);
        }
        if shape.len > self.record_len_max {
            return Err(ValidationError::RecordTooLong { index, len: shape.len, max: self.record_len_max });
        }
        let Some((oldest, newest)) = self.bounds else { return Ok(()) };
        let timestamp_delta = shape.timestamp_delta;
        let Some(timestamp) = self.base_timestamp.0.checked_add(timestamp_delta).map(Timestamp) else {
            let error = RecordError::TimestampDelta { timestamp_delta };
            return Err(BatchError::Record { index, error }.into());
        };
        if !(oldest..=newest).contains(&timestamp) && timestamp != Timestamp::NONE {
            return Err(ValidationError::Timestamp { index, timestamp });
        }
        if timestamp > self.max_timestamp {
            self.max_timestamp = timestamp;
            self.max_timestamp_offset_delta = position;
        }
        Ok(())
    }
}
