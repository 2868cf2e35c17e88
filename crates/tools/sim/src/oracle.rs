//! Records the responses that clients received, and checks that the cluster keeps what they acknowledged.
//!
//! - An acknowledged record stays at the acknowledged offset forever (`acknowledged-is-committed`).
//! - All readers see the same record at an offset (`visible-never-changes`, `committed-never-truncated`).
//! - A value is in the log at most once, and a producer's values are in the order in which they were sent.
//! - A leader is confirmed only for a time at which no other replica had taken over in a clean election
//!   (`confirmed-leader-is-current`).

use std::collections::{BTreeMap, BTreeSet};

use klamm_record::Batches;
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp};

use crate::transactions::Committed;

/// A value sent by a producer: the producer's number, and the index of the value.
pub(crate) type Value = u64;

pub(crate) fn value(producer: usize, number: u64) -> Value {
    ((producer as u64) << 32) | number
}

fn producer_of(value: Value) -> u64 {
    value >> 32
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    acknowledged: BTreeMap<(PartitionId, Offset), Value>,
    seen: BTreeMap<(PartitionId, Offset), Value>,
    /// The leader of each epoch, and when it began to lead.
    leaders: BTreeMap<(PartitionId, LeaderEpoch), (BrokerId, Timestamp)>,
    /// The epochs that began with an unclean election.
    unclean: BTreeSet<(PartitionId, LeaderEpoch)>,
    /// The committed records of a compacted topic, which are checked in place of the acknowledged ones.
    pub(crate) committed: BTreeMap<PartitionId, Committed>,
}

impl Oracle {
    /// Records that a producer got an acknowledgement for values from `offset` on.
    pub(crate) fn acknowledge(&mut self, partition: PartitionId, offset: Offset, values: &[Value]) {
        for (i, value) in values.iter().enumerate() {
            let place = (partition, Offset(offset.0 + i as i64));
            if let Some(other) = self.acknowledged.insert(place, *value) {
                assert_eq!(other, *value, "two values are acknowledged at {place:?}");
            }
            if let Some(seen) = self.seen.get(&place) {
                assert_eq!(seen, value, "{place:?} was read before it was acknowledged with another value");
            }
        }
    }

    pub(crate) fn on_leading(
        &mut self,
        partition: PartitionId,
        (id, epoch): (BrokerId, LeaderEpoch),
        now: Timestamp,
    ) {
        self.leaders.entry((partition, epoch)).or_insert((id, now));
    }

    pub(crate) fn on_unclean_election(&mut self, partition: PartitionId, epoch: LeaderEpoch) {
        self.unclean.insert((partition, epoch));
    }

    /// Checks that a leader whose followers have confirmed it for the time `at` had not been replaced by
    /// then. The check ends at the next unclean election, which may choose a replica that it does not ask.
    pub(crate) fn check_confirmed(
        &self,
        partition: PartitionId,
        (id, epoch): (BrokerId, LeaderEpoch),
        at: Timestamp,
    ) {
        let end = (partition, LeaderEpoch(i32::MAX));
        let unclean = self.unclean.range((partition, epoch)..end).find(|(_, unclean)| *unclean > epoch);
        let mut later = self.leaders.range((partition, epoch)..*unclean.unwrap_or(&end));
        let successor = later.find(|(_, (leader, since))| *leader != id && *since < at);
        assert!(
            successor.is_none(),
            "confirmed-leader-is-current: {id} is confirmed in {epoch} at {at:?}, after {successor:?}"
        );
    }

    /// Records that a reader saw a value, and checks that no other value was seen at its offset.
    pub(crate) fn observe(&mut self, partition: PartitionId, offset: Offset, value: Value) {
        let place = (partition, offset);
        if let Some(before) = self.seen.insert(place, value) {
            assert_eq!(before, value, "{place:?} was read as {before:#x} and is {value:#x} now");
        }
        if let Some(acknowledged) = self.acknowledged.get(&place) {
            assert_eq!(*acknowledged, value, "{place:?} was acknowledged as {acknowledged:#x}");
        }
    }

    /// Checks a partition's log from `start` on, after all faults have healed.
    pub(crate) fn check_log(&self, partition: PartitionId, start: Offset, log: &[(Offset, Value)]) {
        let by_offset: BTreeMap<Offset, Value> = log.iter().copied().collect();
        let here = |places: &BTreeMap<(PartitionId, Offset), Value>| {
            let range = places.range((partition, start)..=(partition, Offset(i64::MAX)));
            range.map(|((_, offset), value)| (*offset, *value)).collect::<Vec<_>>()
        };
        for (offset, value) in here(&self.acknowledged) {
            let found = by_offset.get(&offset);
            assert_eq!(found, Some(&value), "acknowledged record at {partition} {offset} is lost: {found:?}");
        }
        for (offset, value) in here(&self.seen) {
            let found = by_offset.get(&offset);
            assert_eq!(found, Some(&value), "record seen at {partition} {offset} is lost: {found:?}");
        }
        let mut newest: BTreeMap<u64, Value> = BTreeMap::new();
        for (offset, value) in log {
            if let Some(before) = newest.insert(producer_of(*value), *value) {
                assert!(before < *value, "{value:#x} at {partition} {offset} comes after {before:#x}");
            }
        }
    }

    pub(crate) fn acknowledged_count(&self) -> usize {
        self.acknowledged.len() + self.committed.values().map(Committed::count).sum::<usize>()
    }
}

/// The values in whole batches, with their offsets.
pub(crate) fn values(bytes: &[u8]) -> Vec<(Offset, u64)> {
    let mut found = Vec::new();
    for batch in Batches::new(bytes) {
        let Ok(batch) = batch else { break };
        let Ok(mut records) = batch.records(1 << 20) else { continue };
        while let Ok(Some(record)) = records.next_record() {
            let value = record.value.and_then(|value| <[u8; 8]>::try_from(value).ok());
            found.push((record.offset, value.map_or(u64::MAX, u64::from_be_bytes)));
        }
    }
    found
}
