//! Says which brokers cannot read the object store, so that elections for tiered partitions take them last.
//!
//! Each such broker has a *mark* among the settings of the [planner's resource](crate::ConfigResource::Planner).
//! Nodes of earlier releases store it without reading it.

use klamm_types::BrokerId;

use crate::MetadataImage;

const PREFIX: &str = "without-store/";

/// The key of the mark of `broker`. Its value does not matter.
pub fn store_mark_key(broker: BrokerId) -> String {
    format!("{PREFIX}{broker}")
}

impl MetadataImage {
    /// The brokers whose last report was that they cannot read the store.
    pub fn brokers_without_store(&self) -> impl Iterator<Item = BrokerId> {
        self.configs
            .of_planner(PREFIX)
            .filter_map(|(key, _)| key.strip_prefix(PREFIX)?.parse().ok().map(BrokerId))
    }
}
