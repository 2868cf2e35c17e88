//! Says which brokers cannot read the object store, so that elections for tiered partitions take them last,
//! and which stores the cluster has used, so that it does not take an empty mount point for a new one.
//!
//! Each such broker and each such store has an entry among the settings of [`ConfigResource::Planner`].

use klamm_types::BrokerId;

use crate::{ClusterStateKey, ConfigResource, MetadataImage};

const USED: &str = "used";

/// The key of the entry of `broker`. Its value does not matter.
pub fn unreadable_store_key(broker: BrokerId) -> String {
    ClusterStateKey::WithoutStore.with(broker)
}

/// The key and the value of the entry of the store at `location`.
pub fn used_store_entry(location: &str) -> (String, &'static str) {
    (ClusterStateKey::UsedStore.with(location), USED)
}

/// Whether this setting is one that [`used_store_entry`] returns.
pub fn is_used_store_entry(key: &str, value: &str) -> bool {
    ClusterStateKey::UsedStore.name_in(key).is_some() && value == USED
}

impl MetadataImage {
    /// Whether a broker has found a claim of this cluster in the store at `location`.
    pub fn has_used_store(&self, location: &str) -> bool {
        self.configs.value(&ConfigResource::Planner, &used_store_entry(location).0).is_some()
    }

    /// The brokers whose last report was that they cannot read the store.
    pub fn brokers_without_store(&self) -> impl Iterator<Item = BrokerId> {
        self.configs
            .state_names(ClusterStateKey::WithoutStore)
            .filter_map(|name| name.parse().ok().map(BrokerId))
    }
}
