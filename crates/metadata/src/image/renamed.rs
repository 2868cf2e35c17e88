//! Says which topics have come back from the trash under another name. Clients may know their ids by the old one.
//!
//! Each has a setting of [`ConfigResource::Planner`], which nodes of earlier releases store without reading it.

use klamm_types::TopicId;

use crate::{ClusterStateKey, ConfigResource, MetadataImage, MetadataRecord};

impl MetadataImage {
    /// Whether the topic has had another name.
    pub fn is_renamed(&self, topic: TopicId) -> bool {
        // Most clusters have no such topic, and then no key is built.
        self.renamed_topics().next().is_some()
            && self.configs.value(&ConfigResource::Planner, &ClusterStateKey::Renamed.with(topic)).is_some()
    }

    /// Whether a topic that has had another name exists outside the trash.
    pub fn has_renamed_topic(&self) -> bool {
        self.renamed_topics().any(|id| self.topics.topic(id).is_some())
    }

    /// The records that note that `topic` has got another name, and forget the topics that are erased.
    pub fn records_of_renaming(&self, topic: TopicId) -> Vec<MetadataRecord> {
        let record = |topic: TopicId, value| ClusterStateKey::Renamed.record(topic, value);
        let erased = self.renamed_topics().filter(|id| self.live_or_trashed_topic(*id).is_none());
        erased.map(|id| record(id, None)).chain([record(topic, Some("true".to_owned()))]).collect()
    }

    fn renamed_topics(&self) -> impl Iterator<Item = TopicId> {
        self.configs.state_names(ClusterStateKey::Renamed).filter_map(|name| name.parse().ok())
    }
}
