//! The mirrors of a cluster and their lag, as entries of a DescribeConfigs response.
//!
//! This works like the [tiers](super::tiers). The resource has no name. Each entry is named after its topic,
//! so a client gets only those of topics that it may describe. Values are `NAME=VALUE` pairs, separated by
//! spaces.

use klamm_broker::partition::ReadFrom;
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_types::MirrorKey;

use crate::handlers::records::data_plane::DataPlane;

fn entry(topic: &TopicImage, value: String, documentation: Option<String>) -> Entry {
    Entry {
        name: topic.name.to_string(),
        value: Some(value),
        read_only: true,
        documentation,
        ..Entry::default()
    }
}

pub(crate) fn topics(plane: &DataPlane) -> Vec<Entry> {
    let image = plane.image();
    let described = image.topics.topics().filter_map(|topic| {
        let mirror = image.mirror(&topic.name)?;
        let id = image.public_id(topic.id);
        let value = format!("id={id} state={} partitions={}", mirror.state, topic.partition_count());
        Some(entry(topic, value, Some(mirror.source.to_owned())))
    });
    described.collect()
}

pub(crate) fn lags(plane: &DataPlane) -> Vec<Entry> {
    let image = plane.image();
    let mirrors = image.topics.topics().filter(|topic| image.mirror(&topic.name).is_some());
    let partitions = mirrors.flat_map(|topic| topic.partitions().map(move |(number, _)| (topic, number)));
    let described = partitions.filter_map(|(topic, number)| {
        let partition = plane.partition(topic, number.0).ok()?;
        partition.check_serving(None, ReadFrom::Leader).ok()?;
        let lag = partition.mirror_status(&image)?;
        let value = format!(
            "partition={number} end={} source_end={} behind_ms={} silent_ms={}",
            lag.end,
            lag.source_end.map_or(-1, |end| end.0),
            lag.behind_ms,
            lag.silent_ms,
        );
        Some(entry(topic, value, lag.failure))
    });
    described.collect()
}

/// The entries of the mirrors' record are named by their keys, and need a permission on the cluster.
pub(crate) fn record(image: &MetadataImage, prefix: &str) -> Vec<Entry> {
    let described = image.mirror_entries(prefix).map(|(key, value)| Entry {
        name: match MirrorKey::parse(key) {
            Some(MirrorKey::Partition(id, number)) => {
                MirrorKey::Partition(image.public_id(id), number).to_string()
            }
            _ => key.to_owned(),
        },
        value: Some(value.to_owned()),
        ..Entry::default()
    });
    described.collect()
}
