//! The ids that clients see for topics that an undelete has renamed (`topic-id-keeps-its-name`).
//!
//! Logs, objects and coordinators use a topic's *stored id*, which never changes. Clients use its *public id*, which
//! changes with its name, so to them a rename is a deletion and a creation. The two are equal for all other topics.
//!
//! The public id is the value of [`ClusterStateKey::Renamed`]. Release 0.5.0 stored `true` there, and kept the id.

use std::sync::Arc;

use klamm_types::{TopicId, TopicName};

use crate::{ClusterStateKey, ConfigResource, MetadataImage, MetadataRecord, TopicImage};

impl MetadataImage {
    /// The id by which clients know the topic with this stored id.
    pub fn public_id(&self, stored: TopicId) -> TopicId {
        self.renaming(stored).and_then(|public| public.parse().ok()).unwrap_or(stored)
    }

    /// The stored id of the topic that has or once had this public id. An unknown id is returned unchanged.
    pub fn stored_id(&self, public: TopicId) -> TopicId {
        if self.live_or_trashed_topic(public).is_some() {
            return public;
        }
        self.renamed_topics().find(|stored| stored.is_same_topic(public)).unwrap_or(public)
    }

    /// The topic that a client means by this id. The id that a topic had under another name is unknown.
    pub fn topic_by_public_id(&self, public: TopicId) -> Option<&Arc<TopicImage>> {
        let topic = self.topics.topic(public).or_else(|| self.topics.topic(self.stored_id(public)));
        topic.filter(|topic| self.public_id(topic.id) == public)
    }

    /// The records that note the new name of `topic`, and forget the topics that are erased.
    pub fn records_of_renaming(&self, topic: &TopicImage, name: &TopicName) -> Vec<MetadataRecord> {
        let public = self.public_id(topic.id).renamed(topic.name.as_str(), name.as_str());
        let record = |topic: TopicId, value| ClusterStateKey::Renamed.record(topic, value);
        let erased = self.renamed_topics().filter(|id| self.live_or_trashed_topic(*id).is_none());
        erased.map(|id| record(id, None)).chain([record(topic.id, Some(public.to_string()))]).collect()
    }

    fn renaming(&self, stored: TopicId) -> Option<&str> {
        // Most clusters have no such topic, and then no key is built.
        self.configs.state_names(ClusterStateKey::Renamed).next()?;
        self.configs.value(&ConfigResource::Planner, &ClusterStateKey::Renamed.with(stored))
    }

    fn renamed_topics(&self) -> impl Iterator<Item = TopicId> {
        self.configs.state_names(ClusterStateKey::Renamed).filter_map(|name| name.parse().ok())
    }
}
