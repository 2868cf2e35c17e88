//! Applies metadata records to an image, and tracks what they changed. Controllers and brokers both build
//! their images here.

mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{BrokerId, PartitionId, TierPointer, TopicId, TopicName};

use crate::image::TopicImage;
use crate::{
    ConfigResource, MetadataImage, MetadataProvenance, MetadataRecord, PartitionChanged,
    PartitionRegistration, ReplayError, ReplicasOffline,
};

/// One *step* from an image to a later one: the base image, the result of applying records to it, and what
/// they changed.
///
/// The new image is updated with each record, so that a decision with several steps sees the result of the
/// previous ones. A rejected record leaves the delta unchanged.
#[derive(Clone, Debug)]
pub struct MetadataDelta {
    base: MetadataImage,
    image: MetadataImage,
    partitions: BTreeSet<(TopicId, PartitionId)>,
    pointers: BTreeSet<(TopicId, PartitionId)>,
    created_topics: BTreeSet<TopicId>,
    deleted_topics: BTreeMap<TopicId, Arc<TopicImage>>,
    purged_topics: BTreeSet<TopicId>,
    undeleted_topics: BTreeSet<TopicId>,
    brokers: BTreeSet<BrokerId>,
    configs: BTreeSet<ConfigResource>,
    features: BTreeSet<String>,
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
            purged_topics: BTreeSet::new(),
            undeleted_topics: BTreeSet::new(),
            brokers: BTreeSet::new(),
            configs: BTreeSet::new(),
            features: BTreeSet::new(),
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
        // A topic with another name was deleted and has come back.
        let stays = |old: &TopicImage| image.topics.topic(old.id).is_some_and(|new| new.name == old.name);
        let gone = self.base.topics.topics().filter(|topic| !stays(topic));
        self.deleted_topics = gone.map(|topic| (topic.id, Arc::clone(topic))).collect();
        for topic in image.topics.topics() {
            let old = self.base.topics.topic(topic.id).filter(|old| stays(old));
            if old.is_none() {
                self.created_topics.insert(topic.id);
            }
            let changed =
                topic.partitions().filter(|(id, new)| old.and_then(|old| old.partition(*id)) != Some(*new));
            self.partitions.extend(changed.map(|(id, _)| (topic.id, id)));
        }
    }

    /// Applies one record. This is the only code that changes an image (`deterministic-replay`), on
    /// controllers and brokers alike.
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
            MetadataRecord::TopicCreated { id, name } => self.replay_topic_created(*id, name)?,
            MetadataRecord::TopicDeleted { id } => {
                self.remove_topic(*id)?;
                self.image.tiers.delete_topic(*id);
            }
            MetadataRecord::TopicTrashed { id, sequence, deleted_at } => {
                self.replay_topic_trashed(*id, *sequence, *deleted_at)?;
            }
            MetadataRecord::TopicPurged { id } => self.replay_topic_purged(*id)?,
            MetadataRecord::TopicUndeleted { id, name } => self.replay_topic_undeleted(*id, name)?,
            MetadataRecord::TrashedLogsLost { id, broker, is_given_up } => {
                self.replay_trashed_logs_lost(*id, *broker, *is_given_up)?;
            }
            MetadataRecord::PartitionCreated { topic, partition, registration } => {
                self.image.topics.create_partition(*topic, *partition, registration)?;
                self.partitions.insert((*topic, *partition));
            }
            MetadataRecord::PartitionChanged(change) => self.replay_partition_changed(change)?,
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
            MetadataRecord::PendingSweep { topic, exists } => self.replay_pending_sweep(*topic, *exists)?,
        }
        if !matches!(record, MetadataRecord::TimelineStarted(_) | MetadataRecord::ImageRestored(_)) {
            self.image.history.count(record.is_edit());
        }
        Ok(())
    }

    fn replay_topic_created(&mut self, id: TopicId, name: &TopicName) -> Result<(), ReplayError> {
        if self.image.trash.topic(id).is_some() {
            return Err(ReplayError::TopicIdTaken { topic: id });
        }
        self.image.topics.create_topic(id, name)?;
        self.created_topics.insert(id);
        Ok(())
    }

    fn replay_partition_changed(&mut self, change: &PartitionChanged) -> Result<(), ReplayError> {
        let old = self.image.topics.partition(change.topic, change.partition).cloned();
        self.image.topics.change_partition(change)?;
        self.partitions.insert((change.topic, change.partition));
        if let (Some(old), Some(replicas)) = (old, &change.replicas) {
            let gone: Vec<_> = old.replicas.iter().copied().filter(|old| !replicas.contains(old)).collect();
            self.forget_offline_replicas(&gone, change.topic, change.partition);
        }
        Ok(())
    }

    /// Removes a topic with its partitions and settings. Its pointers stay.
    fn remove_topic(&mut self, id: TopicId) -> Result<Arc<TopicImage>, ReplayError> {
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
        if !self.image.offline.is_empty() {
            for (partition, registration) in topic.partitions() {
                self.forget_offline_replicas(&registration.replicas, id, partition);
            }
        }
        if let Some(before) = self.base.topics.topic(id) {
            self.deleted_topics.insert(id, Arc::clone(before));
        }
        Ok(topic)
    }

    fn replay_partition_tiered(
        &mut self,
        topic: TopicId,
        partition: PartitionId,
        pointer: TierPointer,
    ) -> Result<(), ReplayError> {
        self.image
            .live_or_trashed_topic(topic)
            .and_then(|known| known.partition(partition))
            .ok_or(ReplayError::UnknownPartition { topic, partition })?;
        self.image.tiers.set(topic, partition, pointer)?;
        self.pointers.insert((topic, partition));
        Ok(())
    }

    /// Refuses a pending sweep for a topic that exists or can come back, since the topic's objects would be
    /// deleted.
    fn replay_pending_sweep(&mut self, topic: TopicId, exists: bool) -> Result<(), ReplayError> {
        if exists && self.image.live_or_trashed_topic(topic).is_some() {
            return Err(ReplayError::TopicIdTaken { topic });
        }
        self.image.tiers.set_pending_sweep(topic, exists);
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

    /// The partitions that were created or changed and still exist, with their state before and after. If
    /// only a replica went offline or came back, both states are equal.
    pub fn changed_partitions(&self) -> impl Iterator<Item = PartitionStep<'_>> {
        self.partitions.iter().filter_map(|&(topic, partition)| {
            let image = self.image.topics.topic(topic)?;
            let new = image.partition(partition)?;
            let old = self.base.topics.partition(topic, partition);
            let old = old.filter(|_| !self.deleted_topics.contains_key(&topic));
            Some(PartitionStep { topic: image, partition, old, new })
        })
    }

    /// The partitions whose tier pointer changed. Their topic may have been deleted since.
    pub fn changed_pointers(&self) -> impl Iterator<Item = (TopicId, PartitionId)> {
        self.pointers.iter().copied()
    }

    /// Topics that the image has, and that the base does not have or that were deleted in between.
    pub fn created_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.created_topics.iter().filter_map(|id| self.image.topics.topic(*id))
    }

    /// Topics of the base that were deleted, as they were in the base. One that has come back since is also
    /// among the [created ones](Self::created_topics).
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

    /// Whether the step leads to a snapshot or a restored image. Then no record says that a missing replica
    /// was deleted.
    pub fn skips_records(&self) -> bool {
        self.skips_records
    }
}

/// A partition before and after a step.
#[derive(Clone, Copy, Debug)]
pub struct PartitionStep<'a> {
    /// The topic after the step.
    pub topic: &'a Arc<TopicImage>,
    pub partition: PartitionId,
    /// The partition's state in the base, or `None` if it is new.
    pub old: Option<&'a Arc<PartitionRegistration>>,
    /// The partition's state after the step.
    pub new: &'a Arc<PartitionRegistration>,
}

#[cfg(test)]
#[path = "delta_test.rs"]
mod tests;
