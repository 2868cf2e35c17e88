//! The index of a remote segment: its chunks, and the aborted transactions that overlap it.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use klamm_log::AbortedTxn;
use klamm_types::{Offset, ProducerId, Timestamp};

use super::encoding::{Owner, get_list, put_list};
use super::{FormatError, PartitionKey, SegmentEntry};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkEntry {
    /// The position of the chunk's first byte in the segment.
    pub position: u64,
    pub len: u32,
    /// The CRC-32C of the whole chunk. A batch's own checksum leaves out its offset and its leader epoch.
    pub crc: u32,
    /// The offset after the chunk's last batch.
    pub end: Offset,
    /// The largest timestamp; [`Timestamp::NONE`] if no record has one.
    pub max_timestamp: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SegmentIndex {
    pub chunks: Vec<ChunkEntry>,
    /// The aborted transactions that overlap the segment, ordered by first offset. They include those whose
    /// markers are in later segments, so a reader never needs another index.
    pub aborted: Vec<AbortedTxn>,
}

impl ChunkEntry {
    /// The range of the chunk's bytes in the segment.
    pub fn bytes(&self) -> Range<u64> {
        self.position..self.position + u64::from(self.len)
    }
}

impl SegmentIndex {
    /// Decodes the [`index_bytes`](SegmentEntry::index_bytes) of a segment.
    pub fn decode(
        partition: PartitionKey,
        entry: &SegmentEntry,
        mut bytes: &[u8],
    ) -> Result<Self, FormatError> {
        let mut payload = Owner(partition, entry.segment.name).take_section(&mut bytes, "index")?;
        let mut chunks = get_list(&mut payload, |bytes| {
            Ok(ChunkEntry {
                position: 0,
                len: bytes.try_get_u32()?,
                crc: bytes.try_get_u32()?,
                end: Offset(bytes.try_get_i64()?),
                max_timestamp: Timestamp(bytes.try_get_i64()?),
            })
        })?;
        let aborted = get_list(&mut payload, |bytes| {
            Ok(AbortedTxn {
                producer_id: ProducerId(bytes.try_get_i64()?),
                first_offset: Offset(bytes.try_get_i64()?),
                last_offset: Offset(bytes.try_get_i64()?),
                last_stable_offset: Offset(bytes.try_get_i64()?),
            })
        })?;
        let mut position = 0;
        let mut end = entry.start;
        for chunk in &mut chunks {
            if !end.advance_to(chunk.end) {
                return Err(FormatError::Inconsistent);
            }
            chunk.position = position;
            position += u64::from(chunk.len);
        }
        let fits = position == entry.segment.batches_len && end <= entry.end;
        if fits && bytes.is_empty() { Ok(Self { chunks, aborted }) } else { Err(FormatError::Inconsistent) }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_list(out, &self.chunks, |chunk, out| {
            out.put_u32(chunk.len);
            out.put_u32(chunk.crc);
            out.put_i64(chunk.end.0);
            out.put_i64(chunk.max_timestamp.0);
        });
        put_list(out, &self.aborted, |txn, out| {
            out.put_i64(txn.producer_id.0);
            out.put_i64(txn.first_offset.0);
            out.put_i64(txn.last_offset.0);
            out.put_i64(txn.last_stable_offset.0);
        });
    }

    /// The position of the first chunk that ends after `offset`. `None` if compaction has removed all batches
    /// from there on.
    pub fn chunk_for(&self, offset: Offset) -> Option<usize> {
        let number = self.chunks.partition_point(|chunk| chunk.end <= offset);
        (number < self.chunks.len()).then_some(number)
    }
}

/// Returns the transactions that have records or their marker in `offsets`. `aborted` must be sorted by first
/// offset.
pub(super) fn overlapping(aborted: &[AbortedTxn], offsets: Range<Offset>) -> Vec<AbortedTxn> {
    let begun = aborted.iter().take_while(|txn| txn.first_offset < offsets.end);
    begun.filter(|txn| txn.last_offset >= offsets.start).copied().collect()
}
