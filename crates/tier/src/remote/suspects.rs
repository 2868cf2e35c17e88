//! Remembers the offsets at which a read or a check found a missing or altered object, until the object is
//! intact again or no longer needed. The broker rechecks them, and raises its alarms from the result.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_types::{Offset, TierPointer};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Remote, RemoteError};
use crate::segment::PartitionKey;

/// The maximum number of ranges in one partition. Beyond it the nearest two are joined, which forgets nothing
/// and costs a check of the offsets between them.
const RANGES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Suspects {
    /// The ranges of a partition are sorted, do not overlap, and are at least one.
    ranges: Mutex<BTreeMap<PartitionKey, Vec<Range<Offset>>>>,
    added: Notify,
}

impl Suspects {
    pub(super) fn of(&self, partition: PartitionKey) -> Vec<Range<Offset>> {
        self.ranges.lock().get(&partition).cloned().unwrap_or_default()
    }

    fn first_of(&self, partition: PartitionKey) -> Option<Offset> {
        Some(self.ranges.lock().get(&partition)?.first()?.start)
    }

    /// Forgets the offsets that a check has found intact.
    fn clear(&self, partition: PartitionKey, intact: Range<Offset>) {
        let mut all = self.ranges.lock();
        let Some(ranges) = all.get_mut(&partition) else { return };
        let outside = ranges.iter().flat_map(|range| {
            [range.start..range.end.min(intact.start), range.start.max(intact.end)..range.end]
        });
        *ranges = outside.filter(|range| !range.is_empty()).collect();
        if ranges.is_empty() {
            all.remove(&partition);
        }
    }
}

/// Adds `new` to sorted `ranges`.
fn insert(ranges: &mut Vec<Range<Offset>>, new: Range<Offset>) {
    ranges.insert(ranges.partition_point(|range| range.start < new.start), new);
    let gap = |ranges: &[Range<Offset>], at: usize| ranges[at].start.0.saturating_sub(ranges[at - 1].end.0);
    while let Some(at) = (1..ranges.len()).min_by_key(|at| gap(ranges, *at))
        && (gap(ranges, at) <= 0 || ranges.len() > RANGES_MAX)
    {
        let joined = ranges.remove(at);
        ranges[at - 1].end = ranges[at - 1].end.max(joined.end);
    }
}

impl Remote {
    /// Notes an offset for [`recheck`](Self::recheck).
    pub fn suspect(&self, partition: PartitionKey, offset: Offset) {
        self.suspect_range(partition, offset..offset.next());
    }

    /// Notes offsets for [`recheck`](Self::recheck).
    pub fn suspect_range(&self, partition: PartitionKey, offsets: Range<Offset>) {
        let mut all = self.0.suspects.ranges.lock();
        let covers = |known: &Range<Offset>| known.start <= offsets.start && offsets.end <= known.end;
        if !offsets.is_empty() && !all.get(&partition).is_some_and(|known| known.iter().any(covers)) {
            insert(all.entry(partition).or_default(), offsets);
            self.0.suspects.added.notify_one();
        }
    }

    /// Notes `offset` if `error` shows damage.
    pub fn suspect_after(&self, partition: PartitionKey, offset: Offset, error: &RemoteError) {
        if error.is_damage() {
            self.suspect(partition, offset);
        }
    }

    /// The offsets that may be damaged. A read may also have missed an object that retention had just deleted.
    pub fn suspects(&self) -> BTreeMap<PartitionKey, Vec<Range<Offset>>> {
        self.0.suspects.ranges.lock().clone()
    }

    /// Returns once a suspicion has been added since the last call.
    pub async fn next_suspicion(&self) {
        self.0.suspects.added.notified().await;
    }

    /// Checks the suspected offsets of a partition in order, and returns the first damage that is still
    /// there. The offsets that turn out to be intact are forgotten.
    pub async fn recheck(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Option<(Range<Offset>, RemoteError)>, RemoteError> {
        while let Some(offset) = self.0.suspects.first_of(partition) {
            let verified = self.verify_chunks(partition, pointer, offset, 1).await?;
            if let Some(damage) = verified.damage.into_iter().next() {
                return Ok(Some(damage));
            }
            let end = if verified.end < pointer.end { verified.end } else { Offset(i64::MAX) };
            self.0.suspects.clear(partition, offset..end.max(offset.next()));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_suspects_take_bounded_room_and_none_is_forgotten() {
        let offsets: Vec<_> = (0..1_000).map(|number| Offset(number * number % 7_919)).collect();
        let mut ranges = Vec::new();
        offsets.iter().for_each(|offset| insert(&mut ranges, *offset..offset.next()));
        assert!(ranges.len() <= RANGES_MAX && ranges.is_sorted_by(|one, next| one.end < next.start));
        assert!(offsets.iter().all(|offset| ranges.iter().any(|range| range.contains(offset))));
    }
}
