//! Decides the changes of a mirror's [record](klamm_types::MirrorKey), and removes it after its topics.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use klamm_metadata::{
    ClusterStateKey, ConfigResource, MetadataImage, MetadataRecord, PartitionChanged, PartitionRegistration,
    TopicImage, is_tiered,
};
use klamm_types::{BrokerId, MirrorKey, MirrorState, PartitionId, PartitionRecord};

use crate::partitions::partition_change::next_leader_epoch;
use crate::{AlterResource, ConfigError, ConfigOperation, ConfigValueError};

const KEY_BYTES_MAX: usize = 2_000;
const VALUE_BYTES_MAX: usize = 4_000;

pub(crate) fn is_change(alter: &AlterResource) -> bool {
    alter.resource == ConfigResource::Planner
        && alter.operations.iter().any(|(key, _)| name_in(key).is_some())
}

fn name_in(key: &str) -> Option<&str> {
    key.strip_prefix(ClusterStateKey::Mirror.text())
}

/// The records for all of the changes, or the first refusal.
pub(crate) fn change(
    image: &MetadataImage,
    alter: &AlterResource,
) -> Result<Vec<MetadataRecord>, ConfigError> {
    let sources = LazyCell::new(|| known_sources(image));
    let mut named = BTreeSet::new();
    let mut records = Vec::new();
    for (stored_key, operation) in &alter.operations {
        let unknown = || ConfigError::Rejected(ConfigValueError::Unknown { key: stored_key.clone() });
        let name = name_in(stored_key).filter(|name| name.len() <= KEY_BYTES_MAX);
        let key = name.and_then(MirrorKey::parse).ok_or_else(unknown)?;
        if !named.insert(key.to_string()) {
            return Err(ConfigError::NamedTwice);
        }
        let value = match operation {
            ConfigOperation::Set(value) if value.len() <= VALUE_BYTES_MAX => Some(value.as_str()),
            ConfigOperation::Delete => None,
            _ => return Err(refusal(format!("{key} can only be set, to at most {VALUE_BYTES_MAX} bytes"))),
        };
        match key {
            MirrorKey::Partition(id, number) => {
                let wanted = value.and_then(PartitionRecord::parse);
                let wanted = wanted.ok_or_else(|| refusal(format!("the value of {key} is malformed")))?;
                // A topic that was deleted meanwhile must not fail the changes of the others.
                if let Some(topic) = image.topic_by_public_id(id) {
                    records.extend(change_partition(image, topic, number, wanted)?);
                }
            }
            MirrorKey::SharedTime { source, .. } | MirrorKey::Fact { source, .. } => {
                let current = image.mirror_entry(key);
                let next = version_in(current).unwrap_or(0) + 1;
                if version_in(value).is_some_and(|version| version != next || !sources.contains(source)) {
                    return Err(ConfigError::MirrorRecordChanged);
                }
                if current != value && sources.contains(source) {
                    records.push(ClusterStateKey::Mirror.record(key, value.map(str::to_owned)));
                }
            }
        }
    }
    Ok(records)
}

/// The clusters of which this one has a copy, or from which a topic has cut over.
fn known_sources(image: &MetadataImage) -> BTreeSet<&str> {
    let mut sources = image.mirrored_clusters();
    let facts = image.mirror_entries("").filter(|(key, _)| !key.starts_with(MirrorKey::OF_LOGS));
    sources.extend(facts.filter_map(|(key, _)| match MirrorKey::parse(key)? {
        MirrorKey::Fact { source, name } if name.starts_with(MirrorKey::CUTOVER_FACTS) => Some(source),
        _ => None,
    }));
    sources
}

/// A fact that two writers must not both change begins with a version, as a partition's entry does.
fn version_in(fact: Option<&str>) -> Option<u64> {
    fact?.strip_prefix("version=")?.split(' ').next()?.parse().ok()
}

fn refusal(reason: String) -> ConfigError {
    ConfigError::MirrorRecordRefused { reason }
}

fn change_partition(
    image: &MetadataImage,
    topic: &TopicImage,
    number: PartitionId,
    mut wanted: PartitionRecord,
) -> Result<Vec<MetadataRecord>, ConfigError> {
    let found = image.mirror(&topic.name).zip(topic.partition(number));
    let (mirror, old) = found.ok_or_else(|| refusal(format!("{}-{number} is no mirror", topic.name)))?;
    let current = image.mirrored_partition(topic.id, number).unwrap_or_default();
    if wanted.version != current.version + 1 {
        return Err(ConfigError::MirrorRecordChanged);
    }
    let mut records = Vec::new();
    wanted.restart_epoch = current.restart_epoch;
    if wanted.restarts != current.restarts {
        if let Some(reason) = restart_obstacle(image, topic, number, mirror.state) {
            return Err(refusal(format!("{}-{number} cannot be copied again: {reason}", topic.name)));
        }
        // Only a change of the leader begins an epoch, so it resigns and is elected again in one entry.
        let leaderless = led_by(old, None);
        let new = led_by(&leaderless, old.leader);
        for (from, to) in [(&**old, &leaderless), (&leaderless, &new)] {
            records.push(MetadataRecord::PartitionChanged(PartitionChanged::between(
                topic.id, number, from, to,
            )));
        }
        wanted.restart_epoch = Some(new.leader_epoch);
    }
    // From `aborting` on the log has batches of its own, so what a late client has seen of it means nothing.
    if mirror.state < MirrorState::Aborting {
        let key = MirrorKey::Partition(topic.id, number);
        records.push(ClusterStateKey::Mirror.record(key, Some(wanted.to_string())));
    }
    Ok(records)
}

fn led_by(old: &PartitionRegistration, leader: Option<BrokerId>) -> PartitionRegistration {
    let alone = leader.filter(|_| old.isr.len() < old.replicas.len());
    let epochs = next_leader_epoch(old.leader_epoch, alone).zip(old.partition_epoch.next());
    let (leader_epoch, partition_epoch) = epochs.expect("epochs-only-grow: epochs are used up");
    PartitionRegistration { leader, leader_epoch, partition_epoch, ..old.clone() }
}

fn restart_obstacle(
    image: &MetadataImage,
    topic: &TopicImage,
    number: PartitionId,
    state: MirrorState,
) -> Option<String> {
    let has_other_copies = is_tiered(image, &topic.name)
        || image.tiers.pointer(topic.id, number).is_some()
        || image.is_schema_topic(&topic.name);
    if state != MirrorState::Mirroring {
        Some(format!("the mirror is {state}"))
    } else if topic.partition(number).is_none_or(|known| known.leader.is_none()) {
        Some("it has no leader".to_owned())
    } else if has_other_copies {
        Some(
            "it is tiered or holds schemas; delete the topic here, and the copier makes a new one".to_owned(),
        )
    } else {
        None
    }
}

/// Removes the entries of erased topics, and those of sources that are no longer [known](known_sources).
pub(crate) fn expire(image: &MetadataImage) -> Vec<MetadataRecord> {
    let sources = LazyCell::new(|| known_sources(image));
    let keys = image.mirror_entries("").filter_map(|(name, _)| MirrorKey::parse(name));
    let unused = keys.filter(|key| match *key {
        MirrorKey::Partition(id, _) => image.live_or_trashed_topic(id).is_none(),
        MirrorKey::SharedTime { source, .. } | MirrorKey::Fact { source, .. } => !sources.contains(source),
    });
    unused.map(|key| ClusterStateKey::Mirror.record(key, None)).collect()
}
