//! Serves share partitions on the broker that leads their partition. The handlers of ShareFetch and
//! ShareAcknowledge call this module through a [`ShareMember`].
//!
//! ```text
//!   ShareMember ──acknowledge──▶ ServedPartition ◀── its task: load, timer, writes ──▶ ShareStore
//!        └──▶ ShareFetch ──acquire──▶ │ (SharePartition, BatchCache) ──read──▶ log
//! ```
//!
//! Requests run the state machine inline, under the lock of their share partition. No caller holds that lock
//! while it reads the disk or waits for the share coordinator. A share partition is loaded by its first
//! fetch, or by a reminder of its dead letters. It is unloaded when this broker loses the leadership, when
//! its state is reset, or when its last member has gone and everything is written.
//!
//! Locks are taken in this order: a member's partitions, the service's partitions, the state of one
//! partition.

mod acquire;
mod batches;
mod error;
mod fetch;
mod member;
mod metrics;
mod served;
mod settings;
mod store;
mod task;
mod waiting;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use klamm_broker::metadata::MetadataPublisher;
use klamm_broker::partition::ReadFrom;
use klamm_broker::{Clock, ReplicaManager};
use klamm_config::ServerSettings;
use klamm_coordinator::share::ShareKey;
use klamm_coordinator::share::partition::Now;
use klamm_metadata::{ConfigResource, MetadataDelta, MetadataImage};
use klamm_types::{PartitionId, TopicId};
use parking_lot::Mutex;

pub use self::error::ShareError;
pub use self::fetch::{FetchLimits, FetchedBatches, FetchedPartition, FetchedRecords, ShareFetch};
pub use self::member::{PendingAcknowledgement, ShareMember};
pub use self::metrics::{ShareMetrics, ShareOverview, SharePartitionView};
use self::served::{Lease, ServedPartition};
use self::settings::GroupSettings;
pub use self::store::ShareStore;

/// One partition of a topic.
pub type TopicIdPartition = (TopicId, PartitionId);

/// For how long fetches are kept short after this broker has taken over a partition, in milliseconds.
///
/// A consumer sends one request at a time to a broker, so it can add the partition only after its waiting
/// fetch returns.
const TAKEOVER_MS: i64 = 2_000;

/// The share partitions that this broker serves. Clones share them.
#[derive(Clone, derive_more::Debug)]
#[debug("SharePartitions")]
pub struct SharePartitions(Arc<Service>);

struct Service {
    replicas: Arc<ReplicaManager>,
    store: Arc<dyn ShareStore>,
    started_with: Arc<ServerSettings>,
    clock: Clock,
    served: Mutex<HashMap<ShareKey, Arc<ServedPartition>>>,
    is_stopped: AtomicBool,
    /// A counter that rises whenever the settings of a group may have changed.
    settings_version: AtomicU64,
    /// The time until which fetches are kept short, on the monotonic clock; see [`TAKEOVER_MS`].
    takeover_end: AtomicI64,
    metrics: ShareMetrics,
}

impl SharePartitions {
    /// The service must get each metadata image after `replicas`, as a [`MetadataPublisher`].
    pub fn new(
        replicas: Arc<ReplicaManager>,
        store: Arc<dyn ShareStore>,
        started_with: Arc<ServerSettings>,
        clock: Clock,
    ) -> Self {
        Self(Arc::new(Service {
            replicas,
            store,
            started_with,
            clock,
            served: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            settings_version: AtomicU64::new(0),
            takeover_end: AtomicI64::new(i64::MIN),
            metrics: ShareMetrics::default(),
        }))
    }

    /// Creates the member of a new share session. It must be [closed](ShareMember::close) before another
    /// member with the same ids is opened.
    pub fn open_member(&self, group: Arc<str>, member: Arc<str>) -> Arc<ShareMember> {
        ShareMember::new(Arc::clone(&self.0), group, member)
    }

    /// Loads a share partition that this broker leads, so that it writes its dead letters although no member
    /// fetches.
    pub(crate) fn resume(&self, key: ShareKey) {
        // If the load fails, the coordinator sends its next reminder to the current leader.
        let _ = self.0.load(key, |_| ());
    }

    pub fn metrics(&self) -> &ShareMetrics {
        &self.0.metrics
    }

    /// Counts the records of each share partition, and lists up to `listed_max` of them.
    pub fn overview(&self, listed_max: usize) -> ShareOverview {
        ShareOverview::new(self.0.all(), listed_max)
    }

    /// Fails the waiting requests, and rejects later ones.
    pub fn stop(&self) {
        self.0.is_stopped.store(true, Ordering::Release);
        self.0.all().iter().for_each(|served| served.unload(ShareError::NotLeader));
    }

    fn on_image(&self, delta: &MetadataDelta) {
        let service = &self.0;
        let node = Some(service.replicas.node_id());
        let has_taken_over = delta
            .changed_partitions()
            .any(|step| step.new.leader == node && step.old.is_some_and(|old| old.leader != node));
        if has_taken_over {
            service.takeover_end.store(service.clock.now().plus_millis(TAKEOVER_MS).0, Ordering::Release);
        }
        let has_settings = delta.changed_features().next().is_some()
            || delta.changed_configs().any(|resource| {
                matches!(
                    resource,
                    ConfigResource::Group(_) | ConfigResource::Broker(_) | ConfigResource::BrokerDefault
                )
            });
        if has_settings {
            service.settings_version.fetch_add(1, Ordering::AcqRel);
        }
        let mut by_group = HashMap::new();
        for served in service.all() {
            if has_settings {
                let group = &served.key.group;
                let settings =
                    by_group.entry(Arc::clone(group)).or_insert_with(|| service.settings_of(group));
                served.set_settings(*settings);
            }
            if served.check_leads().is_err() || has_taken_over {
                served.readiness.wake_all();
            }
        }
    }
}

impl Service {
    fn now(&self) -> Now {
        Now { monotonic: self.clock.now(), wall: self.clock.wall() }
    }

    fn all(&self) -> Vec<Arc<ServedPartition>> {
        self.served.lock().values().cloned().collect()
    }

    fn settings_of(&self, group: &str) -> GroupSettings {
        GroupSettings::new(group, &self.replicas.image(), self.replicas.node_id(), &self.started_with)
    }

    fn is_taking_over(&self) -> bool {
        self.clock.now().0 < self.takeover_end.load(Ordering::Acquire)
    }

    /// Keeps a share partition loaded for one more member, and begins to load it if necessary.
    fn lease(self: &Arc<Self>, key: ShareKey) -> Result<Lease, ShareError> {
        self.load(key, ServedPartition::add_member)
    }

    /// Begins to load a share partition if necessary. It cannot be unloaded while `with` runs.
    fn load<T>(
        self: &Arc<Self>,
        key: ShareKey,
        with: impl FnOnce(&Arc<ServedPartition>) -> T,
    ) -> Result<T, ShareError> {
        let replica = self.replicas.partition(key.topic_id, key.partition)?;
        let role = replica.role();
        role.check(None, ReadFrom::Leader)?;
        let mut all = self.served.lock();
        if self.is_stopped.load(Ordering::Acquire) {
            return Err(ShareError::NotLeader);
        }
        if let Some(served) = all.get(&key) {
            return Ok(with(served));
        }
        // The settings are read under the lock, so that `on_image` finds every share partition that has older
        // settings.
        let settings = self.settings_of(&key.group);
        let served =
            ServedPartition::new(Arc::clone(self), key.clone(), replica, role.leader_epoch, settings);
        let result = with(&served);
        all.insert(key, Arc::clone(&served));
        drop(all);
        task::spawn(served);
        Ok(result)
    }

    /// Returns the share partition if it is loaded. Otherwise no member holds any of its records, and the
    /// error says why.
    fn find(&self, key: &ShareKey) -> Result<Arc<ServedPartition>, ShareError> {
        if let Some(served) = self.served.lock().get(key) {
            return Ok(Arc::clone(served));
        }
        self.replicas.partition(key.topic_id, key.partition)?.check_serving(None, ReadFrom::Leader)?;
        Err(ShareError::NothingAcquired)
    }
}

impl MetadataPublisher for SharePartitions {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        _: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        self.on_image(delta);
        Box::pin(std::future::ready(()))
    }
}
