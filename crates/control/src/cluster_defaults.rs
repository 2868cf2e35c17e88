//! The rule by which the brokers' files change the cluster's [defaults](DeletionDefaults)
//! (`one-default-holds`): a value is adopted when a broker changes to it, and all registered brokers then have it.
//! A longer retention is adopted whenever they all keep at least as much, and a missing line never shortens it.

use std::collections::BTreeMap;

use klamm_metadata::{
    BrokerFile, ClusterStateKey, ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, MinIsr,
};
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
    let is_provisional = is_provisional(image);
    let stored = image.stored_defaults().filter(|_| !is_provisional);
    // The controller's line decides a new cluster's minimum. Later it only keeps the built-in one from replacing it.
    let of_controller = minimum_of_controller(config);
    let inherited = stored.map_or(of_controller, |stored| stored.only_those_of(of_controller));
    let files: Option<Vec<_>> =
        image.cluster.brokers().map(|broker| file_of(image, broker.id, inherited)).collect();
    let Some(files) = files.filter(|files| !files.is_empty()) else {
        return BTreeMap::new();
    };
    let (stored, declined) = match stored {
        Some(stored) => {
            let earlier = image.cluster.brokers().filter_map(|broker| file_of(before, broker.id, inherited));
            adopt(image, stored, &earlier.collect::<Vec<_>>(), &files)
        }
        None => {
            let values: Vec<_> = files.iter().map(|file| file.values).collect();
            let first =
                if is_provisional { DeletionDefaults::commonest(&values) } else { migrated(image, config) };
            (first.longest(of_controller), DeletionDefaults::default())
        }
    };
    let values = [
        (ClusterStateKey::ClusterDefaults, Some(stored.to_string())),
        (ClusterStateKey::DeclinedDefaults, (!declined.is_empty()).then(|| declined.to_string())),
        (ClusterStateKey::ProvisionalDefaults, is_provisional.then(|| true.to_string())),
    ];
    values.map(|(key, value)| (key.text().to_owned(), value)).into()
}

/// The file of a broker, with the settings that count as its lines. The `inherited` minimum does if it has none.
fn file_of(image: &MetadataImage, broker: BrokerId, inherited: DeletionDefaults) -> Option<BrokerFile> {
    let mut file = image.reported_file(broker)?;
    if file.values.min_isr() == Some(MinIsr::Unset) {
        file = file.with(inherited);
    }
    Some(file.with(image.dynamic_defaults(&ConfigResource::Broker(broker))))
}

/// Kafka takes the cluster's minimum from the controller's file, in
/// `ConfigurationControlManager.maybeGenerateElrSafetyRecords`. So the brokers' files may lack it.
fn minimum_of_controller(config: &ControlConfig) -> DeletionDefaults {
    let line = config.min_insync_replicas.map(|minimum| format!("{MIN_INSYNC_REPLICAS}={minimum}"));
    DeletionDefaults::parse(&line.unwrap_or_default())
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
    image: &MetadataImage,
    stored: DeletionDefaults,
    earlier: &[BrokerFile],
    files: &[BrokerFile],
) -> (DeletionDefaults, DeletionDefaults) {
    let declined =
        DeletionDefaults::parse(entry(image, ClusterStateKey::DeclinedDefaults).unwrap_or_default());
    let asked = |file: &BrokerFile| {
        let shortening = file.omitted.of_retention().without(file.omitted.at_least(stored));
        file.values.without(shortening)
    };
    let values = || files.iter().map(|file| file.values);
    let shared = values().reduce(DeletionDefaults::shared_with).unwrap_or_default();
    let agreed = files.iter().map(asked).fold(shared, DeletionDefaults::shared_with);
    let unchanged = earlier.iter().map(asked).fold(agreed, DeletionDefaults::shared_with);
    // Removing a line that the cluster has not applied does not ask for the built-in value.
    let of_no_broker = earlier.iter().map(|file| file.values).fold(stored, DeletionDefaults::without);
    let omitted =
        files.iter().map(|file| file.omitted).fold(DeletionDefaults::default(), DeletionDefaults::or);
    let removed = omitted.only_those_of(of_no_broker);
    let new = agreed.without(unchanged).without(declined).without(removed);
    // A dynamic setting of one broker must not raise the stored value, which would outlast that setting.
    let written = image.cluster.brokers().filter_map(|broker| Some(image.reported_file(broker.id)?.values));
    let shortest = values().chain(written).reduce(DeletionDefaults::shortest).unwrap_or_default();
    let longer = shortest.of_retention().at_least(stored).without(left_to_backup(image));
    // Weaker replication than the built-in one lasts only while a file asks for it.
    let safer =
        shared.without(shared.of_retention()).shared_with(DeletionDefaults::BUILT_IN).at_least(stored);
    let stored = new.or(longer).or(safer).or(shared.shared_with(image.cluster_defaults())).or(stored);
    // Finalizing the upgrade reveals which built-in values are written. That is no change of the files.
    let seen = if image.features.is_finalized_for_0_7() { agreed } else { shared };
    (stored, seen.or(declined).without(stored))
}

/// The built-in values of the settings that come from a restored backup. Files that omit such a setting accept the
/// backup's value.
fn left_to_backup(image: &MetadataImage) -> DeletionDefaults {
    let restored = image.reported_defaults().find(|(owner, _)| *owner == DefaultsOwner::Restored);
    DeletionDefaults::BUILT_IN.only_those_of(restored.map(|(_, values)| values).unwrap_or_default())
}
