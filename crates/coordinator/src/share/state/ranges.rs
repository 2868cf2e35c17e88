//! The batches that the share coordinator stores for one share partition, each a range of offsets with one
//! delivery state and count. They are packed into chunks, and a write unpacks only the chunks that it
//! touches.

use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_types::{Offset, Timestamp};

use crate::share::{DeliveryState, StateBatch, merge};

/// The most batches in a chunk.
const CHUNK_LEN_MAX: usize = 48;
/// A chunk with fewer batches is joined with the next one.
const CHUNK_LEN_MIN: usize = 12;
/// From this many batches on, adjacent final (acknowledged or archived) ones are joined even if their states
/// or counts differ. Otherwise the state would grow with every record while a single waiting record holds the
/// start offset back.
const JOIN_FINAL_FROM: usize = 1_000;
const NO_BOUND: Offset = Offset(i64::MAX);

#[derive(Clone, Default, Debug)]
pub(super) struct StoredRanges {
    /// The key of a chunk is at or above its last offset, and below the first offset of the next chunk.
    chunks: PersistentMap<Offset, Arc<[u8]>>,
    len: usize,
    /// How many of the batches wait for their dead letters.
    archiving: usize,
}

impl StoredRanges {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn has_archiving(&self) -> bool {
        self.archiving > 0
    }

    pub(super) fn to_vec(&self) -> Vec<StateBatch> {
        let mut batches = Vec::with_capacity(self.len);
        batches.extend(self.chunks.values().flat_map(|chunk| unpack_chunk(chunk)));
        batches
    }

    /// [Merges](merge) `written` into the batches, and drops the offsets below `start_offset`.
    pub(super) fn merge(&mut self, written: &[StateBatch], start_offset: Offset) {
        let joins_final = self.len >= JOIN_FINAL_FROM;
        while self.chunks.keys().next().is_some_and(|bound| *bound < start_offset) {
            self.take_chunk(Offset::ZERO);
        }
        let written = merge(&[], written, start_offset);
        let mut rest = written.as_slice();
        let mut from = start_offset;
        let mut batches = Vec::new();
        loop {
            let (bound, stored) = self.take_chunk(from);
            let (within, after) = rest.split_at(rest.partition_point(|batch| batch.first <= bound));
            rest = after;
            let stored = if batches.is_empty() { stored } else { merge(&stored, &batches, start_offset) };
            batches = merge(&stored, within, start_offset);
            if joins_final {
                batches.dedup_by(join_if_final);
            }
            let reaches_further = batches.last().is_some_and(|batch| batch.last > bound);
            if bound < NO_BOUND && (reaches_further || batches.len() < CHUNK_LEN_MIN) {
                from = bound.next();
                continue;
            }
            self.put_chunks(&std::mem::take(&mut batches), bound);
            let Some(next) = rest.first() else { return };
            from = next.first;
        }
    }

    /// Removes the chunk to which `offset` belongs, and returns its key and its batches.
    fn take_chunk(&mut self, offset: Offset) -> (Offset, Vec<StateBatch>) {
        let found = self.chunks.iter_from(&offset).next().map(|(bound, chunk)| (*bound, unpack_chunk(chunk)));
        let Some((bound, batches)) = found else { return (NO_BOUND, Vec::new()) };
        self.chunks.remove(&bound);
        self.len -= batches.len();
        self.archiving -= count_archiving(&batches);
        (bound, batches)
    }

    fn put_chunks(&mut self, batches: &[StateBatch], bound: Offset) {
        let Some(last) = batches.last() else { return };
        self.len += batches.len();
        self.archiving += count_archiving(batches);
        let count = batches.len().div_ceil(CHUNK_LEN_MAX);
        for chunk in batches.chunks(batches.len().div_ceil(count)) {
            let own_last = chunk[chunk.len() - 1].last;
            let key = if own_last == last.last { bound } else { own_last };
            self.chunks.insert(key, pack_batches(chunk).into());
        }
    }
}

fn count_archiving(batches: &[StateBatch]) -> usize {
    batches.iter().filter(|batch| batch.state == DeliveryState::Archiving).count()
}

/// Extends `before` over `batch` if both are final and adjacent.
fn join_if_final(batch: &mut StateBatch, before: &mut StateBatch) -> bool {
    let joins = before.state.is_final() && batch.state.is_final() && before.last.next() == batch.first;
    if joins {
        before.last = batch.last;
        before.state = before.state.max(batch.state);
        before.delivery_count = before.delivery_count.max(batch.delivery_count);
    }
    joins
}

fn unpack_chunk(chunk: &[u8]) -> Vec<StateBatch> {
    unpack_batches(chunk).expect("a chunk was packed from valid batches")
}

/// Encodes batches as differences from their predecessors, in about 5 bytes each. Brokers send this form to
/// each other.
pub fn pack_batches(batches: &[StateBatch]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(batches.len() * 6);
    let mut last = 0;
    let mut last_due = 0;
    for batch in batches {
        put_number(&mut bytes, batch.first.0.wrapping_sub(last));
        put_number(&mut bytes, batch.last.0.wrapping_sub(batch.first.0));
        put_number(&mut bytes, batch.delivery_count.into());
        put_number(&mut bytes, i64::from(batch.state.code()) * 2 + i64::from(batch.due.is_some()));
        last = batch.last.0;
        if let Some(Timestamp(due)) = batch.due {
            put_number(&mut bytes, due.wrapping_sub(last_due));
            last_due = due;
        }
    }
    bytes
}

/// Decodes the result of [`pack_batches`]. `None` if the bytes are malformed or a batch is invalid.
pub fn unpack_batches(mut bytes: &[u8]) -> Option<Vec<StateBatch>> {
    let mut batches = Vec::with_capacity(bytes.len() / 4);
    let mut last = 0_i64;
    let mut last_due = 0_i64;
    while !bytes.is_empty() {
        let first = last.wrapping_add(take_number(&mut bytes)?);
        last = first.wrapping_add(take_number(&mut bytes)?);
        let delivery_count = i16::try_from(take_number(&mut bytes)?).ok()?;
        let flags = i8::try_from(take_number(&mut bytes)?).ok()?;
        let state = DeliveryState::from_code(flags >> 1)?;
        let mut due = None;
        if flags & 1 == 1 {
            last_due = last_due.wrapping_add(take_number(&mut bytes)?);
            due = Some(Timestamp(last_due));
        }
        let batch = StateBatch { first: Offset(first), last: Offset(last), state, delivery_count, due };
        batches.push(batch.is_valid().then_some(batch)?);
    }
    Some(batches)
}

/// Writes a zigzag varint.
fn put_number(bytes: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
}

fn take_number(bytes: &mut &[u8]) -> Option<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use klamm_types::SplitMix64;

    use super::*;

    fn single(offset: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
        StateBatch { first: Offset(offset), last: Offset(offset), state, delivery_count, due: None }
    }

    #[test]
    fn chunks_give_the_same_result_as_one_list() {
        for seed in 0..10 {
            let mut random = SplitMix64::new(seed);
            let mut below = |limit: u64| random.below(limit).cast_signed();
            let mut ranges = StoredRanges::default();
            let mut list = Vec::new();
            let mut start = Offset::ZERO;
            for round in 0..60 {
                start = start.plus(if round % 20 == 19 { below(400) } else { below(2) });
                let written: Vec<_> = (0..below(40))
                    .map(|index| {
                        let first = below(2_000);
                        let more = if index == 30 { below(600) } else { below(2) };
                        let count = i16::try_from(below(4) + round / 10).unwrap();
                        let due = (count % 2 == 0).then(|| Timestamp(below(1 << 41)));
                        let batch = single(first, DeliveryState::Available, count);
                        StateBatch { last: Offset(first + more), due, ..batch }
                    })
                    .collect();
                ranges.merge(&written, start);
                list = merge(&list, &written, start);
                let stored = ranges.to_vec();
                assert_eq!(stored.len(), ranges.len());
                assert!(stored.is_sorted_by(|earlier, later| earlier.last < later.first));
                assert_eq!(merge(&stored, &[], Offset::ZERO), list, "seed {seed}, round {round}");
            }
        }
    }

    #[test]
    fn finished_records_behind_a_waiting_one_take_bounded_room() {
        let mut ranges = StoredRanges::default();
        let waiting = single(0, DeliveryState::Available, 1);
        ranges.merge(&[waiting], Offset::ZERO);
        for round in 0..200 {
            let offsets = 1 + round * 100..=(round + 1) * 100;
            let accepted =
                |offset| single(offset, DeliveryState::Acknowledged, 1 + i16::from(offset % 2 == 0));
            ranges.merge(&offsets.map(accepted).collect::<Vec<_>>(), Offset::ZERO);
            assert!(ranges.len() < JOIN_FINAL_FROM + 2 * CHUNK_LEN_MAX, "{}", ranges.len());
        }
        let stored = ranges.to_vec();
        assert_eq!(stored[0], waiting);
        assert!(stored[1..].iter().all(|batch| batch.state.is_final()));
        assert!(stored.is_sorted_by(|earlier, later| earlier.last.next() == later.first));
        assert_eq!(stored.last().unwrap().last, Offset(20_000));
    }

    #[test]
    fn packed_batches_are_small_and_malformed_ones_are_rejected() {
        let due = |offset: i64| Some(Timestamp(1_800_000_000_000 + offset * 7 % 900));
        let waiting = |offset| StateBatch { due: due(offset), ..single(offset, DeliveryState::Available, 2) };
        let batches: Vec<_> = (1 << 40..).step_by(2).take(1_000).map(waiting).collect();
        let packed = pack_batches(&batches);
        assert!(packed.len() < 6_000, "{}", packed.len());
        assert_eq!(unpack_batches(&packed), Some(batches));
        assert_eq!(unpack_batches(&packed[..packed.len() - 1]), None);
        assert_eq!(unpack_batches(&[0xff; 20]), None);
        assert_eq!(unpack_batches(&pack_batches(&[single(-1, DeliveryState::Archived, 0)])), None);
    }
}
