//! Checks a chunk, and finds batches and records in it.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::{AbortedTxn, TimestampedOffset};
use klamm_record::{Batches, RecordBatch};
use klamm_types::{Offset, Timestamp};

use super::index::overlapping;
use super::{FormatError, SegmentIndex};

/// The number of bytes between two *seek points*, the batches whose positions are remembered. A search starts
/// at a seek point, so it need not parse the whole chunk.
const SEEK_INTERVAL: usize = 16 << 10;
/// The maximum decompressed size of a batch whose timestamps are read, as in the local log.
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 31;

/// Whole batches that match their checksum, with the aborted transactions that overlap them.
#[derive(Debug)]
pub struct Chunk {
    bytes: Bytes,
    /// The base offset and the byte position of one batch in every [`SEEK_INTERVAL`] bytes.
    seek_points: Vec<(Offset, usize)>,
    end: Offset,
    aborted: Vec<AbortedTxn>,
}

/// Which batches a read wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    /// The read starts with the batch that contains the start, and includes no batch that begins at or after
    /// the end.
    pub offsets: Range<Offset>,
    pub bytes_max: usize,
    /// Whether the first batch is returned even if it exceeds `bytes_max`.
    pub at_least_one: bool,
    /// Whether to hide batches without records, as [`klamm_log::LogReader::read_for_consumer`] does.
    pub for_consumer: bool,
}

/// The result of a [`Selection`] in one chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChunkSlice {
    /// The selected batches are at `bytes`, and the next read begins at `end`. The range is empty if the
    /// first batch is too large.
    Batches { bytes: Range<usize>, end: Offset },
    /// There is nothing to return below `end`. If batches without records were skipped, the last of them
    /// begins at `last_empty`.
    Nothing { end: Offset, last_empty: Option<Offset> },
}

impl Selection {
    /// Selects the batches as they are stored, without hiding any, and at least one.
    pub fn all(offsets: Range<Offset>, bytes_max: usize) -> Self {
        Self { offsets, bytes_max, at_least_one: true, for_consumer: false }
    }
}

impl Chunk {
    /// Checks the [`bytes`](super::ChunkEntry::bytes) of the chunk with this number.
    pub fn decode(index: &SegmentIndex, number: usize, bytes: Bytes) -> Result<Self, FormatError> {
        let entry = index.chunks.get(number).ok_or(FormatError::Inconsistent)?;
        if bytes.len() != entry.len as usize || crc32c::crc32c(&bytes) != entry.crc {
            return Err(FormatError::Checksum { part: "batches" });
        }
        let mut seek_points: Vec<(Offset, usize)> = Vec::new();
        let mut position = 0;
        let mut end = None;
        for batch in Batches::new(&bytes) {
            let batch = batch?;
            if seek_points.last().is_none_or(|(_, point)| position - point >= SEEK_INTERVAL) {
                seek_points.push((batch.base_offset(), position));
            }
            position += batch.size();
            end = Some(batch.next_offset());
        }
        let Some(&(start, _)) = seek_points.first().filter(|_| end == Some(entry.end)) else {
            return Err(FormatError::Inconsistent);
        };
        Ok(Self {
            bytes,
            seek_points,
            end: entry.end,
            aborted: overlapping(&index.aborted, start..entry.end),
        })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The memory that the chunk takes.
    pub fn weight(&self) -> usize {
        self.bytes.len() + size_of_val(self.seek_points.as_slice()) + size_of_val(self.aborted.as_slice())
    }

    /// The aborted transactions that overlap `offsets`, by first offset.
    pub fn aborted_in(&self, offsets: Range<Offset>) -> Vec<AbortedTxn> {
        overlapping(&self.aborted, offsets)
    }

    pub fn select(&self, selection: &Selection) -> ChunkSlice {
        let is_hidden = |batch: &RecordBatch<'_>| selection.for_consumer && batch.record_count() == 0;
        let mut batches = self.batches(selection.offsets.clone()).peekable();
        let mut last_empty = None;
        while let Some((_, batch)) = batches.next_if(|(_, batch)| is_hidden(batch)) {
            last_empty = Some(batch.base_offset());
        }
        let Some(&(start, _)) = batches.peek() else {
            return ChunkSlice::Nothing { end: self.end.min(selection.offsets.end), last_empty };
        };
        let mut bytes = start..start;
        let mut end = selection.offsets.start;
        let mut follows_empty = false;
        for (_, batch) in batches {
            let fits = bytes.len() + batch.size() <= selection.bytes_max
                || (bytes.is_empty() && selection.at_least_one);
            if !fits || (follows_empty && is_hidden(&batch)) {
                break;
            }
            follows_empty = is_hidden(&batch);
            bytes.end += batch.size();
            end = batch.next_offset();
        }
        ChunkSlice::Batches { bytes, end }
    }

    /// The first record in `offsets` whose timestamp is `target` or later. May decompress batches.
    pub fn first_at(
        &self,
        offsets: Range<Offset>,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, FormatError> {
        for (_, batch) in self.batches(offsets.clone()).filter(|(_, batch)| batch.max_timestamp() >= target) {
            let mut records = batch.records(DECOMPRESSED_BYTES_MAX)?;
            while let Some(record) = records.next_record()? {
                if offsets.contains(&record.offset) && record.timestamp >= target {
                    return Ok(Some(TimestampedOffset {
                        timestamp: record.timestamp,
                        offset: record.offset,
                        leader_epoch: batch.leader_epoch(),
                    }));
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the records from `start` on. May decompress the batch that contains `start`.
    pub fn max_timestamp_from(&self, start: Offset) -> Result<Timestamp, FormatError> {
        let mut max = Timestamp::NONE;
        for (_, batch) in self.batches(start..self.end).filter(|(_, batch)| batch.record_count() > 0) {
            if batch.base_offset() >= start {
                max = max.max(batch.max_timestamp());
                continue;
            }
            let mut records = batch.records(DECOMPRESSED_BYTES_MAX)?;
            while let Some(record) = records.next_record()? {
                if record.offset >= start {
                    max = max.max(record.timestamp);
                }
            }
        }
        Ok(max)
    }

    /// The batches that overlap `offsets`, with their positions.
    fn batches(&self, offsets: Range<Offset>) -> impl Iterator<Item = (usize, RecordBatch<'_>)> {
        let point = self.seek_points.partition_point(|(base, _)| *base <= offsets.start);
        let mut position = self.seek_points[point.saturating_sub(1)].1;
        // No batch can fail to parse, since `decode` has parsed them all.
        let batches = Batches::new(&self.bytes[position..]).map_while(Result::ok);
        let placed = batches.map(move |batch| {
            position += batch.size();
            (position - batch.size(), batch)
        });
        placed
            .skip_while(move |(_, batch)| batch.last_offset() < offsets.start)
            .take_while(move |(_, batch)| batch.base_offset() < offsets.end)
    }
}
