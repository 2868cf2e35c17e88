//! The replicas of this broker, created and removed according to the metadata.

mod apply;
mod demotion;
mod idleness;
mod lags;
mod maintenance;
mod moves;
mod offline;
mod opening;
mod removed;
mod requested_scrubs;
mod settings;
mod store_watch;
mod strays;
mod tier_host;
mod trash;
mod trash_room;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use klamm_log::LogManager;
use klamm_metadata::MetadataImage;
use klamm_types::{Alarm, BrokerEpoch, BrokerId, PartitionId, TopicId, TopicName};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::config::BrokerConfig;
use crate::metrics::{BrokerMetrics, PartitionGauges};
use crate::partition::{PartitionContext, PartitionHandle, PartitionTimers};
use crate::storage::cleaner::LogCleaner;
use crate::storage::log_dirs::LogDirs;
use crate::storage::moves::DirMoves;
use crate::tier::Tier;

pub use crate::partition_unavailable::PartitionUnavailable;
use idleness::Idleness;
pub use lags::{LaggingReplica, ReplicaLags};
pub(crate) use offline::UnreportedReplica;
use removed::RemovedLogs;
use requested_scrubs::RequestedScrubs;
use store_watch::StoreWatch;
pub use strays::StrayRemovalError;
pub use trash_room::TrashRoom;

/// One partition, by identity.
pub(crate) type Key = (TopicId, PartitionId);

/// The replicas of a broker.
#[derive(Debug)]
pub struct ReplicaManager {
    pub(crate) config: BrokerConfig,
    pub(crate) context: Arc<PartitionContext>,
    dirs: Arc<LogDirs>,
    cleaner: Arc<LogCleaner>,
    tier: Option<Arc<Tier>>,
    timers: PartitionTimers,
    /// Ordered, so that a scan visits the replicas roughly as they lie in memory.
    hosted: RwLock<BTreeMap<Key, Hosted>>,
    pub(crate) idleness: Idleness,
    pub(crate) removed: RemovedLogs,
    moves: Arc<DirMoves>,
    pub(crate) requested_scrubs: RequestedScrubs,
    pub(crate) store_watch: StoreWatch,
    image: ArcSwap<MetadataImage>,
    /// The last image that the logs have followed; at first, the one on this broker's disk.
    pub(crate) followed_image: ArcSwap<MetadataImage>,
    /// The current broker epoch, which new replicas get.
    broker_epoch: AtomicI64,
    /// Held while an image is applied.
    applying: Mutex<()>,
    /// An image has been applied: every log has its topic's settings, and retention may act on them.
    has_settings: AtomicBool,
    /// A topic here has had `flush.ms` or `flush.messages`, for which the logs must be looked at every
    /// second.
    has_flush_limits: AtomicBool,
    /// Notified when more replicas may have gone offline, or their reporting must change.
    offline_changed: Notify,
    /// Notified when there may be replicas of partitions without a leader.
    leaderless_changed: Notify,
    /// Notified when the logs in the trash may have changed.
    trash_changed: Notify,
    /// The error of the last maintenance of each log directory in which it has failed.
    pub(crate) maintenance_errors: Mutex<BTreeMap<PathBuf, String>>,
    /// The result of the last search for overdue deletions.
    pub(crate) overdue_alarm: Mutex<Option<Alarm>>,
}

/// A replica that the metadata gives to this broker.
#[derive(Clone, Debug)]
enum Hosted {
    Online(PartitionHandle),
    /// Its log could not be opened or created, or its directory is out of service. This is retried whenever
    /// the partition changes, until it has been reported to the controller: then it stays offline until the
    /// broker registers again.
    Offline {
        is_reported: bool,
    },
}

impl ReplicaManager {
    /// A manager of the logs in `dirs`, without replicas: they come with the first image.
    pub fn new(config: BrokerConfig, dirs: Arc<LogDirs>, context: PartitionContext) -> Arc<Self> {
        Arc::new(Self {
            timers: PartitionTimers::new(context.clock),
            idleness: Idleness::new(),
            cleaner: Arc::new(LogCleaner::new(
                Arc::clone(&dirs.manager),
                context.clock,
                Arc::clone(&context.metrics),
            )),
            moves: Arc::new(DirMoves::new(Arc::clone(&dirs), context.clock, Arc::clone(&context.metrics))),
            tier: config.tier.clone().map(|tier| Arc::new(Tier::new(tier))),
            config,
            context: Arc::new(context),
            dirs,
            hosted: RwLock::default(),
            removed: RemovedLogs::default(),
            requested_scrubs: RequestedScrubs::default(),
            store_watch: StoreWatch::default(),
            image: ArcSwap::default(),
            followed_image: ArcSwap::default(),
            broker_epoch: AtomicI64::new(BrokerEpoch::NONE.0),
            applying: Mutex::new(()),
            has_settings: AtomicBool::new(false),
            has_flush_limits: AtomicBool::new(false),
            offline_changed: Notify::new(),
            leaderless_changed: Notify::new(),
            trash_changed: Notify::new(),
            maintenance_errors: Mutex::default(),
            overdue_alarm: Mutex::default(),
        })
    }

    /// The replica of a partition.
    pub fn partition(
        &self,
        topic: TopicId,
        partition: PartitionId,
    ) -> Result<PartitionHandle, PartitionUnavailable> {
        let hosted = self.hosted.read();
        match hosted.get(&(topic, partition)) {
            Some(Hosted::Online(handle)) => Ok(handle.clone()),
            Some(Hosted::Offline { .. }) => Err(PartitionUnavailable::Offline),
            None => {
                let image = self.image.load();
                match image.topics.topic(topic).map(|known| known.partition(partition)) {
                    None => Err(PartitionUnavailable::UnknownTopicId),
                    Some(None) => Err(PartitionUnavailable::UnknownTopicOrPartition),
                    Some(Some(_)) => Err(PartitionUnavailable::NotReplica),
                }
            }
        }
    }

    /// The replica of a partition, by the topic's name.
    pub fn partition_by_name(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<PartitionHandle, PartitionUnavailable> {
        let id = self.image.load().topics.topic_by_name(topic).map(|known| known.id);
        self.partition(id.ok_or(PartitionUnavailable::UnknownTopicOrPartition)?, partition)
    }

    /// All replicas that are in service.
    pub fn partitions(&self) -> Vec<PartitionHandle> {
        let hosted = self.hosted.read();
        let online = hosted.values().filter_map(|hosted| match hosted {
            Hosted::Online(handle) => Some(handle.clone()),
            Hosted::Offline { .. } => None,
        });
        online.collect()
    }

    /// Returns none if it would have to wait for the list of replicas.
    pub(crate) fn locked_partitions(&self) -> Vec<klamm_types::TopicPartition> {
        let Some(hosted) = self.hosted.try_read() else { return Vec::new() };
        let locked = hosted.values().filter_map(|hosted| match hosted {
            Hosted::Online(handle) if handle.is_locked() => Some(handle.partition().clone()),
            _ => None,
        });
        locked.collect()
    }

    /// The threads that compact the logs.
    pub fn log_cleaner(&self) -> &LogCleaner {
        &self.cleaner
    }

    /// `None` if the broker has no object store.
    pub fn tier(&self) -> Option<&Arc<Tier>> {
        self.tier.as_ref()
    }

    pub fn log_dirs(&self) -> &Arc<LogDirs> {
        &self.dirs
    }

    pub fn metrics(&self) -> &Arc<BrokerMetrics> {
        &self.context.metrics
    }

    /// The broker epoch that replicas are made for.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.broker_epoch.load(Ordering::Acquire))
    }

    /// Counts the replicas by state.
    pub fn gauges(&self) -> PartitionGauges {
        let hosted = self.hosted.read();
        let image = self.image();
        let mut gauges = PartitionGauges::default();
        for (&(topic, partition), replica) in hosted.iter() {
            gauges.partitions += 1;
            gauges.offline += usize::from(replica.is_offline());
            let Hosted::Online(handle) = replica else { continue };
            let role = handle.role();
            if role.is_leader {
                let (in_sync, minimum) = (role.in_sync_replicas.len(), role.min_in_sync_replicas);
                gauges.leaders += 1;
                // As in Kafka, a replica that a move adds is not missing.
                let adding =
                    || image.topics.partition(topic, partition).map_or(0, |known| known.adding.len());
                gauges.under_replicated +=
                    usize::from(in_sync < role.replicas && in_sync + adding() < role.replicas);
                gauges.under_min_isr += usize::from(in_sync < minimum);
                gauges.at_min_isr += usize::from(in_sync == minimum);
            }
        }
        gauges
    }

    /// The image that was last applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    pub fn node_id(&self) -> BrokerId {
        self.config.node_id
    }

    /// See [`BrokerConfig::batch_bytes_max`].
    pub fn batch_bytes_max(&self) -> u32 {
        self.config.batch_bytes_max
    }

    fn logs(&self) -> &LogManager {
        &self.dirs.manager
    }
}
