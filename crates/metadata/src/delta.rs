//! The step from one image to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{
    BrokerEpoch, BrokerId, PartitionId, ProducerId, QuorumId, TierPointer, TopicId, TopicName,
};

use crate::image::TopicImage;
use crate::{
    ConfigResource, MetadataImage, MetadataProvenance, MetadataRecord, PartitionError, PartitionRegistration,
    ReplicasOffline,
};

/// A record that contradicts those before it.
///
/// This only results from a bug or a damaged log. The caller must stop, since its image would be wrong.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReplayError {
    /// The broker is not registered.
    #[error("broker {broker} is not registered")]
    UnknownBroker { broker: BrokerId },
    /// The record has a broker epoch that is not the current one, or a new one that is not higher.
    #[error("broker {broker}: epoch {found} does not fit epoch {known}")]
    BrokerEpoch {
        broker: BrokerId,
        /// The epoch in the record.
        found: BrokerEpoch,
        /// The epoch of the registration.
        known: BrokerEpoch,
    },
    /// Another topic has this id, or it is the reserved zero id.
    #[error("topic id {topic} is taken")]
    TopicIdTaken { topic: TopicId },
    /// Another topic has this name, or one that differs only in `.` and `_`.
    #[error("topic name {name} is taken by {topic}")]
    TopicNameTaken {
        name: TopicName,
        /// The other topic.
        topic: TopicId,
    },
    /// There is no such topic.
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: TopicId },
    /// Settings of a topic that does not exist.
    #[error("topic {name} does not exist")]
    UnknownTopicName { name: TopicName },
    /// There is no such partition.
    #[error("partition {partition} of topic {topic} does not exist")]
    UnknownPartition { topic: TopicId, partition: PartitionId },
    /// A new partition does not have the next number.
    #[error("partition {partition} of topic {topic} does not follow its {next} partitions")]
    PartitionGap {
        topic: TopicId,
        partition: PartitionId,
        /// The number that it should have.
        next: usize,
    },
    /// `epochs-only-grow`: the epochs of a change do not follow those before it.
    #[error("partition {partition} of topic {topic}: epochs {found:?} do not follow {known:?}")]
    PartitionEpochs {
        topic: TopicId,
        partition: PartitionId,
        /// Leader epoch and partition epoch in the record.
        found: crate::image::EpochPair,
        /// The current epochs.
        known: crate::image::EpochPair,
    },
    /// The partition would be in an invalid state.
    #[error("partition {partition} of topic {topic} would be invalid")]
    BadPartition {
        topic: TopicId,
        partition: PartitionId,
        /// The violated rule.
        source: PartitionError,
    },
    /// A replica is marked as offline on a broker that does not have it.
    #[error("broker {broker} has no replica of partition {partition} of topic {topic}")]
    NoReplica { broker: BrokerId, topic: TopicId, partition: PartitionId },
    /// A pointer is invalid, or does not follow the one before it.
    #[error("partition {partition} of topic {topic} cannot have the tier pointer {sequence}")]
    BadPointer { topic: TopicId, partition: PartitionId, sequence: u64 },
    /// Producer ids would be allocated twice.
    #[error("producer ids up to {found} overlap those already allocated, up to {known}")]
    ProducerIds {
        /// The end in the record.
        found: ProducerId,
        /// The end before it.
        known: ProducerId,
    },
    /// The quorum has an id already.
    #[error("the quorum is {known} and cannot become {found}")]
    QuorumId {
        /// The id in the record.
        found: QuorumId,
        /// The id before it.
        known: QuorumId,
    },
}

/// An image, the records applied to it, and what they changed.
///
/// The new image is updated with each record, so that a decision with several steps sees the result of the previous
/// ones. A rejected record leaves the delta unchanged.
#[derive(Clone, Debug)]
pub struct MetadataDelta {
    base: MetadataImage,
    image: MetadataImage,
    partitions: BTreeSet<(TopicId, PartitionId)>,
    pointers: BTreeSet<(TopicId, PartitionId)>,
    created_topics: BTreeSet<TopicId>,
    deleted_topics: BTreeMap<TopicId, Arc<TopicImage>>,
    brokers: BTreeSet<BrokerId>,
    configs: BTreeSet<ConfigResource>,
    features: BTreeSet<String>,
    producer_ids: bool,
    skips_records: bool,
}

impl MetadataDelta {
    /// A step from `base` that changes nothing yet.
    pub fn new(base: MetadataImage) -> Self {
        Self {
            image: base.clone(),
            base,
            partitions: BTreeSet::new(),
            pointers: BTreeSet::new(),
            created_topics: BTreeSet::new(),
            deleted_topics: BTreeMap::new(),
            brokers: BTreeSet::new(),
            configs: BTreeSet::new(),
            features: BTreeSet::new(),
            producer_ids: false,
            skips_records: false,
        }
    }

    /// The step from `base` to an image that was not reached by replaying on top of it: one from a snapshot.
    pub fn between(base: MetadataImage, image: MetadataImage) -> Self {
        let mut delta = Self::new(base);
        delta.skips_records = true;
        delta.find_changed_topics(&image);
        let (old, new) = (&delta.base.cluster, &image.cluster);
        let ids = old.brokers().chain(new.brokers()).map(|broker| broker.id);
        delta.brokers = ids.filter(|id| old.broker(*id) != new.broker(*id)).collect();
        let (old, new) = (&delta.base.configs, &image.configs);
        let resources = old.resources().chain(new.resources()).map(|(resource, _)| resource);
        delta.configs = resources.filter(|r| old.resource(r) != new.resource(r)).cloned().collect();
        let (old, new) = (&delta.base.features, &image.features);
        let names = old.levels().chain(new.levels()).map(|(name, _)| name);
        delta.features = names.filter(|name| old.level(name) != new.level(name)).map(str::to_owned).collect();
        delta.producer_ids = delta.base.producer_ids != image.producer_ids;
        let (old, new) = (&delta.base.offline, &image.offline);
        let differ = old.iter().filter(|&(broker, topic, id)| !new.contains(broker, topic, id));
        let differ = differ.chain(new.iter().filter(|&(broker, topic, id)| !old.contains(broker, topic, id)));
        delta.partitions.extend(differ.map(|(_, topic, partition)| (topic, partition)));
        let old = &delta.base.tiers;
        let differ = image.tiers.pointers().filter(|&(topic, id, new)| old.pointer(topic, id) != Some(new));
        let gone = old.pointers().filter(|&(topic, id, _)| image.tiers.pointer(topic, id).is_none());
        delta.pointers = differ.chain(gone).map(|(topic, partition, _)| (topic, partition)).collect();
        delta.image = image;
        delta
    }

    fn find_changed_topics(&mut self, image: &MetadataImage) {
        let gone = self.base.topics.topics().filter(|topic| image.topics.topic(topic.id).is_none());
        self.deleted_topics = gone.map(|topic| (topic.id, Arc::clone(topic))).collect();
        for topic in image.topics.topics() {
            let old = self.base.topics.topic(topic.id);
            if old.is_none() {
                self.created_topics.insert(topic.id);
            }
            let changed =
                topic.partitions().filter(|(id, new)| old.and_then(|old| old.partition(*id)) != Some(*new));
            self.partitions.extend(changed.map(|(id, _)| (topic.id, id)));
        }
    }

    /// Applies one record. This is the only code that changes an image (`deterministic-replay`), on controllers and
    /// brokers alike.
    ///
    /// # Errors
    /// [`ReplayError`] if the record contradicts the image; nothing has changed then.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::BrokerRegistered(registration) => {
                self.image.cluster.register(registration)?;
                self.brokers.insert(registration.id);
                self.forget_offline(registration.id);
            }
            MetadataRecord::BrokerChanged(change) => {
                self.image.cluster.change(change, self.image.history.current_start())?;
                self.brokers.insert(change.broker);
            }
            MetadataRecord::BrokerUnregistered { broker, epoch } => {
                self.image.cluster.unregister(*broker, *epoch)?;
                self.brokers.insert(*broker);
                self.forget_offline(*broker);
            }
            MetadataRecord::TopicCreated { id, name } => {
                self.image.topics.create_topic(*id, name)?;
                self.created_topics.insert(*id);
            }
            MetadataRecord::TopicDeleted { id } => self.replay_topic_deleted(*id)?,
            MetadataRecord::PartitionCreated { topic, partition, registration } => {
                self.image.topics.create_partition(*topic, *partition, registration)?;
                self.partitions.insert((*topic, *partition));
            }
            MetadataRecord::PartitionChanged(change) => {
                let old = self.image.topics.partition(change.topic, change.partition).cloned();
                self.image.topics.change_partition(change)?;
                self.partitions.insert((change.topic, change.partition));
                if let (Some(old), Some(replicas)) = (old, &change.replicas) {
                    let gone: Vec<_> =
                        old.replicas.iter().copied().filter(|old| !replicas.contains(old)).collect();
                    self.forget_offline_replicas(&gone, change.topic, change.partition);
                }
            }
            MetadataRecord::ReplicasOffline(offline) => self.replay_replicas_offline(offline)?,
            MetadataRecord::ConfigChanged { resource, key, value } => {
                self.replay_config_changed(resource, key, value.as_deref())?;
            }
            MetadataRecord::FeatureLevelSet { name, level } => {
                self.image.features.set(name, *level);
                self.features.insert(name.clone());
            }
            MetadataRecord::ProducerIdsAllocated { broker, epoch, end } => {
                self.image.producer_ids.allocate(*broker, *epoch, *end)?;
                self.producer_ids = true;
            }
            MetadataRecord::QuorumFounded { id } => match self.image.quorum_id {
                Some(known) => return Err(ReplayError::QuorumId { found: *id, known }),
                None => self.image.quorum_id = Some(*id),
            },
            MetadataRecord::TimelineStarted(timeline) => self.image.history.start(*timeline),
            MetadataRecord::ImageRestored(image) => {
                let image =
                    MetadataImage { provenance: self.image.provenance, ..MetadataImage::clone(image) };
                *self = Self::between(self.base.clone(), image);
            }
            MetadataRecord::PartitionTiered { topic, partition, pointer } => {
                self.replay_partition_tiered(*topic, *partition, *pointer)?;
            }
            MetadataRecord::TierTombstone { topic, exists } => self.replay_tombstone(*topic, *exists)?,
        }
        self.image.history.count(record);
        Ok(())
    }

    fn replay_topic_deleted(&mut self, id: TopicId) -> Result<(), ReplayError> {
        let topic = self.image.topics.delete_topic(id)?;
        if self.image.configs.remove_topic(&topic.name) {
            self.configs.insert(ConfigResource::Topic(topic.name.clone()));
        }
        let everywhere = (id, PartitionId(i32::MIN))..=(id, PartitionId(i32::MAX));
        let touched: Vec<_> = self.partitions.range(everywhere).copied().collect();
        for partition in touched {
            self.partitions.remove(&partition);
        }
        self.created_topics.remove(&id);
        self.image.tiers.delete_topic(id);
        if !self.image.offline.is_empty() {
            for (partition, registration) in topic.partitions() {
                self.forget_offline_replicas(&registration.replicas, id, partition);
            }
        }
        if let Some(before) = self.base.topics.topic(id) {
            self.deleted_topics.insert(id, Arc::clone(before));
        }
        Ok(())
    }

    fn replay_partition_tiered(
        &mut self,
        topic: TopicId,
        partition: PartitionId,
        pointer: TierPointer,
    ) -> Result<(), ReplayError> {
        self.image
            .topics
            .partition(topic, partition)
            .ok_or(ReplayError::UnknownPartition { topic, partition })?;
        self.image.tiers.set(topic, partition, pointer)?;
        self.pointers.insert((topic, partition));
        Ok(())
    }

    /// A tombstone for a topic that exists would have its objects deleted.
    fn replay_tombstone(&mut self, topic: TopicId, exists: bool) -> Result<(), ReplayError> {
        if exists && self.image.topics.topic(topic).is_some() {
            return Err(ReplayError::TopicIdTaken { topic });
        }
        self.image.tiers.set_tombstone(topic, exists);
        Ok(())
    }

    fn replay_replicas_offline(&mut self, fact: &ReplicasOffline) -> Result<(), ReplayError> {
        let ReplicasOffline { broker, epoch, ref replicas } = *fact;
        self.image.cluster.check_epoch(broker, epoch)?;
        for &(topic, partition) in replicas {
            let registration = self.image.topics.partition(topic, partition);
            if registration.is_none_or(|registration| !registration.replicas.contains(&broker)) {
                return Err(ReplayError::NoReplica { broker, topic, partition });
            }
        }
        for &(topic, partition) in replicas {
            self.image.offline.mark(broker, topic, partition);
            self.partitions.insert((topic, partition));
        }
        Ok(())
    }

    /// A broker that registers again, or is removed, starts without offline replicas.
    fn forget_offline(&mut self, broker: BrokerId) {
        self.partitions.extend(self.image.offline.clear_broker(broker));
    }

    /// Removed replicas no longer count as offline.
    fn forget_offline_replicas(&mut self, brokers: &[BrokerId], topic: TopicId, partition: PartitionId) {
        for broker in brokers {
            self.image.offline.clear(*broker, topic, partition);
        }
    }

    fn replay_config_changed(
        &mut self,
        resource: &ConfigResource,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), ReplayError> {
        if let ConfigResource::Topic(name) = resource
            && self.image.topics.topic_by_name(name).is_none()
        {
            return Err(ReplayError::UnknownTopicName { name: name.clone() });
        }
        self.image.configs.set(resource, key, value);
        self.configs.insert(resource.clone());
        Ok(())
    }

    /// The image that the step started from.
    pub fn base(&self) -> &MetadataImage {
        &self.base
    }

    /// The current image, with the provenance of the base.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Ends the step; `provenance` is the last entry that it includes.
    pub fn apply(mut self, provenance: MetadataProvenance) -> MetadataImage {
        self.image.provenance = provenance;
        self.image
    }

    /// The partitions that were created or changed and still exist, with their state before and after. If only a
    /// replica went offline or came back, both states are equal.
    pub fn changed_partitions(&self) -> impl Iterator<Item = PartitionStep<'_>> {
        self.partitions.iter().filter_map(|&(topic, partition)| {
            let image = self.image.topics.topic(topic)?;
            let new = image.partition(partition)?;
            let old = self.base.topics.partition(topic, partition);
            Some(PartitionStep { topic: image, partition, old, new })
        })
    }

    /// The partitions whose tier pointer changed. Their topic may have been deleted since.
    pub fn changed_pointers(&self) -> impl Iterator<Item = (TopicId, PartitionId)> {
        self.pointers.iter().copied()
    }

    /// Topics that the base does not have and the image has.
    pub fn created_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.created_topics.iter().filter_map(|id| self.image.topics.topic(*id))
    }

    /// Topics that the base has and the image has not, as they were in the base.
    pub fn deleted_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.deleted_topics.values()
    }

    /// Brokers whose registration changed; look them up in [`image`](Self::image).
    pub fn changed_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.iter().copied()
    }

    /// Resources whose settings changed.
    pub fn changed_configs(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.iter()
    }

    /// Features whose level changed.
    pub fn changed_features(&self) -> impl Iterator<Item = &str> {
        self.features.iter().map(String::as_str)
    }

    /// Whether the step leads to a snapshot or a restored image. Then no record says that a missing replica was deleted.
    pub fn skips_records(&self) -> bool {
        self.skips_records
    }

    /// Whether producer ids were allocated.
    pub fn producer_ids_changed(&self) -> bool {
        self.producer_ids
    }
}

/// A partition before and after a step.
#[derive(Clone, Copy, Debug)]
pub struct PartitionStep<'a> {
    /// The topic after the step.
    pub topic: &'a Arc<TopicImage>,
    pub partition: PartitionId,
    /// Its state in the base; `None` if it is new.
    pub old: Option<&'a Arc<PartitionRegistration>>,
    /// Its state after the step.
    pub new: &'a Arc<PartitionRegistration>,
}

#[cfg(test)]
#[path = "delta_test.rs"]
mod tests;
