//! Tiered storage on a broker: the object store, and the tasks that write to it.

mod bucket;
mod damage;
mod deleted_topics;
mod error;
mod proposer;
mod replica_task;
mod report;
mod service;
mod upload;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use klamm_tier::{Remote, Store, TierConfig, TierLimits};

pub(crate) use bucket::claimant;
pub use report::TierGauges;
pub use service::TierService;

/// What the parts of a broker share of tiered storage.
#[derive(Debug)]
pub struct Tier {
    config: TierConfig,
    limits: ArcSwap<TierLimits>,
    remote: Remote,
}

impl Tier {
    pub(crate) fn new(config: TierConfig) -> Self {
        let remote = Remote::new(config.store.clone(), &config.limits);
        Self { limits: ArcSwap::from_pointee(config.limits.clone()), config, remote }
    }

    pub fn store(&self) -> &Store {
        &self.config.store
    }

    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// With the dynamic settings of the last image.
    pub fn limits(&self) -> Arc<TierLimits> {
        self.limits.load_full()
    }

    pub(crate) fn apply_properties(&self, properties: &BTreeMap<String, String>) {
        let limits = self.config.limits.with_properties(properties);
        self.remote.set_quota(limits.fetch_bytes_per_second);
        self.limits.store(Arc::new(limits));
    }
}

fn millis(millis: i64) -> Duration {
    Duration::from_millis(millis.max(1).unsigned_abs())
}

fn random() -> u64 {
    // Each half has a few fixed bits, in different places.
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    high ^ low
}
