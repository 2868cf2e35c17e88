//! The handle through which a broker's reads and uploads share one object store.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::config::{TierConfig, TierLimits};
use crate::remote::Remote;
use crate::store::Store;

/// A broker's object store, with the cache through which it is read and the current limits.
#[derive(Debug)]
pub struct Tier {
    config: TierConfig,
    limits: ArcSwap<TierLimits>,
    remote: Remote,
}

impl Tier {
    pub fn new(config: TierConfig) -> Self {
        let remote = Remote::new(config.store.clone(), &config.limits);
        Self { limits: ArcSwap::from_pointee(config.limits.clone()), config, remote }
    }

    /// The settings with which the broker was started.
    pub fn config(&self) -> &TierConfig {
        &self.config
    }

    pub fn store(&self) -> &Store {
        &self.config.store
    }

    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// The limits, including the dynamic settings that were last applied.
    pub fn limits(&self) -> Arc<TierLimits> {
        self.limits.load_full()
    }

    /// Applies the broker's dynamic settings on top of the limits that it started with.
    pub fn apply_properties(&self, properties: &BTreeMap<String, String>) {
        let limits = self.config.limits.with_properties(properties);
        self.remote.set_quota(limits.fetch_bytes_per_second);
        self.limits.store(Arc::new(limits));
    }
}
