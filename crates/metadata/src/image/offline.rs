//! The part of the image that lists the replicas that their brokers cannot serve, for example after a disk
//! has failed. Elections skip these replicas.

use klamm_types::{BrokerId, PartitionId, TopicId};

use crate::PersistentMap;

/// The replicas that are offline under their broker's current registration. Usually empty.
///
/// Each belongs to an existing partition and a registered broker. Like a replica on a fenced broker, it may
/// neither lead nor be in an ISR.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OfflineReplicasImage {
    replicas: PersistentMap<(BrokerId, TopicId, PartitionId), ()>,
}

impl OfflineReplicasImage {
    /// Whether `broker` cannot serve its replica of the partition.
    pub fn contains(&self, broker: BrokerId, topic: TopicId, partition: PartitionId) -> bool {
        !self.replicas.is_empty() && self.replicas.contains_key(&(broker, topic, partition))
    }

    pub fn len(&self) -> usize {
        self.replicas.len()
    }

    /// Whether every broker serves all its replicas, as far as is known.
    pub fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    /// All offline replicas, ordered by broker, topic id and partition.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (BrokerId, TopicId, PartitionId)> {
        self.replicas.keys().copied()
    }

    /// The partitions whose replica on `broker` is offline, in order.
    pub fn of_broker(&self, broker: BrokerId) -> impl Iterator<Item = (TopicId, PartitionId)> {
        let from = self.replicas.iter_from(&(broker, TopicId::ZERO, PartitionId(i32::MIN)));
        let own = from.take_while(move |((other, ..), ())| *other == broker);
        own.map(|((_, topic, partition), ())| (*topic, *partition))
    }

    pub(crate) fn mark(&mut self, broker: BrokerId, topic: TopicId, partition: PartitionId) {
        self.replicas.insert((broker, topic, partition), ());
    }

    pub(crate) fn clear(&mut self, broker: BrokerId, topic: TopicId, partition: PartitionId) {
        if !self.is_empty() {
            self.replicas.remove(&(broker, topic, partition));
        }
    }

    /// Removes the offline flags of a broker. Returns their partitions.
    pub(crate) fn clear_broker(&mut self, broker: BrokerId) -> Vec<(TopicId, PartitionId)> {
        let cleared: Vec<_> = self.of_broker(broker).collect();
        for (topic, partition) in &cleared {
            self.replicas.remove(&(broker, *topic, *partition));
        }
        cleared
    }
}
