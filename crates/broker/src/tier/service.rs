//! Runs a task for each replica of a tiered partition, and has what these tasks share.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_replica::tier::TierMode;
use klamm_rpc::LogLimiter;
use klamm_tier::segment::PartitionKey;
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore};
use tokio::task::{self, JoinSet};
use tokio_util::sync::CancellationToken;

use super::bucket::Bucket;
use super::damage::{self, DamageAlarms};
use super::proposer::PointerProposer;
use super::report::Reports;
use super::upload::UploadSlots;
use super::{Tier, deleted_topics, millis, replica_task, view};
use crate::clock::Clock;
use crate::controller::client::ControllerClient;
use crate::metadata::{ImageStore, MetadataCache};
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;

/// The longest time until a replica that becomes tiered has its task.
const DISCOVERY_MS_MAX: i64 = 5_000;
/// Polls that use one log directory at once. A hung disk holds no more threads than this.
const POLLS_PER_DIR: usize = 2;
/// Listings and reads of manifests at once.
const HOUSEKEEPING_MAX: usize = 4;
/// How long a shutdown waits for polls on a disk that may hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two log lines about failed tasks.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Carries out the decisions of [`klamm_replica::tier`]. Appends, replication and reads never wait for it.
pub struct TierService {
    pub(super) tier: Arc<Tier>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) image_store: Arc<ImageStore>,
    pub(super) clock: Clock,
    pub(super) bucket: Bucket,
    pub(super) proposer: PointerProposer,
    pub(super) uploads: UploadSlots,
    pub(super) housekeeping: Semaphore,
    pub(super) reports: Reports,
    pub(super) damage: Mutex<DamageAlarms>,
    pub(super) failure_log: LogLimiter,
    dirs: Mutex<HashMap<PathBuf, Arc<Semaphore>>>,
    /// Read while a log may be changed. No file may change after the logs are closed.
    changing_logs: Arc<RwLock<()>>,
    stopping: CancellationToken,
}

impl std::fmt::Debug for TierService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TierService").finish_non_exhaustive()
    }
}

impl TierService {
    /// `None` if the broker has no object store.
    pub(crate) fn new(
        replicas: &Arc<ReplicaManager>,
        metadata: &Arc<MetadataCache>,
        image_store: &Arc<ImageStore>,
        controller: &ControllerClient,
    ) -> Option<Arc<Self>> {
        let tier = Arc::clone(replicas.tier()?);
        Some(Arc::new(Self {
            bucket: Bucket::new(Arc::clone(&tier), Arc::clone(replicas)),
            proposer: PointerProposer::new(controller.clone(), Arc::clone(replicas)),
            tier,
            replicas: Arc::clone(replicas),
            metadata: Arc::clone(metadata),
            image_store: Arc::clone(image_store),
            clock: replicas.context.clock,
            uploads: UploadSlots::new(),
            housekeeping: Semaphore::new(HOUSEKEEPING_MAX),
            reports: Reports::default(),
            damage: Mutex::default(),
            failure_log: LogLimiter::new(FAILURE_LOG_INTERVAL),
            dirs: Mutex::default(),
            changing_logs: Arc::default(),
            stopping: CancellationToken::new(),
        }))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let work = async {
            tokio::join!(
                self.supervise(),
                self.proposer.run(),
                self.bucket.run(),
                deleted_topics::run(&self),
                damage::run(&self)
            )
        };
        self.stopping.run_until_cancelled(work).await;
    }

    /// Ends all tasks. An unfinished upload leaves objects that the next leader deletes.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.changing_logs.write()).await;
    }

    async fn supervise(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut running: HashMap<PartitionKey, task::Id> = HashMap::new();
        let mut keys: HashMap<task::Id, PartitionKey> = HashMap::new();
        loop {
            tokio::time::sleep(millis(self.tier.limits().task_interval_ms.min(DISCOVERY_MS_MAX))).await;
            while let Some(ended) = tasks.try_join_next_with_id() {
                let id = ended.as_ref().map_or_else(task::JoinError::id, |(id, ())| *id);
                let Some(key) = keys.remove(&id) else { continue };
                running.remove(&key);
                self.reports.set(key, None);
                if let Err(error) = ended {
                    tracing::error!(partition = %key, %error, "the task for tiered storage failed, and starts again");
                }
            }
            for partition in self.replicas.partitions() {
                let key = key_of(&partition);
                if !running.contains_key(&key) && self.needs_task(&partition) {
                    let id = tasks.spawn(replica_task::run(Arc::clone(self), partition)).id();
                    running.insert(key, id);
                    keys.insert(id, key);
                }
            }
        }
    }

    /// Whether `partition` is still this broker's replica, and is tiered or has been.
    pub(super) fn needs_task(&self, partition: &PartitionHandle) -> bool {
        let is_hosted = || {
            let hosted = self.replicas.partition(partition.topic_id(), partition.partition().partition);
            hosted.is_ok_and(|hosted| hosted.is_same(partition))
        };
        let is_tiered = partition.tier_pointer().is_some() || view::mode(partition) != TierMode::Off;
        is_tiered && !partition.role().is_failed && is_hosted()
    }

    /// Runs `work`, which may change the log of `partition`, on a blocking thread. `None` during a shutdown.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        partition: &PartitionHandle,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let dir = partition.log().log_dir().path().to_path_buf();
        let slots = Arc::clone(
            self.dirs.lock().entry(dir).or_insert_with(|| Arc::new(Semaphore::new(POLLS_PER_DIR))),
        );
        let slot = slots.acquire_owned().await.ok()?;
        let changing = Arc::clone(&self.changing_logs).read_owned().await;
        if self.stopping.is_cancelled() {
            return None;
        }
        blocking(move || {
            let _held = (slot, changing);
            work()
        })
        .await
    }
}

pub(super) fn key_of(partition: &PartitionHandle) -> PartitionKey {
    PartitionKey::new(partition.topic_id(), partition.partition().partition)
}

/// `None` if the runtime is shutting down. A panic is passed on.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match task::spawn_blocking(work).await {
        Ok(result) => Some(result),
        Err(failure) => failure.try_into_panic().ok().map(|panic| std::panic::resume_unwind(panic)),
    }
}
