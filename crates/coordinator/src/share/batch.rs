//! Ranges of offsets with their delivery state, and the rule by which written ranges combine with stored
//! ones. The share coordinator stores such ranges, and the leader of a partition writes them.

use klamm_types::{Offset, Timestamp};

/// The state of a record in a share group, with Kafka's numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DeliveryState {
    Available = 0,
    /// A member has locked the record. This state is never stored.
    Acquired = 1,
    Acknowledged = 2,
    /// The group has given the record up, and its dead letter is not written yet.
    Archiving = 3,
    Archived = 4,
}

impl DeliveryState {
    /// The state with Kafka's number `code`.
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Available, Self::Acquired, Self::Acknowledged, Self::Archiving, Self::Archived];
        all.into_iter().find(|state| state.code() == code)
    }

    pub fn code(self) -> i8 {
        self as i8
    }

    /// Whether the record needs no further delivery or dead letter, so that the share partition's start
    /// offset may move over it.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// The offsets from `first` to `last`, both inclusive, which are all in the same state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateBatch {
    pub first: Offset,
    pub last: Offset,
    pub state: DeliveryState,
    pub delivery_count: i16,
    /// The records are not delivered again before this time, in milliseconds since 1970.
    pub due: Option<Timestamp>,
}

impl StateBatch {
    /// Whether the batch has at least one offset, and its offsets and its delivery count are in their legal
    /// ranges.
    pub fn is_valid(&self) -> bool {
        Offset::ZERO <= self.first
            && self.first <= self.last
            && self.last < Offset(i64::MAX)
            && self.delivery_count >= 0
    }

    /// If two batches contain the same offset, the one with the higher rank is the newer one.
    fn rank(&self) -> (i16, DeliveryState, Option<Timestamp>) {
        (self.delivery_count, self.state, self.due)
    }
}

/// Combines two lists of [valid](StateBatch::is_valid) batches, and drops the offsets below `start_offset`.
///
/// For each offset the higher delivery count wins, then the higher state, then the later due time. So the
/// result does not depend on the order of writes, or on how often a write is repeated. `stored` must be
/// ascending and without overlaps, like the result. `written` may be in any order and overlap. Adjacent
/// batches in the same state are joined.
pub fn merge(stored: &[StateBatch], written: &[StateBatch], start_offset: Offset) -> Vec<StateBatch> {
    if !written.is_sorted_by(|earlier, later| earlier.last < later.first) {
        let (left, right) = written.split_at(written.len() / 2);
        let ascending = merge(&merge(&[], left, start_offset), right, start_offset);
        return merge(stored, &ascending, start_offset);
    }
    let mut merged: Vec<StateBatch> = Vec::with_capacity(stored.len() + written.len());
    let mut lists = [stored, written];
    let mut next = start_offset;
    loop {
        for list in &mut lists {
            while list.first().is_some_and(|batch| batch.last < next) {
                *list = &list[1..];
            }
        }
        // Most stored batches end before the next written one, and are only copied.
        let untouched_end = lists[1].first().map_or(Offset(i64::MAX), |batch| batch.first);
        while let [batch, rest @ ..] = lists[0]
            && next <= batch.first
            && batch.last < untouched_end
        {
            push_joined(&mut merged, *batch);
            next = batch.last.next();
            lists[0] = rest;
        }
        let heads = lists.iter().filter_map(|list| list.first());
        let Some(first) = heads.clone().map(|batch| batch.first.max(next)).min() else { return merged };
        // The piece ends where a batch ends, or before another one begins.
        let border =
            |batch: &StateBatch| if batch.first <= first { batch.last } else { batch.first.plus(-1) };
        let last = heads.clone().map(border).min().unwrap_or(first);
        let newest = heads.filter(|batch| batch.first <= first).max_by_key(|batch| batch.rank());
        let piece = StateBatch { first, last, ..*newest.expect("a batch has the offset `first`") };
        push_joined(&mut merged, piece);
        next = last.next();
    }
}

fn push_joined(batches: &mut Vec<StateBatch>, batch: StateBatch) {
    match batches.last_mut() {
        Some(before) if before.last.next() == batch.first && before.rank() == batch.rank() => {
            before.last = batch.last;
        }
        _ => batches.push(batch),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::DeliveryState::{Acknowledged, Available};
    use super::*;

    fn batch(first: i64, last: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
        StateBatch { first: Offset(first), last: Offset(last), state, delivery_count, due: None }
    }

    #[test]
    fn a_write_splits_the_batch_that_it_overlaps_and_holes_stay() {
        let stored = [batch(0, 9, Available, 1), batch(20, 29, Available, 2)];
        let written = [batch(4, 5, Acknowledged, 2), batch(20, 29, Acknowledged, 1)];
        let expected = [
            batch(2, 3, Available, 1),
            batch(4, 5, Acknowledged, 2),
            batch(6, 9, Available, 1),
            batch(20, 29, Available, 2),
        ];
        assert_eq!(merge(&stored, &written, Offset(2)), expected);
    }

    fn any_batches() -> impl Strategy<Value = Vec<StateBatch>> {
        let parts = (0..40_i64, 0..8_i64, 0..5_i8, 0..3_i16, proptest::option::of(0..2_i64));
        let one = parts.prop_map(|(first, more, state, count, due)| StateBatch {
            due: due.map(Timestamp),
            ..batch(first, first + more, DeliveryState::from_code(state).unwrap(), count)
        });
        proptest::collection::vec(one, 0..8)
    }

    fn highest_ranks(batches: &[StateBatch]) -> BTreeMap<i64, (i16, DeliveryState, Option<Timestamp>)> {
        let mut ranks = BTreeMap::new();
        for batch in batches {
            for offset in batch.first.0..=batch.last.0 {
                let rank = ranks.entry(offset).or_insert(batch.rank());
                *rank = batch.rank().max(*rank);
            }
        }
        ranks
    }

    proptest! {
        #[test]
        fn each_offset_has_its_highest_rank_in_any_order_of_writes(
            one in any_batches(), other in any_batches(), start in 0..20_i64,
        ) {
            let merged = merge(&merge(&[], &one, Offset::ZERO), &other, Offset(start));
            let expected = highest_ranks(&[&one[..], &other[..]].concat()).split_off(&start);
            prop_assert_eq!(highest_ranks(&merged), expected);
            for pair in merged.windows(2) {
                prop_assert!(pair[0].last < pair[1].first);
                prop_assert!(pair[0].last.next() < pair[1].first || pair[0].rank() != pair[1].rank());
            }
            prop_assert_eq!(&merge(&merge(&[], &other, Offset::ZERO), &one, Offset(start)), &merged);
            prop_assert_eq!(&merge(&merged, &one, Offset(start)), &merged);
        }
    }
}
