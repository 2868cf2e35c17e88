//! Replays the records of the [trash](crate::TrashImage), and says what a step has done to it.

use std::collections::BTreeSet;

use klamm_types::{BrokerId, Timestamp, TopicId, TopicName};

use super::MetadataDelta;
use crate::{ConfigResource, ReplayError, TrashedTopic};

impl MetadataDelta {
    pub(super) fn replay_topic_trashed(
        &mut self,
        id: TopicId,
        sequence: u64,
        deleted_at: Option<Timestamp>,
    ) -> Result<(), ReplayError> {
        let trashed = match self.image.topics.topic(id) {
            Some(live) => {
                let settings = self.image.configs.resource(&ConfigResource::Topic(live.name.clone()));
                let settings = settings.cloned().unwrap_or_default();
                let topic = self.remove_topic(id)?;
                TrashedTopic {
                    topic,
                    settings,
                    sequence,
                    deleted_at,
                    lost: BTreeSet::new(),
                    given_up: BTreeSet::new(),
                }
            }
            None => TrashedTopic { sequence, deleted_at, ..self.image.trash.remove(id)? },
        };
        self.image.trash.insert(trashed);
        Ok(())
    }

    pub(super) fn replay_topic_purged(&mut self, id: TopicId) -> Result<(), ReplayError> {
        self.image.trash.remove(id)?;
        self.image.tiers.delete_topic(id);
        self.purged_topics.insert(id);
        Ok(())
    }

    pub(super) fn replay_topic_undeleted(
        &mut self,
        id: TopicId,
        name: &TopicName,
    ) -> Result<(), ReplayError> {
        self.image.trash.topic(id).ok_or(ReplayError::UnknownTopic { topic: id })?;
        self.image.topics.create_topic(id, name)?;
        self.image.trash.remove(id)?;
        self.created_topics.insert(id);
        self.undeleted_topics.insert(id);
        Ok(())
    }

    pub(super) fn replay_trashed_logs_lost(
        &mut self,
        id: TopicId,
        broker: BrokerId,
        is_given_up: bool,
    ) -> Result<(), ReplayError> {
        let mut trashed = self.image.trash.remove(id)?;
        trashed.lost.insert(broker);
        trashed.given_up.extend(is_given_up.then_some(broker));
        self.image.trash.insert(trashed);
        Ok(())
    }

    /// Whether the topic has left the trash in this step and is to be erased: either a record of the step
    /// says so, or the step leads to a snapshot that must include such a record.
    pub fn has_purged(&self, topic: TopicId) -> bool {
        self.purged_topics.contains(&topic)
            || (self.skips_records && self.image.has_erased(topic, &self.base))
    }

    /// Whether the topic has come back from the trash in this step. Its partitions are new in the image, but
    /// have records.
    pub fn has_undeleted(&self, topic: TopicId) -> bool {
        let was_deleted = self.base.trash.topic(topic).is_some() || self.deleted_topics.contains_key(&topic);
        self.image.topics.topic(topic).is_some() && (was_deleted || self.undeleted_topics.contains(&topic))
    }

    /// Whether the step may have changed the trash.
    pub fn changes_trash(&self) -> bool {
        !self.base.trash.is_same_copy(&self.image.trash) || !self.undeleted_topics.is_empty()
    }
}
