//! The *trash*: the part of the image that holds deleted topics which can still come back. `klamm-control`
//! decides what enters and leaves it, and brokers keep the logs of these topics.
//!
//! A topic in the trash keeps its pointers in [`TiersImage`](crate::TiersImage), so its objects stay alive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{BrokerId, PartitionId, Timestamp, TopicId};

use super::topics::TopicImage;
use crate::{MetadataImage, PartitionRegistration, PersistentMap, ReplayError};

/// A deleted topic, as it was at its deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TrashedTopic {
    pub topic: Arc<TopicImage>,
    pub settings: Arc<BTreeMap<String, String>>,
    /// Orders the trash; a later deletion has a higher one.
    pub sequence: u64,
    /// When the grace began. It is `None` until the cluster has an agreed time.
    pub deleted_at: Option<Timestamp>,
    /// The brokers whose logs of the topic are gone or may lack records.
    pub lost: BTreeSet<BrokerId>,
    /// Those of them that have deleted their logs to make room.
    pub given_up: BTreeSet<BrokerId>,
}

impl TrashedTopic {
    /// The replicas of one of its partitions that have all acknowledged records, in the order of the
    /// replicas. After a restore of the metadata, they are those that had them according to that metadata.
    pub fn complete_replicas(&self, partition: &PartitionRegistration) -> Vec<BrokerId> {
        let was_complete = |broker: &BrokerId| match partition.is_restored_without_leader() {
            true => partition.last_known_elr.contains(broker),
            false => partition.isr.contains(broker) || partition.elr.contains(broker),
        };
        let replicas = partition.replicas.iter().copied();
        replicas.filter(|broker| was_complete(broker) && !self.lost.contains(broker)).collect()
    }

    /// The partitions without a complete replica.
    pub fn incomplete_partitions(&self) -> impl Iterator<Item = PartitionId> {
        let partitions = self.topic.partitions();
        partitions.filter(|(_, partition)| self.complete_replicas(partition).is_empty()).map(|(id, _)| id)
    }

    /// The brokers with complete replicas. For each, the fewest complete replicas of any of its partitions.
    pub fn fewest_copies(&self) -> BTreeMap<BrokerId, usize> {
        let mut fewest = BTreeMap::new();
        for complete in self.topic.partitions().map(|(_, partition)| self.complete_replicas(partition)) {
            for broker in &complete {
                let copies = fewest.entry(*broker).or_insert(usize::MAX);
                *copies = complete.len().min(*copies);
            }
        }
        fewest
    }

    /// The brokers that had a replica and have not given up their logs.
    pub fn holders(&self) -> BTreeSet<BrokerId> {
        let replicas = self.topic.partitions().flat_map(|(_, partition)| &partition.replicas);
        replicas.copied().filter(|broker| !self.given_up.contains(broker)).collect()
    }
}

/// The deleted topics that can come back. Several may have the same name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TrashImage {
    by_id: PersistentMap<TopicId, Arc<TrashedTopic>>,
    order: PersistentMap<(u64, TopicId), ()>,
    partition_count: usize,
}

impl TrashImage {
    /// The number of topics that fill the trash.
    pub const TOPICS_MAX: usize = 1_000;
    /// The number of partitions that fill the trash.
    pub const PARTITIONS_MAX: usize = 50_000;

    /// Whether a limit is exceeded, so that topics may have to leave early.
    pub fn is_full(&self) -> bool {
        self.topic_count() > Self::TOPICS_MAX || self.partition_count > Self::PARTITIONS_MAX
    }

    pub fn topic(&self, id: TopicId) -> Option<&Arc<TrashedTopic>> {
        self.by_id.get(&id)
    }

    pub fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<&Arc<PartitionRegistration>> {
        self.topic(topic)?.topic.partition(partition)
    }

    /// All topics in the order of their deletion.
    pub fn topics(&self) -> impl DoubleEndedIterator<Item = &Arc<TrashedTopic>> {
        self.order.keys().filter_map(|(_, id)| self.topic(*id))
    }

    pub fn topic_count(&self) -> usize {
        self.by_id.len()
    }

    /// The number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The sequence that puts a topic behind all others.
    pub fn next_sequence(&self) -> u64 {
        self.order.keys().next_back().map_or(0, |(sequence, _)| sequence.saturating_add(1))
    }

    /// Whether `other` is an unchanged copy of this trash. This compares no topics.
    pub fn is_same_copy(&self, other: &Self) -> bool {
        self.by_id.is_same_copy(&other.by_id)
    }

    pub(crate) fn insert(&mut self, trashed: TrashedTopic) {
        self.partition_count += trashed.topic.partition_count();
        self.order.insert((trashed.sequence, trashed.topic.id), ());
        self.by_id.insert(trashed.topic.id, Arc::new(trashed));
    }

    pub(crate) fn remove(&mut self, id: TopicId) -> Result<TrashedTopic, ReplayError> {
        let trashed = self.by_id.remove(&id).ok_or(ReplayError::UnknownTopic { topic: id })?;
        self.order.remove(&(trashed.sequence, id));
        self.partition_count -= trashed.topic.partition_count();
        Ok(Arc::unwrap_or_clone(trashed))
    }
}

impl MetadataImage {
    /// The topic with this id, whether it exists or is in the trash.
    pub fn live_or_trashed_topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.topic(id).or_else(|| Some(&self.trash.topic(id)?.topic))
    }
}
