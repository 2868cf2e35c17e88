//! Says which brokers cannot read the object store, so that elections for tiered partitions take them last.
//!
//! Each such broker has a *mark* among the settings of [`ConfigResource::Planner`]. Nodes of earlier releases
//! store it without reading it.

use std::ops::Bound;

use klamm_types::BrokerId;

use crate::{ConfigResource, MetadataImage};

const PREFIX: &str = "without-store/";

/// The key of the mark of `broker`. Its value does not matter.
pub fn store_mark_key(broker: BrokerId) -> String {
    format!("{PREFIX}{broker}")
}

impl MetadataImage {
    /// The brokers whose last report was that they cannot read the store.
    pub fn brokers_without_store(&self) -> impl Iterator<Item = BrokerId> {
        let from = (Bound::Included(PREFIX), Bound::Unbounded);
        let stored = self.configs.resource(&ConfigResource::Planner).map(|all| all.range::<str, _>(from));
        let ids = stored.into_iter().flatten().map_while(|(key, _)| key.strip_prefix(PREFIX));
        ids.filter_map(|id| id.parse().ok().map(BrokerId))
    }
}
