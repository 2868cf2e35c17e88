//! The records of a share partition that a fetch can acquire now or later. There may be millions, each with
//! its own due time, before which it is not delivered.
//!
//! A range takes 24 bytes. Ranges are sorted by offset and kept in chunks, and each chunk knows its earliest
//! due time. So a search for due records skips whole chunks, and needs no second index.

use std::ops::Range;

use klamm_types::{Offset, Timestamp};

use super::length;

/// The most ranges in a chunk. Unit tests have small chunks, so that a few ranges split and join them.
const CHUNK_RANGES_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// A chunk grows by this many ranges. Doubling would leave up to half of the memory unused.
const CHUNK_GROWTH: usize = CHUNK_RANGES_MAX / 8;

/// The due time of a record that has not been read from the log yet.
const UNREAD: i64 = -1;
/// The latest due time that fits into 48 bits, in the year 6429.
const DUE_MAX: i64 = (1 << 47) - 1;

/// Offsets with the same delivery count and due time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingRange {
    pub(super) offsets: Range<Offset>,
    pub(super) delivery_count: i16,
    /// The due time in milliseconds since 1970. It may also be 0, which means at once, or [`UNREAD`].
    due: i64,
}

impl PendingRange {
    pub(super) fn new(offsets: Range<Offset>, delivery_count: i16, due: Option<Timestamp>) -> Self {
        Self { offsets, delivery_count, due: due.map_or(0, |due| due.0.clamp(0, DUE_MAX)) }
    }

    /// Records that were never delivered, and whose due times are not known. They count as due, so that a
    /// fetch reads them.
    pub(super) fn unread(offsets: Range<Offset>) -> Self {
        Self { offsets, delivery_count: 0, due: UNREAD }
    }

    pub(super) fn is_unread(&self) -> bool {
        self.due == UNREAD
    }
}

/// A [`PendingRange`] in the 24 bytes that a chunk has for it.
#[derive(Clone, Copy, Debug)]
struct Packed {
    first: Offset,
    end: Offset,
    /// The due time in the upper 48 bits, and the delivery count in the lower 16.
    state: i64,
}

impl Packed {
    fn new(range: &PendingRange) -> Self {
        let state = (range.due << 16) | i64::from(range.delivery_count.max(0));
        Self { first: range.offsets.start, end: range.offsets.end, state }
    }

    fn due(self) -> i64 {
        self.state >> 16
    }

    fn delivery_count(self) -> i16 {
        (self.state & 0x7fff) as i16
    }

    fn within(self, offsets: &Range<Offset>) -> PendingRange {
        let offsets = self.first.max(offsets.start)..self.end.min(offsets.end);
        PendingRange { offsets, delivery_count: self.delivery_count(), due: self.due() }
    }
}

#[derive(Debug)]
struct Chunk {
    /// The list is never empty.
    ranges: Vec<Packed>,
    earliest_due: i64,
}

impl Chunk {
    fn new(ranges: Vec<Packed>) -> Self {
        let mut chunk = Self { ranges, earliest_due: 0 };
        chunk.find_earliest_due();
        chunk
    }

    fn find_earliest_due(&mut self) {
        self.earliest_due = self.ranges.iter().map(|range| range.due()).min().unwrap_or(DUE_MAX);
    }

    /// The index of the first range that ends after `offset`.
    fn position(&self, offset: Offset) -> usize {
        self.ranges.partition_point(|range| range.end <= offset)
    }

    fn insert(&mut self, at: usize, range: Packed) {
        if self.ranges.len() == self.ranges.capacity() {
            self.ranges.reserve_exact(CHUNK_GROWTH);
        }
        self.ranges.insert(at, range);
        self.earliest_due = self.earliest_due.min(range.due());
    }

    fn remove(&mut self, at: usize) {
        if self.ranges.remove(at).due() == self.earliest_due {
            self.find_earliest_due();
        }
        if self.ranges.capacity() > self.ranges.len() + 2 * CHUNK_GROWTH {
            self.ranges.shrink_to_fit();
        }
    }
}

/// The pending records, as ranges that do not overlap. Adjacent ranges with the same delivery count and due
/// time are joined.
#[derive(Default, Debug)]
pub(super) struct Pending {
    chunks: Vec<Chunk>,
    records: u64,
}

impl Pending {
    pub(super) fn records(&self) -> u64 {
        self.records
    }

    pub(super) fn bytes(&self) -> usize {
        let ranges: usize = self.chunks.iter().map(|chunk| chunk.ranges.capacity()).sum();
        ranges * size_of::<Packed>() + self.chunks.capacity() * size_of::<Chunk>()
    }

    pub(super) fn first_offset(&self) -> Option<Offset> {
        self.chunks.first().map(|chunk| chunk.ranges[0].first)
    }

    /// The earliest due time. `None` if there are no records, or if one of them is unread or due at once.
    pub(super) fn earliest_due(&self) -> Option<Timestamp> {
        self.chunks.iter().map(|chunk| chunk.earliest_due).min().filter(|due| *due > 0).map(Timestamp)
    }

    pub(super) fn count_waiting(&self, wall: Timestamp) -> u64 {
        let ranges = self.chunks.iter().flat_map(|chunk| &chunk.ranges);
        ranges.filter(|range| range.due() > wall.0).map(|range| range.first.distance_to(range.end)).sum()
    }

    /// The part within `offsets` of the lowest range that overlaps them.
    pub(super) fn next(&self, offsets: Range<Offset>) -> Option<PendingRange> {
        self.next_due(offsets, Timestamp(DUE_MAX))
    }

    /// Like [`next`](Self::next), but skips the ranges that are not due at `wall`.
    pub(super) fn next_due(&self, offsets: Range<Offset>, wall: Timestamp) -> Option<PendingRange> {
        if offsets.is_empty() {
            return None;
        }
        let wall = wall.0.max(0);
        let chunks = &self.chunks[self.chunk_of(offsets.start)..];
        let chunks = &chunks[..chunks.partition_point(|chunk| chunk.ranges[0].first < offsets.end)];
        let candidates = chunks.iter().filter(|chunk| chunk.earliest_due <= wall);
        let ranges = candidates.flat_map(|chunk| &chunk.ranges[chunk.position(offsets.start)..]);
        let found = ranges.take_while(|range| range.first < offsets.end).find(|range| range.due() <= wall)?;
        Some(found.within(&offsets))
    }

    /// Adds a range, none of whose offsets may be pending already. An empty range adds nothing.
    pub(super) fn insert(&mut self, range: PendingRange) {
        if range.offsets.is_empty() {
            return;
        }
        assert!(self.next(range.offsets.clone()).is_none(), "{range:?} overlaps pending records");
        let mut packed = Packed::new(&range);
        if let Some(after) = self.find(packed.end).filter(|after| after.state == packed.state) {
            self.remove(&(after.first..after.end));
            packed.end = after.end;
        }
        self.records += packed.first.distance_to(packed.end);
        let index = self.chunk_of(packed.first);
        let Some(chunk) = self.chunks.get_mut(index) else {
            self.chunks.push(Chunk::new(vec![packed]));
            return;
        };
        let at = chunk.position(packed.first);
        match chunk.ranges[..at].last_mut() {
            Some(before) if before.end == packed.first && before.state == packed.state => {
                before.end = packed.end;
            }
            _ => self.insert_at(index, at, packed),
        }
    }

    fn insert_at(&mut self, index: usize, at: usize, range: Packed) {
        let is_last = index + 1 == self.chunks.len();
        let chunk = &mut self.chunks[index];
        if is_last && at == CHUNK_RANGES_MAX {
            // New records arrive in ascending order, so splitting the last chunk would leave each chunk half
            // empty.
            chunk.ranges.shrink_to_fit();
            self.chunks.push(Chunk::new(vec![range]));
            return;
        }
        chunk.insert(at, range);
        if chunk.ranges.len() > CHUNK_RANGES_MAX {
            let upper = Chunk::new(chunk.ranges.split_off(CHUNK_RANGES_MAX / 2));
            chunk.ranges.shrink_to_fit();
            chunk.find_earliest_due();
            self.chunks.insert(index + 1, upper);
        }
    }

    /// Removes `offsets`, which must all be in one range.
    pub(super) fn remove(&mut self, offsets: &Range<Offset>) {
        let index = self.chunk_of(offsets.start);
        let chunk = &mut self.chunks[index];
        let at = chunk.position(offsets.start);
        let range = chunk.ranges[at];
        assert!(
            range.first <= offsets.start && offsets.end <= range.end,
            "{offsets:?} is not within {range:?}"
        );
        self.records -= length(offsets);
        if range.first < offsets.start {
            chunk.ranges[at].end = offsets.start;
            if offsets.end < range.end {
                self.insert_at(index, at + 1, Packed { first: offsets.end, ..range });
            }
        } else if offsets.end < range.end {
            chunk.ranges[at].first = offsets.end;
        } else {
            chunk.remove(at);
            self.maybe_join_chunks(index);
        }
    }

    pub(super) fn remove_below(&mut self, offset: Offset) {
        let whole_chunks = self.chunk_of(offset);
        for range in self.chunks.drain(..whole_chunks).flat_map(|chunk| chunk.ranges) {
            self.records -= range.first.distance_to(range.end);
        }
        while let Some(range) = self.next(Offset::ZERO..offset) {
            self.remove(&range.offsets);
        }
    }

    /// Joins a chunk that has shrunk with a neighbour, so that the number of chunks stays in proportion to
    /// the ranges.
    fn maybe_join_chunks(&mut self, index: usize) {
        if self.chunks[index].ranges.is_empty() {
            self.chunks.remove(index);
            return;
        }
        let is_small = |pair: &[Chunk]| pair[0].ranges.len() + pair[1].ranges.len() <= CHUNK_RANGES_MAX / 2;
        let mut lowers = index.saturating_sub(1)..=index;
        if let Some(lower) = lowers.find(|lower| self.chunks.get(*lower..lower + 2).is_some_and(is_small)) {
            let upper = self.chunks.remove(lower + 1);
            self.chunks[lower] = Chunk::new([&self.chunks[lower].ranges[..], &upper.ranges[..]].concat());
        }
    }

    /// Marks the records that were never delivered as unread, so that a fetch computes their due times again.
    pub(super) fn forget_first_due_times(&mut self) {
        self.replace_due_times(UNREAD, |delivery_count| delivery_count == 0);
    }

    /// Makes the records that were delivered before due at once.
    pub(super) fn end_backoffs(&mut self) {
        self.replace_due_times(0, |delivery_count| delivery_count > 0);
    }

    fn replace_due_times(&mut self, due: i64, applies_to_count: fn(i16) -> bool) {
        for packed in std::mem::take(self).chunks.into_iter().flat_map(|chunk| chunk.ranges) {
            let range = packed.within(&(packed.first..packed.end));
            self.insert(if applies_to_count(range.delivery_count) {
                PendingRange { due, ..range }
            } else {
                range
            });
        }
    }

    /// The range that contains `offset`.
    fn find(&self, offset: Offset) -> Option<Packed> {
        let chunk = self.chunks.get(self.chunk_of(offset))?;
        chunk.ranges.get(chunk.position(offset)).copied().filter(|range| range.first <= offset)
    }

    /// The index of the last chunk that begins at or before `offset`, or 0.
    fn chunk_of(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|chunk| chunk.ranges[0].first <= offset).saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use klamm_types::SplitMix64;

    use super::*;

    /// The count and the due time of each offset.
    type Model = BTreeMap<i64, (i16, i64)>;

    fn check(pending: &Pending, model: &Model) {
        let ranges: Vec<Packed> = pending.chunks.iter().flat_map(|chunk| chunk.ranges.clone()).collect();
        let offsets = |range: &Packed| {
            let state = (range.delivery_count(), range.due());
            (range.first.0..range.end.0).map(move |offset| (offset, state))
        };
        assert!(ranges.iter().flat_map(offsets).eq(model.iter().map(|(offset, state)| (*offset, *state))));
        assert!(ranges.windows(2).all(|pair| pair[0].end < pair[1].first || pair[0].state != pair[1].state));
        assert_eq!(pending.records(), model.len() as u64);
        for chunk in &pending.chunks {
            assert_eq!(Some(chunk.earliest_due), chunk.ranges.iter().map(|range| range.due()).min());
            assert!(chunk.ranges.len() <= CHUNK_RANGES_MAX);
        }
    }

    #[test]
    fn ranges_agree_with_one_entry_for_each_offset() {
        let mut random = SplitMix64::new(1);
        let mut pending = Pending::default();
        let mut model = Model::new();
        for step in 0..6000 {
            let first = random.below(200) as i64;
            let end = first + 1 + random.below(4) as i64;
            let wall = random.below(3) as i64;
            let due = pending.next_due(Offset(first)..Offset(first + 50), Timestamp(wall));
            let expected = model.range(first..first + 50).find(|(_, (_, due))| *due <= wall);
            assert_eq!(due.map(|range| range.offsets.start.0), expected.map(|(offset, _)| *offset));
            let is_growing = step % 1000 < 600;
            match pending.next(Offset(first)..Offset(end)) {
                _ if random.one_in(500) => {
                    pending.remove_below(Offset(first));
                    model = model.split_off(&first);
                }
                None if is_growing => {
                    let count = random.below(2) as i16;
                    pending.insert(PendingRange::new(
                        Offset(first)..Offset(end),
                        count,
                        Some(Timestamp(wall)),
                    ));
                    model.extend((first..end).map(|offset| (offset, (count, wall))));
                }
                Some(range) if !is_growing || random.one_in(4) => {
                    pending.remove(&range.offsets);
                    model.retain(|offset, _| !range.offsets.contains(&Offset(*offset)));
                }
                _ => {}
            }
            check(&pending, &model);
        }
    }

    #[test]
    fn chunks_join_when_most_of_their_ranges_are_gone() {
        let mut pending = Pending::default();
        let one = |offset: i64| Offset(offset)..Offset(offset + 1);
        (0..800)
            .for_each(|offset| pending.insert(PendingRange::new(one(offset), 0, Some(Timestamp(offset)))));
        assert_eq!(pending.chunks.len(), 100);
        (0..800).filter(|offset| offset % 8 != 0).for_each(|offset| pending.remove(&one(offset)));
        assert_eq!(pending.chunks.len(), 25);
    }

    #[test]
    fn extreme_due_times_keep_their_meaning() {
        let mut pending = Pending::default();
        pending.insert(PendingRange::new(Offset(0)..Offset(1), i16::MAX, Some(Timestamp(i64::MAX))));
        pending.insert(PendingRange::new(Offset(1)..Offset(i64::MAX), 3, Some(Timestamp(i64::MIN))));
        let due = pending.next_due(Offset(0)..Offset(i64::MAX), Timestamp(1 << 46));
        assert_eq!(due, Some(PendingRange::new(Offset(1)..Offset(i64::MAX), 3, None)));
        assert_eq!(pending.next(Offset(0)..Offset(1)).unwrap().delivery_count, i16::MAX);
    }
}
