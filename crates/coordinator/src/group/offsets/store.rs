//! The committed and the pending offsets of groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, PersistentMap};
use klamm_types::{Offset, PartitionId, ProducerId, TopicId, TopicName};

use crate::group::{CommittedOffset, GroupId};

/// A committed or pending offset, with the log offset of its record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StoredOffset {
    pub(super) record_offset: Offset,
    pub(super) value: CommittedOffset,
}

pub(super) type Partition = (TopicName, PartitionId);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::group) struct GroupOffsets {
    /// The committed offsets. They are nested by topic and partition, so that a change copies only a small
    /// part of a large group.
    pub(super) committed: PersistentMap<TopicName, PersistentMap<PartitionId, StoredOffset>>,
    /// Offsets in open transactions, by producer.
    pub(super) pending: PersistentMap<Partition, Arc<BTreeMap<ProducerId, StoredOffset>>>,
}

/// The partitions whose offsets each open transaction will commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(in crate::group) struct OpenTransactions {
    pub(super) partitions: PersistentMap<ProducerId, PersistentMap<(GroupId, Partition), ()>>,
}

impl GroupOffsets {
    /// Whether there is no offset, neither committed nor pending.
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    pub(super) fn get(&self, topic: &TopicName, partition: PartitionId) -> Option<&StoredOffset> {
        self.committed.get(topic)?.get(&partition)
    }

    /// All committed offsets, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&TopicName, PartitionId, &StoredOffset)> {
        let of_topic = |(topic, partitions): (_, _)| {
            let partitions: &PersistentMap<PartitionId, StoredOffset> = partitions;
            partitions.iter().map(move |(partition, offset)| (topic, *partition, offset))
        };
        self.committed.iter().flat_map(of_topic)
    }

    /// The committed offsets, without those of deleted topics.
    pub(in crate::group) fn in_existing_topics(
        &self,
        image: &MetadataImage,
    ) -> Vec<(TopicName, Vec<(PartitionId, Offset)>)> {
        let of_topic = |(name, partitions): (&TopicName, &PersistentMap<PartitionId, StoredOffset>)| {
            let topic = image.topics.topic_by_name(name)?;
            let own = partitions.iter().filter(|(_, offset)| {
                [topic.id, TopicId::ZERO].contains(&offset.value.topic_id) && offset.value.offset.0 >= 0
            });
            let offsets: Vec<_> = own.map(|(partition, offset)| (*partition, offset.value.offset)).collect();
            (!offsets.is_empty()).then(|| (name.clone(), offsets))
        };
        self.committed.iter().filter_map(of_topic).collect()
    }

    /// Whether an open transaction will change the offset of this partition.
    pub(super) fn is_pending(&self, topic: &TopicName, partition: PartitionId) -> bool {
        !self.pending.is_empty() && self.pending.contains_key(&(topic.clone(), partition))
    }

    /// The offsets of this partition in open transactions.
    pub(super) fn pending_of(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> impl Iterator<Item = &StoredOffset> {
        self.pending.get(&(topic.clone(), partition)).into_iter().flat_map(|by_producer| by_producer.values())
    }

    /// Whether there is a committed offset of the topic with this id, under any name.
    pub(in crate::group) fn has_topic(&self, topic: TopicId) -> bool {
        self.iter().any(|(_, _, offset)| offset.value.topic_id == topic)
    }

    pub(super) fn insert_pending(
        &mut self,
        partition: Partition,
        producer: ProducerId,
        offset: StoredOffset,
    ) {
        if let Some(by_producer) = self.pending.get_mut(&partition) {
            Arc::make_mut(by_producer).insert(producer, offset);
        } else {
            self.pending.insert(partition, Arc::new([(producer, offset)].into()));
        }
    }

    pub(super) fn insert(&mut self, topic: &TopicName, partition: PartitionId, offset: StoredOffset) {
        if let Some(partitions) = self.committed.get_mut(topic) {
            partitions.insert(partition, offset);
        } else {
            self.committed.insert(topic.clone(), [(partition, offset)].into_iter().collect());
        }
    }

    pub(super) fn remove(&mut self, topic: &TopicName, partition: PartitionId) {
        let Some(partitions) = self.committed.get_mut(topic) else { return };
        partitions.remove(&partition);
        if partitions.is_empty() {
            self.committed.remove(topic);
        }
    }

    /// Removes and returns the pending offset of `producer` for `partition`.
    pub(super) fn take_pending(
        &mut self,
        partition: &Partition,
        producer: ProducerId,
    ) -> Option<StoredOffset> {
        let by_producer = Arc::make_mut(self.pending.get_mut(partition)?);
        let taken = by_producer.remove(&producer);
        if by_producer.is_empty() {
            self.pending.remove(partition);
        }
        taken
    }
}

impl OpenTransactions {
    pub(super) fn insert(&mut self, producer: ProducerId, group: &GroupId, partition: Partition) {
        let key = (Arc::clone(group), partition);
        if let Some(partitions) = self.partitions.get_mut(&producer) {
            partitions.insert(key, ());
        } else {
            self.partitions.insert(producer, [(key, ())].into_iter().collect());
        }
    }

    pub(super) fn remove(&mut self, producer: ProducerId, group: &GroupId, partition: Partition) {
        let Some(partitions) = self.partitions.get_mut(&producer) else { return };
        partitions.remove(&(Arc::clone(group), partition));
        if partitions.is_empty() {
            self.partitions.remove(&producer);
        }
    }
}

/// Deletions that take several steps.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct Sweeps {
    /// Deleted topics that may still have committed offsets.
    pub(super) deleted_topics: PersistentMap<(TopicName, TopicId), ()>,
    /// The group at which the search for expired offsets continues.
    pub(super) next_expiry: Option<GroupId>,
}
