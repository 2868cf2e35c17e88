//! Finds the topics that mirror another cluster. They are ordinary topics with two more settings.

use std::collections::BTreeMap;

use klamm_types::{MIRROR_SOURCE, MIRROR_STATE, MirrorRefusal, MirrorState, ProducerId, TopicName};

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

    /// Applies [`MirrorState::admit`] if the topic is or was a mirror.
    pub fn admit_to_mirror(&self, topic: &TopicName, producer: ProducerId) -> Result<(), MirrorRefusal> {
        self.mirror(topic).map_or(Ok(()), |mirror| mirror.state.admit(producer))
    }
}
