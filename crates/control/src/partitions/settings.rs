//! The topic settings that decisions depend on.

use klamm_metadata::{ConfigResource, FeatureRange, MetadataImage, MinIsr, UncleanDefault};
use klamm_types::{BrokerId, TopicName};

use crate::ControlConfig;

/// The minimum ISR size for writes with `acks=all`.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Whether an incomplete replica may become leader if there is no other.
pub const UNCLEAN_LEADER_ELECTION_ENABLE: &str = "unclean.leader.election.enable";

/// Whether a topic acknowledges records before they are on disk.
pub const WRITE_CACHING: &str = "write.caching";

/// The broker setting with the default of `write.caching`.
pub const DEFAULT_WRITE_CACHING: &str = "klamm.write.caching";

/// The value of `key` for `topic`: its own, else the dynamic default of all brokers.
fn dynamic_value<'a>(image: &'a MetadataImage, topic: &TopicName, key: &str) -> Option<&'a str> {
    let own = image.configs.value(&ConfigResource::Topic(topic.clone()), key);
    own.or_else(|| image.configs.value(&ConfigResource::BrokerDefault, key))
}

/// `min.insync.replicas` of `topic`. Until the cluster stores a default, the controller's applies, or a broker's if
/// that is lower: a leader with a higher minimum than the controller's loses nothing.
pub(crate) fn min_insync_replicas(
    image: &MetadataImage,
    config: &ControlConfig,
    topic: &TopicName,
) -> MinIsr {
    let own = dynamic_value(image, topic, MIN_INSYNC_REPLICAS).and_then(|text| text.trim().parse().ok());
    own.map(MinIsr::Set).or_else(|| image.stored_min_isr()).unwrap_or_else(|| {
        let of_controller = config.min_insync_replicas.unwrap_or(1);
        MinIsr::Set(image.lowest_min_isr().unwrap_or(u16::MAX).min(of_controller).into())
    })
}

/// `unclean.leader.election.enable` of `topic`. Until the cluster stores a default, all files must allow it.
pub(crate) fn unclean_election_enabled(
    image: &MetadataImage,
    config: &ControlConfig,
    topic: &TopicName,
) -> bool {
    let own = dynamic_value(image, topic, UNCLEAN_LEADER_ELECTION_ENABLE);
    match own.or_else(|| image.stored_default(UNCLEAN_LEADER_ELECTION_ENABLE)) {
        Some(text) => text.trim().eq_ignore_ascii_case("true"),
        None => {
            config.unclean_leader_election_enable && image.unclean_default() == Some(UncleanDefault::Allowed)
        }
    }
}

/// The entry among a broker's features that says that its file enables write caching. It cannot be finalized.
pub fn write_caching_feature() -> FeatureRange {
    FeatureRange { name: DEFAULT_WRITE_CACHING.to_owned(), level_min: 0, level_max: 0 }
}

/// Whether the registered process of `broker` may acknowledge records of `topic` before it has flushed them. A
/// registration that was stored before 0.6.0 does not say what the file had, so the controller's file counts too.
pub(crate) fn write_caching(
    image: &MetadataImage,
    config: &ControlConfig,
    topic: &TopicName,
    broker: BrokerId,
) -> bool {
    let own = image.configs.value(&ConfigResource::Topic(topic.clone()), WRITE_CACHING);
    let in_file = image.cluster.broker(broker).is_some_and(|it| it.feature(DEFAULT_WRITE_CACHING).is_some());
    let value = own.or_else(|| image.configs.of_broker(broker, DEFAULT_WRITE_CACHING));
    value.map_or(in_file || config.write_caching, |text| text.trim().eq_ignore_ascii_case("true"))
}
