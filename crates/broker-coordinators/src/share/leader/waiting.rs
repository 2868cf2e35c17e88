//! Keeps fetches cheap that need only a few records of a batch, because delayed records become due in random
//! order, or because a member may hold only a few. [`WaitingBatches`] finds such batches quickly, and
//! [`Trimmer`] removes the other records from them.

use std::collections::BTreeMap;

use klamm_broker::partition::RecordSlice;
use klamm_coordinator::share::partition::AcquiredRange;
use klamm_record::{BatchFilter, Codec, RecordBatch, RecordOutline, RecordVisitor};
use klamm_types::Offset;

use super::FetchedBatches;
use super::batches::Batch;

/// The most batches whose offsets are kept. They take about 3 MB.
const KNOWN_BATCHES_MAX: usize = 100_000;
/// A batch is sparse if it has at least this many offsets for each one that a fetch has acquired.
const SPARSE_RATIO: u64 = 4;
/// The largest batch that is trimmed. Larger batches are sent whole.
const TRIMMED_BATCH_BYTES_MAX: usize = 2 << 20;
/// No further batch is trimmed once a response has this many bytes in memory.
pub(super) const COPIED_BYTES_MAX: usize = 1 << 20;

/// The offsets of batches with waiting records. The log finds the first offset of a batch much faster than a
/// later one, for which it verifies the batch and its neighbours. An entry may be missing or outdated.
#[derive(Default)]
pub(super) struct WaitingBatches {
    first_by_last: BTreeMap<Offset, Offset>,
}

impl WaitingBatches {
    pub(super) fn update(&mut self, batch: &Batch, has_waiting: bool) {
        if !has_waiting {
            self.first_by_last.remove(&batch.last);
        } else if batch.first < batch.last && self.first_by_last.len() < KNOWN_BATCHES_MAX {
            self.first_by_last.insert(batch.last, batch.first);
        }
    }

    /// The first offset of the batch with `offset`, or `offset` if that is unknown.
    pub(super) fn batch_start(&self, offset: Offset) -> Offset {
        self.first_by_last.range(offset..).next().map_or(offset, |(_, first)| offset.min(*first))
    }

    pub(super) fn remove_below(&mut self, offset: Offset) {
        self.first_by_last = self.first_by_last.split_off(&offset);
    }
}

/// Whether it is worth copying the `acquired` records of the batch instead of sending all of it.
pub(super) fn is_sparse(batch: &Batch, acquired: u64) -> bool {
    batch.codec == Some(Codec::None)
        && batch.bytes.len() <= TRIMMED_BATCH_BYTES_MAX
        && acquired.saturating_mul(SPARSE_RATIO) <= batch.first.distance_to(batch.last.next())
}

/// Removes the records that a fetch has not acquired from batches. Clients accept such batches, because
/// compacted topics have them too.
pub(super) struct Trimmer<'a> {
    acquired: Acquired<'a>,
    /// How many more bytes the response may keep in memory.
    room: &'a mut usize,
    filter: BatchFilter,
    buffer: Vec<u8>,
}

/// The ranges that end at or after the last record that was visited.
struct Acquired<'a>(&'a [AcquiredRange]);

impl RecordVisitor for Acquired<'_> {
    fn on_key(&mut self, _: &[u8], _: bool) {}

    fn keeps(&mut self, record: RecordOutline) -> bool {
        while self.0.first().is_some_and(|range| range.last < record.offset) {
            self.0 = &self.0[1..];
        }
        self.0.first().is_some_and(|range| range.first <= record.offset)
    }
}

impl<'a> Trimmer<'a> {
    pub(super) fn new(acquired: &'a [AcquiredRange], room: &'a mut usize) -> Self {
        Self { acquired: Acquired(acquired), room, filter: BatchFilter::default(), buffer: Vec::new() }
    }

    /// Adds the batch in `slice` to `response`: trimmed if possible, otherwise whole. Batches must come in
    /// ascending order.
    pub(super) fn add(&mut self, slice: RecordSlice, response: &mut Vec<FetchedBatches>) {
        match (self.trim(&slice), response.last_mut()) {
            (Some(trimmed), Some(FetchedBatches::Trimmed(before))) => before.extend(trimmed),
            (Some(trimmed), _) => response.push(FetchedBatches::Trimmed(trimmed)),
            (None, _) => response.push(FetchedBatches::Stored(slice)),
        }
    }

    fn trim(&mut self, slice: &RecordSlice) -> Option<Vec<u8>> {
        if *self.room == 0 {
            return None;
        }
        let batch = RecordBatch::parse(slice.read(&mut self.buffer).ok()?).ok()?;
        // The copy gets a new checksum, which would hide damage from the client.
        batch.verify_crc().ok()?;
        // Compaction may have removed the acquired records, and not every client expects an empty batch.
        self.filter.select(&batch, 0, &mut self.acquired).ok().filter(|kept| *kept > 0)?;
        let mut trimmed = Vec::new();
        self.filter.write(&batch, None, &mut trimmed).ok()?;
        *self.room = self.room.saturating_sub(trimmed.len());
        Some(trimmed)
    }
}
