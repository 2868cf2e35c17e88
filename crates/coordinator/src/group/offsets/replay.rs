//! Applies offset records and the ends of transactions.

use klamm_types::{PartitionId, ProducerId, TopicName, mutant};

use super::store::{Partition, StoredOffset};
use crate::RecordPosition;
use crate::group::shard::GroupShard;
use crate::group::{CommittedOffset, GroupId};

impl GroupShard {
    /// Applies a record of type 0 or 1.
    pub(in crate::group) fn replay_offset(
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
        offsets.insert_pending(key.clone(), producer, offset);
        self.transactions.insert(producer, group, key);
    }

    /// A tombstone also removes pending offsets. Otherwise they would take effect later, although their
    /// records are older than the tombstone.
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
    pub(in crate::group) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let Some(partitions) = self.transactions.partitions.remove(&producer) else { return };
        for (group, partition) in partitions.keys() {
            let Some(offsets) = self.group_mut(group).map(|group| &mut group.offsets) else { continue };
            let (topic, index) = (&partition.0, partition.1);
            if let Some(pending) = offsets.take_pending(partition, producer) {
                let newer = |stored: &StoredOffset| stored.record_offset > pending.record_offset;
                if committed
                    && (!offsets.get(topic, index).is_some_and(newer) || mutant!("older-offset-wins"))
                {
                    offsets.insert(topic, index, pending);
                }
            }
            self.remove_group_if_unused(group);
        }
    }
}
