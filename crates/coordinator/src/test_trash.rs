//! Changes the trash of a metadata image as the controller does, for tests.

use klamm_metadata::{
    MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord, PartitionRegistration, Undeletion,
};
use klamm_types::{BrokerId, LeaderEpoch, PartitionId, Timestamp, TopicId, TopicName};

use crate::TopicChanges;

/// Changes that a coordinator sees in one step.
pub(crate) struct TrashStep {
    delta: MetadataDelta,
    changes: TopicChanges,
    /// The controller's clock.
    wall: Timestamp,
}

impl TrashStep {
    pub(crate) fn new(image: &MetadataImage, wall: Timestamp) -> Self {
        Self { delta: MetadataDelta::new(image.clone()), changes: TopicChanges::default(), wall }
    }

    pub(crate) fn image(&self) -> &MetadataImage {
        self.delta.image()
    }

    /// Creates a topic with one partition.
    pub(crate) fn create(mut self, id: TopicId, name: &str) -> Self {
        let name = TopicName::new(name).unwrap();
        self.changes.changed.insert(name.clone());
        let mut registration = PartitionRegistration::new(vec![BrokerId(1)], vec![BrokerId(1)]);
        let namesakes = self.image().trash.topics().filter(|trashed| trashed.topic.name == name);
        registration.leader_epoch = LeaderEpoch(namesakes.count().try_into().unwrap());
        let partition =
            MetadataRecord::PartitionCreated { topic: id, partition: PartitionId(0), registration };
        self.with(&MetadataRecord::TopicCreated { id, name }).with(&partition)
    }

    pub(crate) fn delete(mut self, id: TopicId) -> Self {
        let name = self.image().topics.topic(id).unwrap().name.clone();
        self.changes.deleted.insert((name, id));
        let sequence = self.image().trash.next_sequence();
        let deleted_at = Some(self.wall);
        self.with(&MetadataRecord::TopicTrashed { id, sequence, deleted_at })
    }

    pub(crate) fn undelete(mut self, id: TopicId, name: &str) -> Self {
        let name = TopicName::new(name).unwrap();
        self.changes.changed.insert(name.clone());
        let trashed = self.image().trash.topic(id).unwrap().topic.clone();
        let at = self.image().undeletion(id).map_or(self.wall, |last| last.at.max(self.wall)).plus_millis(1);
        let name_was_reused = self.changes.deleted.iter().any(|(old, other)| *old == name && *other != id);
        let undeletion =
            Undeletion { at, name_was_reused, leader_epoch: LeaderEpoch(1), retention_pause: None };
        self = self.with(&MetadataRecord::TopicUndeleted { id, name });
        for (partition, registration) in trashed.partitions() {
            let registration = (**registration).clone();
            self = self.with(&MetadataRecord::PartitionCreated { topic: id, partition, registration });
        }
        self.with(&undeletion.record(id))
    }

    pub(crate) fn purge(mut self, id: TopicId) -> Self {
        self.changes.purged.insert(id);
        self.with(&MetadataRecord::TopicPurged { id })
    }

    pub(crate) fn finish(self) -> (MetadataImage, TopicChanges) {
        let last_offset = self.delta.base().provenance.last_offset.next();
        (self.delta.apply(MetadataProvenance { last_offset, last_epoch: 1 }), self.changes)
    }

    pub(crate) fn with(mut self, record: &MetadataRecord) -> Self {
        self.delta.replay(record).unwrap();
        self
    }
}
