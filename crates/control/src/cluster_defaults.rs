//! The rule by which the brokers' files change the cluster's [defaults](DeletionDefaults)
//! (`one-default-holds`): a value is adopted when a broker changes to it, and all registered brokers then have it.
//! A longer retention is adopted whenever they all keep at least as much.

use std::collections::BTreeMap;

use klamm_metadata::{ClusterStateKey, ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage};
use klamm_types::BrokerId;

use crate::ControlConfig;
use crate::partitions::settings::{MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE};

/// Returns the settings of the planner to store after a step from `before` to `image`. There are none while
/// the file of a registered broker is unknown.
pub(crate) fn after_step(
    before: &MetadataImage,
    image: &MetadataImage,
    config: &ControlConfig,
) -> BTreeMap<String, Option<String>> {
    let files: Option<Vec<_>> = image.cluster.brokers().map(|broker| file_of(image, broker.id)).collect();
    let Some(files) = files.filter(|files| !files.is_empty() && image.features.is_finalized_for_0_5()) else {
        return BTreeMap::new();
    };
    let is_provisional = is_provisional(image);
    let (stored, declined) = match image.stored_defaults().filter(|_| !is_provisional) {
        Some(stored) => adopt(before, image, stored, &files),
        None => {
            let first =
                if is_provisional { DeletionDefaults::commonest(&files) } else { migrated(image, config) };
            // Kafka takes the cluster's minimum from the controller's file, in
            // `ConfigurationControlManager.maybeGenerateElrSafetyRecords`. So the brokers' files may lack it.
            let minimum = format!("{MIN_INSYNC_REPLICAS}={}", config.min_insync_replicas);
            (first.longest(DeletionDefaults::parse(&minimum)), DeletionDefaults::default())
        }
    };
    let values = [
        (ClusterStateKey::ClusterDefaults, Some(stored.to_string())),
        (ClusterStateKey::DeclinedDefaults, (!declined.is_empty()).then(|| declined.to_string())),
        (ClusterStateKey::ProvisionalDefaults, is_provisional.then(|| true.to_string())),
    ];
    values.map(|(key, value)| (key.text().to_owned(), value)).into()
}

fn file_of(image: &MetadataImage, broker: BrokerId) -> Option<DeletionDefaults> {
    let file = DeletionDefaults::parse(image.reported_defaults_of(broker)?);
    Some(image.with_own_dynamic(DefaultsOwner::Broker(broker), file))
}

fn entry(image: &MetadataImage, key: ClusterStateKey) -> Option<&str> {
    image.configs.value(&ConfigResource::Planner, key.text())
}

/// Whether the cluster awaits its first topic. It has nothing to lose until then, and the broker that
/// happens to start first must not decide alone.
fn is_provisional(image: &MetadataImage) -> bool {
    let is_empty = image.topics.topics().next().is_none() && image.trash.topics().next().is_none();
    is_empty
        && (image.stored_defaults().is_none() || entry(image, ClusterStateKey::ProvisionalDefaults).is_some())
}

/// The values that have held in a cluster which stores none yet.
fn migrated(image: &MetadataImage, config: &ControlConfig) -> DeletionDefaults {
    let unclean = format!("{UNCLEAN_LEADER_ELECTION_ENABLE}={}", config.unclean_leader_election_enable);
    image.static_defaults().longest(DeletionDefaults::parse(&unclean))
}

/// Returns the values to store, and the declined ones.
///
/// Files also agree when a broker is removed, or after a restore. Unless it extends retention, such a value is
/// declined, and stays so if one broker leaves it and returns to it. It is adopted once it is set for all brokers,
/// so that an operator can remove that setting again.
fn adopt(
    before: &MetadataImage,
    image: &MetadataImage,
    stored: DeletionDefaults,
    files: &[DeletionDefaults],
) -> (DeletionDefaults, DeletionDefaults) {
    let declined =
        DeletionDefaults::parse(entry(image, ClusterStateKey::DeclinedDefaults).unwrap_or_default());
    let agreed = files.iter().copied().reduce(DeletionDefaults::shared_with).unwrap_or_default();
    let earlier = || image.cluster.brokers().filter_map(|broker| file_of(before, broker.id));
    let unchanged = earlier().fold(agreed, DeletionDefaults::shared_with);
    // Removing a line that the cluster has not applied does not ask for the built-in value.
    let of_no_broker = earlier().fold(stored, DeletionDefaults::without);
    let removed = DeletionDefaults::of_file(|_| None).only_those_of(of_no_broker);
    let new = agreed.without(unchanged).without(declined).without(removed);
    // A dynamic setting of one broker must not raise the stored value, which would outlast that setting.
    let written = image.cluster.brokers().filter_map(|broker| image.reported_defaults_of(broker.id));
    let shortest = files
        .iter()
        .copied()
        .chain(written.map(DeletionDefaults::parse))
        .reduce(DeletionDefaults::shortest)
        .unwrap_or_default();
    let longer = shortest.of_retention().at_least(stored).without(left_to_backup(image));
    let stored = new.or(longer).or(agreed.shared_with(image.cluster_defaults())).or(stored);
    (stored, agreed.or(declined).without(stored))
}

/// The built-in values of the settings that come from a restored backup. Files that omit such a setting accept the
/// backup's value.
fn left_to_backup(image: &MetadataImage) -> DeletionDefaults {
    let restored = image.reported_defaults().find(|(owner, _)| *owner == DefaultsOwner::Restored);
    DeletionDefaults::of_file(|_| None).only_those_of(restored.map(|(_, values)| values).unwrap_or_default())
}
