//! Lists the records that rebuild an image. Snapshots and restored images are stored as these records.

use crate::{ConfigResource, MetadataImage, MetadataRecord, ReplicasOffline, TopicImage, TrashedTopic};

/// The records that rebuild `image` from an empty one, in an order that depends on `image` alone.
pub fn snapshot_records(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let features = image.features.levels();
    let features =
        features.map(|(name, level)| MetadataRecord::FeatureLevelSet { name: name.to_owned(), level });
    let brokers = image.cluster.brokers().map(|b| MetadataRecord::BrokerRegistered(b.as_ref().clone()));
    // The trash comes first: its topics are created and then deleted, while no live topic has their names.
    let trash = image.trash.topics().flat_map(|trashed| trashed.records());
    let topics = trash.chain(image.topics.topics().flat_map(|topic| topic_records(topic)));
    let configs = image.configs.resources().flat_map(|(resource, settings)| {
        settings.iter().map(|(key, value)| MetadataRecord::ConfigChanged {
            resource: resource.clone(),
            key: key.clone(),
            value: Some(value.clone()),
        })
    });
    let producer_ids = image.producer_ids.newest();
    let producer_ids =
        producer_ids.map(|(broker, epoch, end)| MetadataRecord::ProducerIdsAllocated { broker, epoch, end });
    let quorum = image.quorum_id.map(|id| MetadataRecord::QuorumFounded { id });
    let offline = image.cluster.brokers().flat_map(|broker| {
        let mut replicas = image.offline.of_broker(broker.id);
        std::iter::from_fn(move || {
            let replicas: Vec<_> = replicas.by_ref().take(ReplicasOffline::REPLICAS_MAX).collect();
            (!replicas.is_empty()).then_some((broker.id, broker.epoch, replicas))
        })
    });
    let offline = offline.map(|(broker, epoch, replicas)| {
        MetadataRecord::ReplicasOffline(ReplicasOffline { broker, epoch, replicas })
    });
    let pointers = image.tiers.pointers();
    let pointers = pointers.map(|(topic, partition, pointer)| MetadataRecord::PartitionTiered {
        topic,
        partition,
        pointer: *pointer,
    });
    let pending_sweeps =
        image.tiers.pending_sweeps().map(|topic| MetadataRecord::PendingSweep { topic, exists: true });
    let facts = features.chain(quorum).chain(brokers).chain(topics).chain(offline);
    let facts = facts.chain(pointers).chain(pending_sweeps);
    // Timelines come last, or replay would count the snapshot's other records as new ones.
    let timelines = image.history.timelines().copied().map(MetadataRecord::TimelineStarted);
    facts.chain(configs).chain(producer_ids).chain(timelines)
}

fn topic_records(topic: &TopicImage) -> impl Iterator<Item = MetadataRecord> {
    let created = MetadataRecord::TopicCreated { id: topic.id, name: topic.name.clone() };
    let partitions = topic.partitions().map(|(partition, registration)| MetadataRecord::PartitionCreated {
        topic: topic.id,
        partition,
        registration: registration.as_ref().clone(),
    });
    std::iter::once(created).chain(partitions)
}

impl TrashedTopic {
    /// The records that create the topic and move it to the trash, in an image where its name is free.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let id = self.topic.id;
        let settings = self.settings.iter().map(|(key, value)| MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(self.topic.name.clone()),
            key: key.clone(),
            value: Some(value.clone()),
        });
        let trashed =
            MetadataRecord::TopicTrashed { id, sequence: self.sequence, deleted_at: self.deleted_at };
        let losses = self.lost.iter().map(move |broker| MetadataRecord::TrashedLogsLost {
            id,
            broker: *broker,
            is_given_up: self.given_up.contains(broker),
        });
        topic_records(&self.topic).chain(settings).chain([trashed]).chain(losses)
    }
}
