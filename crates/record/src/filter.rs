//! Removes records from a batch, for log compaction.
//!
//! The offsets, sequences, producer and leader epoch of a batch do not change, so that its header still covers the
//! removed records. Memory is limited to that of the codecs and one bit per record: keys and values are never
//! buffered completely.

use klamm_types::{Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::batch::RecordBatch;
use crate::builder::{self, BuildError};
use crate::compression::compress::Compressor;
use crate::compression::decompress::{CodecMemory, Decompressor};
use crate::compression::recompress::RecompressError;
use crate::compression::{Codec, Compression};
use crate::error::{BatchError, Fault, RecordError};
use crate::header::{
    ATTRIBUTES_AT, Attributes, BASE_SEQUENCE_AT, BASE_TIMESTAMP_AT, BatchHeader, HEADER_LEN,
    MAX_TIMESTAMP_AT, PRODUCER_EPOCH_AT, PRODUCER_ID_AT, RECORD_COUNT_AT, TimestampType,
};
use crate::scan::{self, Limited, Source, Stream};
use crate::varint::{put_varlong, varlong_len};

/// Records are collected up to this size, then compressed.
const PIECE_LEN: usize = 64 << 10;

/// The data of a record that compaction needs, besides its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordOutline {
    pub offset: Offset,
    /// Whether it has a key.
    pub has_key: bool,
    /// Whether it has a value; otherwise it is a tombstone.
    pub has_value: bool,
}

/// Decides which records of a batch stay.
pub trait RecordVisitor {
    /// Gets the key of the next record: at once, with `is_last`, or in several pieces of any size.
    fn on_key(&mut self, piece: &[u8], is_last: bool);

    /// Whether to keep the record whose key, if it has one, was passed last.
    fn keeps(&mut self, record: RecordOutline) -> bool;
}

/// Removes records from batches, one batch after the other, and reuses its memory.
pub struct BatchFilter {
    memory: CodecMemory,
    /// A bit for each record of the batch that was looked at last: whether it stays.
    kept: Vec<u64>,
    kept_count: i32,
    /// The smallest and the largest timestamp of those that stay.
    min_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

impl Default for BatchFilter {
    fn default() -> Self {
        let (memory, kept) = (CodecMemory::default(), Vec::new());
        Self { memory, kept, kept_count: 0, min_timestamp: Timestamp::NONE, max_timestamp: Timestamp::NONE }
    }
}

impl BatchFilter {
    /// Shows every record of `batch` to `visitor`, and returns how many stay.
    ///
    /// # Errors
    /// [`BatchError`] if the records are malformed or become more than `decompressed_bytes_max` bytes. The CRC is not
    /// checked.
    pub fn select(
        &mut self,
        batch: &RecordBatch<'_>,
        decompressed_bytes_max: u64,
        visitor: &mut impl RecordVisitor,
    ) -> Result<i32, BatchError> {
        let count = batch.record_count();
        let count = u32::try_from(count).map_err(|_| BatchError::RecordCount { count })?;
        self.kept.clear();
        self.kept_count = 0;
        self.min_timestamp = Timestamp(i64::MAX);
        self.max_timestamp = Timestamp(i64::MIN);
        if count == 0 {
            return Ok(0);
        }
        match batch.attributes().compression()? {
            Codec::None => self.walk(&mut batch.payload(), batch, count, visitor)?,
            codec => {
                let mut records = stream(&mut self.memory, codec, batch, decompressed_bytes_max)?;
                let walked = self.walk(&mut records, batch, count, visitor);
                self.memory = records.into_memory();
                walked?;
            }
        }
        Ok(self.kept_count)
    }

    fn walk<S: Source>(
        &mut self,
        records: &mut S,
        header: &BatchHeader,
        count: u32,
        visitor: &mut impl RecordVisitor,
    ) -> Result<(), BatchError> {
        let append_time = match header.attributes().timestamp_type() {
            TimestampType::LogAppendTime => Some(header.max_timestamp()),
            TimestampType::CreateTime => None,
        };
        for index in 0..count {
            let record = scan::next_keyed(records, |piece, is_last| visitor.on_key(piece, is_last))
                .map_err(|fault| BatchError::at(index, fault))?;
            if record.offset_delta < 0 || record.offset_delta > header.last_offset_delta() {
                let error = RecordError::OffsetDelta { offset_delta: record.offset_delta };
                return Err(BatchError::Record { index, error });
            }
            if index.is_multiple_of(u64::BITS) {
                self.kept.push(0);
            }
            let offset = Offset(header.base_offset().0 + i64::from(record.offset_delta));
            let outline = RecordOutline { offset, has_key: record.has_key, has_value: record.has_value };
            if visitor.keeps(outline) {
                if let Some(word) = self.kept.last_mut() {
                    *word |= 1 << (index % u64::BITS);
                }
                self.kept_count += 1;
                let own_time = header.base_timestamp().0.saturating_add(record.timestamp_delta);
                let timestamp = append_time.unwrap_or(Timestamp(own_time));
                self.min_timestamp = self.min_timestamp.min(timestamp);
                self.max_timestamp = self.max_timestamp.max(timestamp);
            }
        }
        let more = !records.at_hand().is_empty()
            || records.refill().map_err(|fault| BatchError::at(count, fault))?;
        if more { Err(BatchError::Surplus { count: header.record_count() }) } else { Ok(()) }
    }

    /// Whether the records that [`select`](Self::select) has kept can be written with this delete horizon. Their
    /// timestamps are stored as distances from it, which must fit into 64 bits.
    pub fn fits_horizon(&self, horizon: Timestamp) -> bool {
        self.min_timestamp.0.checked_sub(horizon.0).is_some()
    }

    /// Appends to `output` the batch that [`select`](Self::select) was given last, with the records that stay, under the same
    /// codec. With a `delete_horizon` the batch gets that; otherwise it keeps the one it has, if any.
    ///
    /// # Errors
    /// [`RecompressError`]; `output` is then as before.
    pub fn write(
        &mut self,
        batch: &RecordBatch<'_>,
        delete_horizon: Option<Timestamp>,
        output: &mut Vec<u8>,
    ) -> Result<(), RecompressError> {
        if self.kept_count == 0 {
            output.extend_from_slice(&empty_batch(batch, true));
            return Ok(());
        }
        let mut bytes = Vec::new();
        bytes.extend_from_slice(batch.bytes().get(..HEADER_LEN).unwrap_or_default());
        let copy = RecordCopy {
            // A delete horizon replaces the base timestamp, so the records' deltas must be recomputed. With
            // `LogAppendTime` the deltas are not used.
            rebase: delete_horizon
                .filter(|_| batch.attributes().timestamp_type() == TimestampType::CreateTime)
                .map(|horizon| (batch.base_timestamp(), horizon)),
            kept: &self.kept,
            left: self.kept_count,
        };
        match batch.attributes().compression()? {
            Codec::None => copy.run(&mut batch.payload(), &mut bytes, |_| Ok(()))?,
            codec => {
                // `select` has already checked the limit on the decompressed size.
                let mut records = stream(&mut self.memory, codec, batch, u64::MAX)?;
                let mut compressor = Compressor::new(Compression::from(codec), bytes)?;
                let mut piece = Vec::new();
                let copied = copy.run(&mut records, &mut piece, |piece| {
                    if piece.len() >= PIECE_LEN {
                        compressor.write(piece)?;
                        piece.clear();
                    }
                    Ok(())
                });
                self.memory = records.into_memory();
                copied?;
                compressor.write(&piece)?;
                bytes = compressor.finish()?;
            }
        }
        if let Some(horizon) = delete_horizon {
            let attributes = batch.attributes().0 | Attributes::DELETE_HORIZON;
            builder::put(&mut bytes, ATTRIBUTES_AT, attributes.to_be_bytes());
            builder::put(&mut bytes, BASE_TIMESTAMP_AT, horizon.0.to_be_bytes());
        }
        builder::put(&mut bytes, MAX_TIMESTAMP_AT, self.max_timestamp.0.to_be_bytes());
        builder::put(&mut bytes, RECORD_COUNT_AT, self.kept_count.to_be_bytes());
        builder::write_checksum(&mut bytes)?;
        output.extend_from_slice(&bytes);
        Ok(())
    }
}

/// The records of a compressed batch, decompressed in `memory`, which the stream gives back.
fn stream<'a>(
    memory: &mut CodecMemory,
    codec: Codec,
    batch: &RecordBatch<'a>,
    decompressed_bytes_max: u64,
) -> Result<Stream<'a>, BatchError> {
    let memory = std::mem::take(memory);
    let decompressor = Decompressor::with_memory(codec, batch.payload(), decompressed_bytes_max, memory)?;
    Ok(Stream::new(decompressor))
}

/// Copies the records that stay.
struct RecordCopy<'k> {
    kept: &'k [u64],
    /// How many of the records that stay are still to be copied.
    left: i32,
    /// The old and the new base timestamp for the timestamp deltas.
    rebase: Option<(Timestamp, Timestamp)>,
}

impl RecordCopy<'_> {
    /// Appends the records to `output`, and calls `on_record` after each.
    fn run<S: Source>(
        mut self,
        records: &mut S,
        output: &mut Vec<u8>,
        mut on_record: impl FnMut(&mut Vec<u8>) -> Result<(), RecompressError>,
    ) -> Result<(), RecompressError> {
        let mut index = 0;
        while self.left > 0 {
            let at = |fault| BatchError::at(index, fault);
            let len = scan::record_len(records).map_err(at)?;
            let word = self.kept.get((index / u64::BITS) as usize).copied().unwrap_or_default();
            if word >> (index % u64::BITS) & 1 == 0 {
                scan::skip(records, len).map_err(at)?;
            } else {
                self.copy(&mut Limited { source: records, left: len }, output).map_err(at)?;
                on_record(output)?;
                self.left -= 1;
            }
            index += 1;
        }
        Ok(())
    }

    fn copy<S: Source>(&self, record: &mut Limited<'_, S>, output: &mut Vec<u8>) -> Result<(), Fault> {
        if let Some((old_base, new_base)) = self.rebase {
            let old_delta = scan::timestamp_delta(record)?;
            let timestamp = i128::from(old_base.0) + i128::from(old_delta);
            let Ok(delta) = i64::try_from(timestamp - i128::from(new_base.0)) else {
                return Err(RecordError::TimestampDelta { timestamp_delta: old_delta }.into());
            };
            put_varlong(output, (1 + varlong_len(delta) + record.left) as i64);
            output.push(0);
            put_varlong(output, delta);
        } else {
            put_varlong(output, record.left as i64);
        }
        let len = record.left;
        scan::take_pieces(record, len, |piece, _| output.extend_from_slice(piece))
    }
}

/// A copy of `batch` that has no producer and is not transactional. It gets a new CRC, so check the old one first.
pub fn without_producer(batch: &RecordBatch<'_>) -> Result<Vec<u8>, BuildError> {
    let mut bytes = batch.bytes().to_vec();
    clear_producer(&mut bytes);
    builder::put(
        &mut bytes,
        ATTRIBUTES_AT,
        (batch.attributes().0 & !Attributes::TRANSACTIONAL).to_be_bytes(),
    );
    builder::write_checksum(&mut bytes)?;
    Ok(bytes)
}

fn clear_producer(bytes: &mut [u8]) {
    builder::put(bytes, PRODUCER_ID_AT, ProducerId::NONE.0.to_be_bytes());
    builder::put(bytes, PRODUCER_EPOCH_AT, ProducerEpoch::NONE.0.to_be_bytes());
    builder::put(bytes, BASE_SEQUENCE_AT, (-1i32).to_be_bytes());
}

/// A batch without records that replaces another one. It has the same offsets and leader epoch, and with
/// `of_producer` also the producer and its sequences. Otherwise it has no producer and is not transactional.
///
/// It is uncompressed, with base timestamp -1 and the max timestamp of the original.
pub fn empty_batch(batch: &RecordBatch<'_>, of_producer: bool) -> [u8; HEADER_LEN] {
    let header = batch.bytes();
    let mut bytes: [u8; HEADER_LEN] = std::array::from_fn(|i| header.get(i).copied().unwrap_or_default());
    let mut attributes = batch.attributes().with_codec(Codec::None).0 & !Attributes::DELETE_HORIZON;
    if !of_producer {
        attributes &= !Attributes::TRANSACTIONAL;
        clear_producer(&mut bytes);
    }
    builder::put(&mut bytes, ATTRIBUTES_AT, attributes.to_be_bytes());
    builder::put(&mut bytes, BASE_TIMESTAMP_AT, Timestamp::NONE.0.to_be_bytes());
    builder::put(&mut bytes, RECORD_COUNT_AT, 0i32.to_be_bytes());
    // Only a batch of more than 2^31 bytes cannot be sealed.
    let sealed: Result<(), BuildError> = builder::write_checksum(&mut bytes);
    debug_assert_eq!(sealed, Ok(()));
    bytes
}
