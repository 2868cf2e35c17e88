//! Turns batches into the objects of a remote segment, and computes the pointer that commits it.
//!
//! `crate::segment` has the layout.

use std::mem;

use bytes::Bytes;
use klamm_log::AbortedTxn;
use klamm_record::Batches;
use klamm_types::{LeaderEpoch, Offset, SegmentName, SegmentRef, TierPointer, Timestamp};

use super::encoding::Owner;
use super::index::overlapping;
use super::{
    ChunkEntry, FormatError, Manifest, PAGE_SEGMENTS, PIECE_BYTES, PartitionKey, SegmentEntry, SegmentIndex,
    Trailer,
};

/// The maximum size of a chunk, unless it consists of a single larger batch.
pub const CHUNK_BYTES: usize = 2 << 20;

/// An object to store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    pub key: String,
    pub bytes: Bytes,
}

/// What the log knows about the end of the uploaded range.
#[derive(Clone, Debug)]
pub struct SegmentEnd {
    /// The offset after the range. Compaction may have left no batch just below it.
    pub end: Offset,
    /// The leader epoch of the offset before `end`.
    pub last_epoch: LeaderEpoch,
    /// Every aborted transaction that overlaps the range, even if its marker comes later.
    pub aborted: Vec<AbortedTxn>,
    /// The leader epochs and producers at `end`.
    pub state: Bytes,
    pub now: Timestamp,
}

#[derive(Clone, Debug)]
pub struct WrittenSegment {
    /// The objects that [`SegmentWriter::push`] has not returned.
    pub pieces: Vec<Piece>,
    /// The pointer to propose once all objects are stored.
    pub pointer: TierPointer,
    pub trailer: Trailer,
}

/// Builds one segment. It holds at most one piece in memory, however large the segment is.
#[derive(Debug)]
pub struct SegmentWriter {
    partition: PartitionKey,
    name: SegmentName,
    start: Offset,
    chunks: Vec<ChunkEntry>,
    /// The bytes of the piece that is not full yet.
    piece: Vec<u8>,
    piece_number: u64,
    chunk_bytes: usize,
    page_segments: usize,
}

impl SegmentWriter {
    /// Begins a segment at `start`, which may lie inside its first batch. The sequence of `name` is that of
    /// the next pointer.
    pub fn new(partition: PartitionKey, name: SegmentName, start: Offset) -> Self {
        Self {
            partition,
            name,
            start,
            chunks: Vec::new(),
            piece: Vec::new(),
            piece_number: 0,
            chunk_bytes: CHUNK_BYTES,
            page_segments: PAGE_SEGMENTS,
        }
    }

    /// Sets smaller chunks and pages than usual, so that tests get many of them from little data. Readers do
    /// not depend on the sizes.
    #[must_use]
    pub fn with_sizes(self, chunk_bytes: usize, page_segments: usize) -> Self {
        Self { chunk_bytes, page_segments, ..self }
    }

    /// Adds whole batches, whose CRCs the caller has checked. Returns the objects that they complete.
    ///
    /// # Errors
    /// Fails if a batch is incomplete or out of order. The writer must be dropped then.
    pub fn push(&mut self, batches: &[u8]) -> Result<Vec<Piece>, FormatError> {
        for batch in Batches::new(batches) {
            let batch = batch?;
            let last = self.chunks.last();
            let offset = if last.is_some() { batch.base_offset() } else { batch.last_offset() };
            let expected = last.map_or(self.start, |last| last.end);
            if offset < expected {
                return Err(FormatError::OutOfOrder { offset, expected });
            }
            let mut chunk =
                match self.chunks.pop_if(|last| last.len as usize + batch.size() <= self.chunk_bytes) {
                    Some(open) => open,
                    None => ChunkEntry {
                        position: self.batches_len(),
                        len: 0,
                        crc: 0,
                        end: expected,
                        max_timestamp: Timestamp::NONE,
                    },
                };
            chunk.len += batch.size() as u32;
            chunk.crc = crc32c::crc32c_append(chunk.crc, batch.bytes());
            chunk.end = batch.next_offset();
            // A batch that compaction has emptied keeps a timestamp, for which a lookup would find no record.
            if batch.record_count() > 0 {
                chunk.max_timestamp = chunk.max_timestamp.max(batch.max_timestamp());
            }
            self.chunks.push(chunk);
        }
        Ok(self.append(batches))
    }

    /// The size of the batches so far.
    pub fn batches_len(&self) -> u64 {
        self.chunks.last().map_or(0, |last| last.bytes().end)
    }

    /// Adds the trailer, and computes the new pointer.
    ///
    /// `previous` is the committed pointer with the manifest of its newest segment. Without it, or if this
    /// segment begins above its end, the new pointer has only this segment. The fields that do not describe
    /// segments are copied from `previous`.
    ///
    /// # Errors
    /// Fails if the range is empty, does not contain its batches, or overlaps `previous`.
    pub fn finish(
        mut self,
        mut end: SegmentEnd,
        previous: Option<(&TierPointer, &Manifest)>,
    ) -> Result<WrittenSegment, FormatError> {
        let expected = self.chunks.last().map_or(self.start.next(), |last| last.end);
        if end.end < expected {
            return Err(FormatError::OutOfOrder { offset: end.end, expected });
        }
        let committed = previous.map_or(TierPointer::EMPTY, |(pointer, _)| *pointer);
        let previous = self.predecessor(previous)?;
        let mut entry = SegmentEntry {
            segment: SegmentRef { name: self.name, batches_len: self.batches_len(), trailer_len: 0 },
            index_len: 0,
            chunk_count: self.chunks.len() as u32,
            start: self.start,
            end: end.end,
            max_timestamp: self
                .chunks
                .iter()
                .map(|chunk| chunk.max_timestamp)
                .fold(Timestamp::NONE, Ord::max),
            written_at: end.now,
        };
        end.aborted.sort_unstable_by_key(|txn| txn.first_offset);
        end.aborted.dedup();
        let aborted = overlapping(&end.aborted, self.start..end.end);
        let manifest =
            previous.map(|(pointer, manifest)| manifest.continued(pointer.start, self.page_segments));
        let mut trailer = Trailer {
            index: SegmentIndex { chunks: mem::take(&mut self.chunks), aborted },
            state: end.state,
            manifest: manifest.unwrap_or_default(),
        };

        // The trailer contains its own length, so a first encoding measures it.
        let owner = Owner(self.partition, self.name);
        trailer.manifest.recent.push(entry);
        let (draft, index_len) = trailer.encode(owner);
        let len = draft.len();
        entry.segment.trailer_len = u32::try_from(len).map_err(|_| FormatError::TooLarge { len })?;
        entry.index_len = index_len as u32;
        trailer.manifest.recent.pop();
        trailer.manifest.recent.push(entry);

        let mut pieces = self.append(&trailer.encode(owner).0);
        if !self.piece.is_empty() {
            pieces.push(self.take_piece());
        }
        let pointer = next_pointer(committed, previous.is_some(), &entry, end.last_epoch);
        Ok(WrittenSegment { pieces, pointer, trailer })
    }

    /// Returns `previous` if this segment continues its records.
    fn predecessor<'a>(
        &self,
        previous: Option<(&'a TierPointer, &'a Manifest)>,
    ) -> Result<Option<(&'a TierPointer, &'a Manifest)>, FormatError> {
        let Some((pointer, manifest)) = previous.filter(|(pointer, _)| pointer.newest.is_some()) else {
            return Ok(None);
        };
        if manifest.recent.last().map(|last| last.segment) != pointer.newest {
            return Err(FormatError::Inconsistent);
        }
        if self.start < pointer.end {
            return Err(FormatError::OutOfOrder { offset: self.start, expected: pointer.end });
        }
        Ok(previous.filter(|_| self.start == pointer.end))
    }

    fn append(&mut self, mut bytes: &[u8]) -> Vec<Piece> {
        const FULL: usize = PIECE_BYTES as usize;
        let mut pieces = Vec::new();
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(FULL - self.piece.len()));
            // The capacity grows in powers of two, which never exceed a piece. Doubling another size could.
            let capacity = (self.piece.len() + now.len()).next_power_of_two();
            self.piece.reserve_exact(capacity - self.piece.len());
            self.piece.extend_from_slice(now);
            if self.piece.len() == FULL {
                pieces.push(self.take_piece());
            }
            bytes = later;
        }
        pieces
    }

    fn take_piece(&mut self) -> Piece {
        let key = self.partition.key(self.name, self.piece_number);
        self.piece_number += 1;
        Piece { key, bytes: mem::take(&mut self.piece).into() }
    }
}

fn next_pointer(
    previous: TierPointer,
    continues: bool,
    entry: &SegmentEntry,
    last_epoch: LeaderEpoch,
) -> TierPointer {
    let alone = TierPointer {
        sequence: entry.segment.name.sequence,
        newest: Some(entry.segment),
        start: entry.start,
        end: entry.end,
        last_epoch,
        bytes: entry.segment.batches_len,
        oldest_timestamp: entry.retention_timestamp(),
        max_timestamp: entry.max_timestamp,
        ..previous
    };
    if !continues {
        return alone;
    }
    TierPointer {
        start: previous.start,
        bytes: previous.bytes + alone.bytes,
        oldest_timestamp: previous.oldest_timestamp,
        max_timestamp: previous.max_timestamp.max(alone.max_timestamp),
        ..alone
    }
}
