//! Committed offsets: commit, fetch, deletion, expiry.
//!
//! An offset that was committed in a transaction stays pending until the transaction ends. It then replaces the
//! committed offset only if its record is newer. This gives the same result as replaying a compacted log, which has
//! only the last record of each partition.

mod commit;
mod deletion;
mod expiry;
mod fetch;
#[cfg(test)]
mod tests;

pub(super) use deletion::Sweeps;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_types::{Offset, PartitionId, ProducerId, TopicName, mutant};

use super::classic::State;
use super::shard::GroupShard;
use super::{CommittedOffset, GroupId};
use crate::RecordPosition;

/// A committed or pending offset, with the log offset of its record.
#[derive(Clone, PartialEq, Eq, Debug)]
struct StoredOffset {
    record_offset: Offset,
    value: CommittedOffset,
}

type Partition = (TopicName, PartitionId);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct GroupOffsets {
    /// By topic and then by partition, so that a change copies only a small part of a large group.
    committed: PersistentMap<TopicName, PersistentMap<PartitionId, StoredOffset>>,
    /// Offsets in open transactions, by producer.
    pending: PersistentMap<Partition, Arc<BTreeMap<ProducerId, StoredOffset>>>,
}

/// The partitions whose offsets each open transaction will commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct OpenTransactions {
    partitions: PersistentMap<ProducerId, PersistentMap<(GroupId, Partition), ()>>,
}

impl GroupOffsets {
    /// Whether there is no offset, neither committed nor pending.
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && (mutant!("G16") || self.pending.is_empty())
    }

    fn get(&self, topic: &TopicName, partition: PartitionId) -> Option<&StoredOffset> {
        self.committed.get(topic)?.get(&partition)
    }

    /// All committed offsets, in order.
    fn iter(&self) -> impl Iterator<Item = (&TopicName, PartitionId, &StoredOffset)> {
        let of_topic = |(topic, partitions): (_, _)| {
            let partitions: &PersistentMap<PartitionId, StoredOffset> = partitions;
            partitions.iter().map(move |(partition, offset)| (topic, *partition, offset))
        };
        self.committed.iter().flat_map(of_topic)
    }

    /// Whether an open transaction will change the offset of this partition.
    fn is_pending(&self, topic: &TopicName, partition: PartitionId) -> bool {
        !self.pending.is_empty() && self.pending.contains_key(&(topic.clone(), partition))
    }

    fn insert(&mut self, topic: &TopicName, partition: PartitionId, offset: StoredOffset) {
        if let Some(partitions) = self.committed.get_mut(topic) {
            partitions.insert(partition, offset);
        } else {
            self.committed.insert(topic.clone(), [(partition, offset)].into_iter().collect());
        }
    }

    fn remove(&mut self, topic: &TopicName, partition: PartitionId) {
        let Some(partitions) = self.committed.get_mut(topic) else { return };
        partitions.remove(&partition);
        if partitions.is_empty() {
            self.committed.remove(topic);
        }
    }

    /// Removes and returns the pending offset of `producer` for `partition`.
    fn take_pending(&mut self, partition: &Partition, producer: ProducerId) -> Option<StoredOffset> {
        let by_producer = Arc::make_mut(self.pending.get_mut(partition)?);
        let taken = by_producer.remove(&producer);
        if by_producer.is_empty() {
            self.pending.remove(partition);
        }
        taken
    }
}

impl OpenTransactions {
    fn insert(&mut self, producer: ProducerId, group: &GroupId, partition: Partition) {
        let key = (Arc::clone(group), partition);
        if let Some(partitions) = self.partitions.get_mut(&producer) {
            partitions.insert(key, ());
        } else {
            self.partitions.insert(producer, [(key, ())].into_iter().collect());
        }
    }

    fn remove(&mut self, producer: ProducerId, group: &GroupId, partition: Partition) {
        let Some(partitions) = self.partitions.get_mut(&producer) else { return };
        partitions.remove(&(Arc::clone(group), partition));
        if partitions.is_empty() {
            self.partitions.remove(&producer);
        }
    }
}

impl GroupShard {
    /// Applies a record of type 0 or 1.
    pub(super) fn replay_offset(
        &mut self,
        position: RecordPosition,
        group: &GroupId,
        (topic, partition): (&TopicName, PartitionId),
        value: Option<&CommittedOffset>,
    ) {
        let Some(value) = value.cloned() else {
            return self.replay_offset_tombstone(group, (topic.clone(), partition));
        };
        let offset = StoredOffset { record_offset: position.offset, value };
        let offsets = &mut self.group_or_create(group).offsets;
        let Some((producer, _)) = position.producer else {
            return offsets.insert(topic, partition, offset);
        };
        let key = (topic.clone(), partition);
        if let Some(by_producer) = offsets.pending.get_mut(&key) {
            Arc::make_mut(by_producer).insert(producer, offset);
        } else {
            offsets.pending.insert(key.clone(), Arc::new([(producer, offset)].into()));
        }
        self.transactions.insert(producer, group, key);
    }

    /// A tombstone also removes pending offsets. Otherwise they would take effect later, although their records are
    /// older than the tombstone.
    fn replay_offset_tombstone(&mut self, group: &GroupId, partition: Partition) {
        let Some(offsets) = self.group_mut(group).map(|group| &mut group.offsets) else { return };
        offsets.remove(&partition.0, partition.1);
        let pending = offsets.pending.remove(&partition);
        for producer in pending.iter().flat_map(|by_producer| by_producer.keys()) {
            self.transactions.remove(*producer, group, partition.clone());
        }
        self.remove_group_if_unused(group);
    }

    /// Commits or drops the pending offsets of `producer`, whose transaction ended.
    pub(super) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let Some(partitions) = self.transactions.partitions.remove(&producer) else { return };
        for (group, partition) in partitions.keys() {
            let is_rebalancing = || {
                let state = self.classic_group(group).map(|classic| classic.state());
                matches!(state, Some(State::PreparingRebalance { .. }))
            };
            if mutant!("G24") && !committed || mutant!("T37") && is_rebalancing() {
                continue;
            }
            let Some(offsets) = self.group_mut(group).map(|group| &mut group.offsets) else { continue };
            let (topic, index) = (&partition.0, partition.1);
            if let Some(pending) = offsets.take_pending(partition, producer) {
                let newer = |stored: &StoredOffset| stored.record_offset > pending.record_offset;
                if committed && (mutant!("G13") || !offsets.get(topic, index).is_some_and(newer)) {
                    offsets.insert(topic, index, pending);
                }
            }
            self.remove_group_if_unused(group);
        }
    }
}
