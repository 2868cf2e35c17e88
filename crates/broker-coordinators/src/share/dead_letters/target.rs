//! Determines which partition takes the dead letters of a share partition, from the settings of the group,
//! the topic and the broker.

use klamm_coordinator::share::ShareKey;
use klamm_metadata::{ConfigResource, DEAD_LETTERS_LEVEL, MetadataImage, SHARE_VERSION};
use klamm_types::{BrokerId, PartitionId, TopicId, TopicName};

use super::DeadLetterError;

const GROUP_TOPIC: &str = "errors.deadletterqueue.topic.name";
const GROUP_COPIES: &str = "errors.deadletterqueue.copy.record.enable";
pub(super) const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
const BROKER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const BROKER_CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// The settings with which the broker was started. Dynamic settings take precedence.
#[derive(Clone, Debug)]
pub struct DeadLetterConfig {
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub topic_prefix: String,
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub auto_create_topics: bool,
}

impl DeadLetterConfig {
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
    /// Returns `None` if the group has no dead-letter topic. No ACL applies to the broker's own writes, so
    /// the prefix and the topic's setting are all that keeps a group from writing to any other topic.
    pub(super) fn resolve(
        image: &MetadataImage,
        config: &DeadLetterConfig,
        broker: BrokerId,
        key: &ShareKey,
    ) -> Result<Option<Self>, DeadLetterError> {
        let Some(name) = dead_letter_topic(image, &key.group) else { return Ok(None) };
        let topic = TopicName::new(name).ok().filter(|_| !name.starts_with("__"));
        let topic =
            topic.ok_or_else(|| DeadLetterError::IllegalName { name: name.chars().take(300).collect() })?;
        let prefix = broker_value(image, broker, BROKER_PREFIX).unwrap_or(&config.topic_prefix);
        if !name.starts_with(prefix) {
            return Err(DeadLetterError::WrongPrefix { topic, prefix: prefix.to_owned() });
        }
        let Some(known) = image.topics.topic_by_name(&topic) else {
            return Err(DeadLetterError::Missing { topic });
        };
        if !image.configs.value(&ConfigResource::Topic(topic.clone()), TOPIC_ENABLE).is_some_and(is_true) {
            return Err(DeadLetterError::NotEnabled { topic });
        }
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
