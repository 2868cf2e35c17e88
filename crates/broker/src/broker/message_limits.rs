//! Warns of message size limits that allow more than this broker can receive.

use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_types::{Alarm, AlarmCode};

use crate::config::BrokerConfig;

const OF_BROKER: &str = "message.max.bytes";
const OF_TOPIC: &str = "max.message.bytes";

pub(super) fn unreachable_limits(image: &MetadataImage, config: &BrokerConfig) -> Vec<Alarm> {
    let max = config.request_bytes_max;
    let too_high = |value: &str| value.trim().parse::<u32>().ok().filter(|bytes| *bytes > max);
    let alarm = |what: &str, bytes, setting: String| {
        let message = format!("{what} is {bytes}, but this broker receives at most {max} bytes in a request");
        Alarm::new(AlarmCode::MessageLimitTooHigh, message)
            .with_command(format!("klamm config set {setting}={max}"))
    };
    let own = image.configs.value(&ConfigResource::Broker(config.node_id), OF_BROKER);
    let default = own
        .or_else(|| image.configs.value(&ConfigResource::BrokerDefault, OF_BROKER))
        .or_else(|| config.properties.get(OF_BROKER).map(String::as_str));
    let of_broker = default.and_then(too_high).map(|bytes| {
        let resource = own.map_or_else(|| "brokers".to_owned(), |_| format!("broker/{}", config.node_id));
        alarm(OF_BROKER, bytes, format!("{resource} {OF_BROKER}"))
    });
    let of_topics = image.configs.resources().filter_map(|(resource, settings)| {
        let ConfigResource::Topic(name) = resource else { return None };
        // Internal topics such as `_schemas` have limits that no operator has chosen.
        let bytes = too_high(settings.get(OF_TOPIC)?).filter(|_| !name.as_str().starts_with('_'))?;
        let mut partitions = image.topics.topic_by_name(name)?.partitions();
        partitions
            .any(|(_, partition)| partition.replicas.contains(&config.node_id))
            .then(|| alarm(&format!("{OF_TOPIC} of topic {name}"), bytes, format!("topic/{name} {OF_TOPIC}")))
    });
    of_broker.into_iter().chain(of_topics).collect()
}
