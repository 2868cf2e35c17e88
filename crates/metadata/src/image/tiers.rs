//! The part of the image that says what the object store holds of each partition. `klamm-control` decides on
//! its changes, and brokers read it to find, upload and delete remote segments.

use klamm_types::{PartitionId, TierPointer, TopicId, TopicName};

use crate::{ConfigResource, MetadataImage, PersistentMap, ReplayError};

/// The topic setting that turns tiering on. It has no default among the settings of brokers.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

/// The pointers of partitions, and the pending sweeps of deleted topics that may still have objects.
///
/// A partition gets its pointer before its first object, and keeps it as long as its topic exists or is in
/// the trash, from which a deleted topic can be restored. So every object belongs to a pointer or a
/// pending sweep.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TiersImage {
    pointers: PersistentMap<(TopicId, PartitionId), TierPointer>,
    pending_sweeps: PersistentMap<TopicId, ()>,
}

impl TiersImage {
    pub fn pointer(&self, topic: TopicId, partition: PartitionId) -> Option<&TierPointer> {
        self.pointers.get(&(topic, partition))
    }

    /// All pointers, ordered by topic id and partition.
    pub fn pointers(&self) -> impl Iterator<Item = (TopicId, PartitionId, &TierPointer)> {
        self.pointers.iter().map(|(&(topic, partition), pointer)| (topic, partition, pointer))
    }

    /// The pointers of one topic, in order.
    pub fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = (PartitionId, &TierPointer)> {
        let from = self.pointers.iter_from(&(topic, PartitionId(i32::MIN)));
        let own = from.take_while(move |((other, _), _)| *other == topic);
        own.map(|((_, partition), pointer)| (*partition, pointer))
    }

    /// The deleted topics that may still have objects, in order.
    pub fn pending_sweeps(&self) -> impl Iterator<Item = TopicId> {
        self.pending_sweeps.keys().copied()
    }

    pub fn has_pending_sweep(&self, topic: TopicId) -> bool {
        self.pending_sweeps.contains_key(&topic)
    }

    /// Replaces a partition's pointer. It refuses one that is invalid, whose sequence does not rise, or whose
    /// start falls (the invariant TIER-2).
    pub(crate) fn set(
        &mut self,
        topic: TopicId,
        partition: PartitionId,
        pointer: TierPointer,
    ) -> Result<(), ReplayError> {
        let known = self.pointer(topic, partition).unwrap_or(&TierPointer::EMPTY);
        if !pointer.is_valid() || pointer.sequence <= known.sequence || pointer.start < known.start {
            return Err(ReplayError::BadPointer { topic, partition, sequence: pointer.sequence });
        }
        self.pointers.insert((topic, partition), pointer);
        Ok(())
    }

    pub(crate) fn delete_topic(&mut self, topic: TopicId) {
        let partitions: Vec<_> = self.of_topic(topic).map(|(partition, _)| partition).collect();
        if !partitions.is_empty() {
            self.set_pending_sweep(topic, true);
        }
        for partition in partitions {
            self.pointers.remove(&(topic, partition));
        }
    }

    pub(crate) fn set_pending_sweep(&mut self, topic: TopicId, exists: bool) {
        if exists {
            self.pending_sweeps.insert(topic, ());
        } else {
            self.pending_sweeps.remove(&topic);
        }
    }
}

/// Whether the topic's settings send its records to the object store.
pub fn is_tiered(image: &MetadataImage, topic: &TopicName) -> bool {
    let value = image.configs.value(&ConfigResource::Topic(topic.clone()), REMOTE_STORAGE_ENABLE);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether a cluster with an object store copies the topic whatever its settings say, since a restore needs
/// it.
pub fn is_always_copied(image: &MetadataImage, topic: &TopicName) -> bool {
    topic.as_str() == "__consumer_offsets" || image.is_schema_topic(topic)
}
