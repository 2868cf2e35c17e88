//! Reads remote records by offset, and prefetches chunks for readers that continue where they stopped.
//!
//! A read starts from the segment that the partition's pointer names. That segment's manifest, or an older
//! page of it, gives the segment with the offset. Its index then gives the chunk (see `crate::segment`).

use std::collections::HashMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use klamm_log::AbortedTxn;
use klamm_types::{Offset, SegmentRef, TierPointer};

use super::load::{PartLoad, PartValue};
use super::parts::{CHUNK_PIN, Lease};
use super::{LoadWaiter, NotReady, Remote, RemoteError, RemoteRange};
use crate::cache::Load as _;
use crate::segment::{CHUNK_BYTES, ChunkSlice, PartitionKey, SegmentEntry, Selection};

/// The bounds of how far ahead of a reader chunks are loaded. Within them, the distance is a quarter of what
/// the reader has read so far, which limits the waste if it stops.
const PREFETCH_BYTES: Range<u64> = 2 * CHUNK_BYTES as u64..8 * CHUNK_BYTES as u64;
/// The maximum number of parts that are prefetched, which matters if segments are small.
const PREFETCH_PARTS_MAX: usize = 16;
/// How long a chunk is kept from eviction after a reader's first read. It is short, since many readers only
/// look at one record.
const FIRST_READ_PIN: Duration = Duration::from_secs(3);
/// At least this many readers are remembered, and at most twice as many.
const RUNS_MIN: usize = 8192;

/// The result of a read: whole batches of one chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteRead {
    /// The batches, which count against the cache until they are dropped. They are empty if the first batch
    /// is too large, or if there is none.
    pub records: Bytes,
    /// Where the batches are, so that a slow client can get them again without keeping them in the cache.
    /// `None` if there are none.
    pub range: Option<RemoteRange>,
    /// The size of the whole chunk, which the records keep in the cache.
    pub held_bytes: usize,
    /// The aborted transactions that overlap the records, ordered by first offset.
    pub aborted: Vec<AbortedTxn>,
    /// The offset at which the next read begins.
    pub end: Offset,
    /// Set if the read has skipped only batches without records, to an offset in the last of them. The
    /// caller may serve that batch, so that the consumer's position advances.
    pub last_empty: Option<Offset>,
}

/// Recognises sequential readers: it maps the offset that each will ask for next to the bytes that it has
/// read in a row.
#[derive(Default)]
pub(super) struct Runs {
    newer: HashMap<(PartitionKey, Offset), u64>,
    older: HashMap<(PartitionKey, Offset), u64>,
}

impl Runs {
    fn at(&self, partition: PartitionKey, offset: Offset) -> u64 {
        let key = (partition, offset);
        self.newer.get(&key).or_else(|| self.older.get(&key)).copied().unwrap_or(0)
    }

    fn advance(&mut self, partition: PartitionKey, read: Range<Offset>, bytes: u64) {
        self.newer.remove(&(partition, read.start));
        self.older.remove(&(partition, read.start));
        if self.newer.len() >= RUNS_MIN {
            self.older = mem::take(&mut self.newer);
        }
        self.newer.insert((partition, read.end), bytes);
    }
}

impl Remote {
    /// Reads from the batch that contains the start of the selection, or from the next one that compaction
    /// has left.
    pub async fn read(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        selection: Selection,
    ) -> Result<RemoteRead, RemoteError> {
        super::until_ready(|waiter| self.try_read(partition, pointer, &selection, waiter)).await
    }

    /// Reads like [`read`](Self::read), but only from the cache. It starts the loads that are missing, and
    /// `waiter` wakes the caller when it should try again.
    pub fn try_read(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        selection: &Selection,
        waiter: &LoadWaiter,
    ) -> Result<RemoteRead, NotReady<RemoteError>> {
        let start = selection.offsets.start;
        let Some(newest) = pointer.newest.filter(|_| (pointer.start..pointer.end).contains(&start)) else {
            let error = RemoteError::OutOfRange { offset: start, start: pointer.start, end: pointer.end };
            return Err(NotReady::Failed(error));
        };
        let end = selection.offsets.end.min(pointer.end);
        let run = self.0.runs.lock().at(partition, start);
        let walk = Walk { remote: self, partition, newest };
        let pin = if run > 0 { CHUNK_PIN } else { FIRST_READ_PIN };
        let read = walk.read(Selection { offsets: start..end, ..selection.clone() }, pin, waiter);
        let mut next = start;
        if let Ok(read) = &read {
            let len = read.records.len() as u64;
            next = read.end;
            self.0.served_bytes.fetch_add(len, Relaxed);
            self.0.runs.lock().advance(partition, start..next, run + len);
        }
        if run > 0 {
            walk.prefetch(next..end, (run / 4).clamp(PREFETCH_BYTES.start, PREFETCH_BYTES.end));
        }
        read
    }
}

/// Finds the segments and chunks of one tier pointer through the cache.
pub(super) struct Walk<'a> {
    pub(super) remote: &'a Remote,
    pub(super) partition: PartitionKey,
    pub(super) newest: SegmentRef,
}

impl Walk<'_> {
    fn read(
        &self,
        mut selection: Selection,
        pin: Duration,
        waiter: &LoadWaiter,
    ) -> Result<RemoteRead, NotReady<RemoteError>> {
        let mut hidden = None;
        while !selection.offsets.is_empty() {
            let start = selection.offsets.start;
            let entry = self.segment_at(start, waiter)?;
            let Some(chunk) = self.chunk_at(entry, start, waiter)? else {
                selection.offsets.start = entry.end.min(selection.offsets.end);
                continue;
            };
            match chunk.select(&selection) {
                ChunkSlice::Batches { bytes, end } => {
                    // Keep the chunk in the cache only if the reader has more to read in it.
                    chunk.pin((end < chunk.end().min(selection.offsets.end)).then_some(pin));
                    let aborted = if bytes.is_empty() { Vec::new() } else { chunk.aborted_in(start..end) };
                    let held_bytes = if bytes.is_empty() { 0 } else { chunk.weight() };
                    return Ok(RemoteRead {
                        range: (!bytes.is_empty()).then(|| RemoteRange::new(&chunk, bytes.clone())),
                        records: chunk.into_bytes(bytes),
                        held_bytes,
                        aborted,
                        end,
                        last_empty: None,
                    });
                }
                ChunkSlice::Nothing { end, last_empty } => {
                    // A reader that has to wait for the next chunk starts over, and then needs this chunk
                    // again.
                    chunk.pin(last_empty.is_some().then_some(FIRST_READ_PIN));
                    hidden = last_empty.map(|base| base.max(start)).or(hidden);
                    // No progress means that the segment has no more batches, so continue after it.
                    selection.offsets.start =
                        if end > start { end } else { entry.end.min(selection.offsets.end) };
                }
            }
        }
        Ok(RemoteRead {
            records: Bytes::new(),
            range: None,
            held_bytes: 0,
            aborted: Vec::new(),
            end: selection.offsets.start,
            last_empty: hidden,
        })
    }

    /// The segment that contains `offset`, which must be in the pointer's range.
    pub(super) fn segment_at(
        &self,
        offset: Offset,
        waiter: &LoadWaiter,
    ) -> Result<SegmentEntry, NotReady<RemoteError>> {
        self.noting_damage(offset, self.find_segment(offset, waiter))
    }

    /// Notes `offset` for a later check (see `suspects.rs`) if `result` shows damage.
    fn noting_damage<T>(
        &self,
        offset: Offset,
        result: Result<T, NotReady<RemoteError>>,
    ) -> Result<T, NotReady<RemoteError>> {
        if let Err(NotReady::Failed(error)) = &result {
            self.remote.suspect_after(self.partition, offset, error);
        }
        result
    }

    fn find_segment(
        &self,
        offset: Offset,
        waiter: &LoadWaiter,
    ) -> Result<SegmentEntry, NotReady<RemoteError>> {
        let parts = &self.remote.0.parts;
        let mut manifest = parts.manifest(self.partition, self.newest, waiter)?;
        if let Some(page) = manifest.page_for(offset) {
            manifest = parts.manifest(self.partition, page.segment, waiter)?;
        }
        let missing = || NotReady::Failed(RemoteError::inconsistent(self.partition, self.newest));
        manifest.recent_for(offset).copied().ok_or_else(missing)
    }

    /// The chunk of a segment in which to look for `offset`; `None` if the segment has no batch from there
    /// on.
    pub(super) fn chunk_at(
        &self,
        entry: SegmentEntry,
        offset: Offset,
        waiter: &LoadWaiter,
    ) -> Result<Option<Lease>, NotReady<RemoteError>> {
        let parts = &self.remote.0.parts;
        let load = match entry.chunk_count {
            0 => return Ok(None),
            1 => PartLoad::OnlyChunk(self.partition, entry),
            _ => {
                let index = self.noting_damage(offset, parts.index(self.partition, entry, waiter))?;
                let Some(number) = index.chunk_for(offset) else { return Ok(None) };
                PartLoad::Chunk(self.partition, entry.segment.name, index, number)
            }
        };
        self.noting_damage(offset, parts.chunk(&load, waiter)).map(Some)
    }

    /// Prefetches the chunk that has the start of `offsets`, and `window` bytes after it. Does not wait.
    fn prefetch(&self, mut offsets: Range<Offset>, window: u64) {
        let parts = &self.remote.0.parts;
        let mut bytes_left = window + CHUNK_BYTES as u64;
        for _ in 0..PREFETCH_PARTS_MAX {
            if offsets.is_empty() || bytes_left < CHUNK_BYTES as u64 / 2 {
                return;
            }
            let Some(entry) = self.prefetch_segment_at(offsets.start) else { return };
            // Until its index is loaded, the whole segment counts against the window. If the segment is
            // small, the window then reaches the next one.
            let mut step = (entry.end, entry.segment.batches_len);
            if entry.chunk_count == 1 {
                parts.prefetch(&PartLoad::OnlyChunk(self.partition, entry));
            } else if entry.chunk_count > 1
                && let Some(PartValue::Index(index)) = parts.prefetch(&PartLoad::Index(self.partition, entry))
            {
                step = (entry.end, 0);
                if let Some(number) = index.chunk_for(offsets.start) {
                    let load =
                        PartLoad::Chunk(self.partition, entry.segment.name, Arc::clone(&index), number);
                    parts.prefetch(&load);
                    step = (index.chunks[number].end, load.weight() as u64);
                }
            }
            offsets.start = step.0;
            bytes_left = bytes_left.saturating_sub(step.1);
        }
    }

    fn prefetch_segment_at(&self, offset: Offset) -> Option<SegmentEntry> {
        let manifest =
            |segment| match self.remote.0.parts.prefetch(&PartLoad::Manifest(self.partition, segment)) {
                Some(PartValue::Manifest(manifest)) => Some(manifest),
                _ => None,
            };
        let newest = manifest(self.newest)?;
        match newest.page_for(offset) {
            Some(page) => manifest(page.segment)?.recent_for(offset).copied(),
            None => newest.recent_for(offset).copied(),
        }
    }
}
