//! Finds the topics that mirror another cluster. They are ordinary topics with two more settings, and
//! with a [record](MirrorKey) among the settings of [`ConfigResource::Planner`].

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{
    MIRROR_SOURCE, MIRROR_STATE, MirrorKey, MirrorRefusal, MirrorState, PartitionId, PartitionRecord,
    ProducerId, RECOVERY_SOURCE, TopicId, TopicName,
};

use super::MetadataImage;
use crate::{ClusterStateKey, ConfigResource};

/// The settings of a topic that is or was a mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorSettings<'a> {
    pub source: &'a str,
    pub state: MirrorState,
}

impl<'a> MirrorSettings<'a> {
    fn of(settings: &'a BTreeMap<String, String>) -> Option<Self> {
        let state = settings.get(MIRROR_STATE)?.parse().ok()?;
        Some(Self { source: settings.get(MIRROR_SOURCE)?, state })
    }
}

impl MetadataImage {
    /// Returns `None` for a topic that has never been a mirror.
    pub fn mirror(&self, topic: &TopicName) -> Option<MirrorSettings<'_>> {
        MirrorSettings::of(self.configs.resource(&ConfigResource::Topic(topic.clone()))?)
    }

    /// The ids of the clusters of which a topic is or was a copy, also one in the trash.
    pub fn mirrored_clusters(&self) -> BTreeSet<&str> {
        let live = self.topics.topics().filter_map(|topic| self.mirror(&topic.name));
        let trashed = self.trash.topics().filter_map(|trashed| MirrorSettings::of(&trashed.settings));
        live.chain(trashed).filter_map(|mirror| mirror.source.split('/').next()).collect()
    }

    /// The entries of the mirrors' record whose keys begin with `prefix`.
    pub fn mirror_entries(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> + use<'_> {
        let stored = self.configs.of_planner(ClusterStateKey::Mirror.with(prefix));
        stored.filter_map(|(key, value)| Some((ClusterStateKey::Mirror.name_in(key)?, value)))
    }

    pub fn mirror_entry(&self, key: MirrorKey<'_>) -> Option<&str> {
        self.configs.value(&ConfigResource::Planner, &ClusterStateKey::Mirror.with(key))
    }

    pub fn mirrored_partition(&self, topic: TopicId, partition: PartitionId) -> Option<PartitionRecord> {
        PartitionRecord::parse(self.mirror_entry(MirrorKey::Partition(topic, partition))?)
    }

    /// The id of the topic whose deleted records `topic` recovers, if it does.
    pub fn recovery_source(&self, topic: &TopicName) -> Option<&str> {
        self.configs.value(&ConfigResource::Topic(topic.clone()), RECOVERY_SOURCE)
    }

    /// Applies [`MirrorState::admit`] if the topic is or was a mirror. A recovery admits no producer.
    pub fn admit_to_mirror(&self, topic: &TopicName, producer: ProducerId) -> Result<(), MirrorRefusal> {
        if self.recovery_source(topic).is_some() {
            return Err(MirrorRefusal::Recovery);
        }
        self.mirror(topic).map_or(Ok(()), |mirror| mirror.state.admit(producer))
    }
}
