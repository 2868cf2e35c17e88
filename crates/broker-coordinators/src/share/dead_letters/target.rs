//! Determines which partition takes the dead letters of a share partition, from the settings of the group,
//! the topic and the broker.

use klamm_config::dead_letters::{
    BROKER_CREATES, BROKER_PREFIX, GROUP_COPIES, GROUP_TOPIC, TOPIC_ENABLE, TopicProblem, check_topic,
};
use klamm_config::{ServerSettings, keys};
use klamm_coordinator::share::ShareKey;
use klamm_metadata::{ConfigResource, DEAD_LETTERS_LEVEL, MetadataImage, SHARE_VERSION};
use klamm_types::{BrokerId, PartitionId, TopicId, TopicName};

use super::DeadLetterError;

/// The settings with which the broker was started. Dynamic settings take precedence.
#[derive(Clone, Debug)]
pub struct DeadLetterConfig {
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub topic_prefix: String,
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub auto_create_topics: bool,
}

impl DeadLetterConfig {
    pub fn new(settings: &ServerSettings) -> Self {
        Self {
            topic_prefix: settings.get(keys::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX),
            auto_create_topics: settings.get(keys::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE),
        }
    }

    /// Why `broker` could not write dead letters to the topic `name`.
    pub fn problem(&self, image: &MetadataImage, broker: BrokerId, name: &str) -> Option<TopicProblem> {
        let problem = self.check_topic(image, broker, name).err()?;
        let is_created =
            matches!(problem, TopicProblem::Missing { .. }) && self.creates_topics(image, broker);
        (!is_created).then_some(problem)
    }

    fn check_topic(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        name: &str,
    ) -> Result<TopicName, TopicProblem> {
        let prefix = broker_value(image, broker, BROKER_PREFIX).unwrap_or(&self.topic_prefix);
        let existing = TopicName::new(name).ok().filter(|topic| image.topics.topic_by_name(topic).is_some());
        let is_enabled = existing.map(|topic| {
            image.configs.value(&ConfigResource::Topic(topic), TOPIC_ENABLE).is_some_and(is_true)
        });
        check_topic(name, prefix, is_enabled)
    }

    pub(super) fn creates_topics(&self, image: &MetadataImage, broker: BrokerId) -> bool {
        broker_value(image, broker, BROKER_CREATES).map_or(self.auto_create_topics, is_true)
    }
}

fn broker_value<'a>(image: &'a MetadataImage, broker: BrokerId, name: &str) -> Option<&'a str> {
    let own = image.configs.value(&ConfigResource::Broker(broker), name);
    own.or_else(|| image.configs.value(&ConfigResource::BrokerDefault, name)).map(str::trim)
}

fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

/// The name of the dead-letter topic of `group`. `None` if it has none, or `share.version` is too low.
pub fn dead_letter_topic<'a>(image: &'a MetadataImage, group: &str) -> Option<&'a str> {
    let name = image.configs.value(&ConfigResource::Group(group.to_owned()), GROUP_TOPIC)?.trim();
    (!name.is_empty() && image.features.level(SHARE_VERSION) >= DEAD_LETTERS_LEVEL).then_some(name)
}

/// The partition for the dead letters of one share partition.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) topic: TopicName,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    pub(super) leader: BrokerId,
    /// Whether a letter has the key and the value of its record.
    pub(super) copies_records: bool,
}

impl Target {
    /// Returns `None` if the group has no dead-letter topic.
    pub(super) fn resolve(
        image: &MetadataImage,
        config: &DeadLetterConfig,
        broker: BrokerId,
        key: &ShareKey,
    ) -> Result<Option<Self>, DeadLetterError> {
        let Some(name) = dead_letter_topic(image, &key.group) else { return Ok(None) };
        let topic = config.check_topic(image, broker, name)?;
        let Some(known) = image.topics.topic_by_name(&topic) else {
            return Err(TopicProblem::Missing { topic }.into());
        };
        let count = i32::try_from(known.partition_count()).unwrap_or(i32::MAX);
        let partition = PartitionId(key.partition.0 % count.max(1));
        let Some(leader) = known.partition(partition).and_then(|registration| registration.leader) else {
            return Err(DeadLetterError::NoLeader { topic, partition });
        };
        let group = ConfigResource::Group(key.group.to_string());
        let copies_records = image.configs.value(&group, GROUP_COPIES).is_some_and(is_true);
        Ok(Some(Self { topic, topic_id: known.id, partition, leader, copies_records }))
    }

    pub(super) fn has_other_leader(&self, image: &MetadataImage) -> bool {
        let registration =
            image.topics.topic(self.topic_id).and_then(|topic| topic.partition(self.partition));
        registration.is_none_or(|registration| registration.leader != Some(self.leader))
    }
}
