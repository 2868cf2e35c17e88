//! Finds the topics that mirror another cluster. They are ordinary topics with two more settings.

use std::collections::BTreeMap;

use klamm_types::{
    MIRROR_SOURCE, MIRROR_STATE, MirrorRefusal, MirrorState, ProducerId, RECOVERY_SOURCE, TopicName,
};

use super::MetadataImage;
use crate::ConfigResource;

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
