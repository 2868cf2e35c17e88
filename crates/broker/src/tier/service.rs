//! Starts and stops all tasks of tiered storage on a broker, and collects their gauges and alarms.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::LogManager;
use klamm_rpc::LogLimiter;
use klamm_tier::segment::PartitionKey;
use klamm_types::{Alarm, Timestamp, TopicId};
use tokio::sync::Semaphore;
use tokio::task::{self, JoinSet};
use tokio_util::sync::CancellationToken;

use super::bucket::Bucket;
use super::context::TierContext;
use super::damage::DamageWatch;
use super::disk_work::DiskWork;
use super::host::TierHost;
use super::proposer::PointerProposer;
use super::receipts::Receipts;
use super::recovery::Recovery;
use super::report::{Reports, TierGauges};
use super::upload::Uploader;
use super::{Tier, access, deleted_topics, millis, replica_task};
use crate::clock::Clock;
use crate::controller::client::ControllerClient;
use crate::metadata::{ImageStore, MetadataCache};

/// The longest time until a replica that becomes tiered has its task.
const DISCOVERY_MS_MAX: i64 = 5_000;
/// How many listings and reads of manifests (lists of remote segments) may run at once.
const HOUSEKEEPING_MAX: usize = 4;
/// The minimum time between two log lines about failed tasks.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Carries out the decisions of [`klamm_replica::tier`]. Appends, replication and reads never wait for it.
#[derive(derive_more::Debug)]
#[debug("TierService")]
pub struct TierService {
    context: Arc<TierContext>,
    damage: DamageWatch,
    stopping: CancellationToken,
}

/// The parts of a broker that tiered storage uses.
pub(crate) struct TierSetup {
    pub(crate) tier: Arc<Tier>,
    pub(crate) host: Arc<dyn TierHost>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) image_store: Arc<ImageStore>,
    pub(crate) controller: ControllerClient,
    pub(crate) clock: Clock,
}

impl TierService {
    pub(crate) fn new(setup: TierSetup) -> Arc<Self> {
        let TierSetup { tier, host, logs, metadata, image_store, controller, clock } = setup;
        let stopping = CancellationToken::new();
        let bucket = Bucket::new(
            Arc::clone(&tier),
            Arc::clone(&host),
            Arc::clone(&metadata),
            controller.clone(),
            clock,
        );
        let bucket = Arc::new(bucket);
        let damage = DamageWatch::new(Arc::clone(&tier), Arc::clone(&host), logs);
        let context = Arc::new(TierContext {
            proposer: PointerProposer::new(controller, Arc::clone(&host)),
            uploader: Uploader::new(Arc::clone(&tier), Arc::clone(&bucket), clock),
            receipts: Receipts::new(Arc::clone(&tier), Arc::clone(&bucket), Arc::clone(&metadata)),
            disk_work: DiskWork::new(stopping.clone()),
            housekeeping: Semaphore::new(HOUSEKEEPING_MAX),
            reports: Reports::default(),
            failure_log: LogLimiter::new(FAILURE_LOG_INTERVAL),
            tier,
            host,
            metadata,
            image_store,
            clock,
            bucket,
        });
        Arc::new(Self { context, damage, stopping })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let work = async {
            tokio::join!(
                self.supervise(),
                self.context.proposer.run(),
                self.context.bucket.run(),
                self.context.receipts.run(),
                deleted_topics::run(&self.context),
                access::run(&self.context.tier),
                self.damage.run()
            )
        };
        self.stopping.run_until_cancelled(Box::pin(work)).await;
    }

    /// Ends all tasks. An unfinished upload leaves objects that the next leader deletes.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        self.context.disk_work.drain().await;
    }

    pub(crate) fn bucket(&self) -> Arc<Bucket> {
        Arc::clone(&self.context.bucket)
    }

    /// Creates the handler of this broker's recoveries.
    pub fn recovery(&self) -> Recovery {
        Recovery::new(Arc::clone(&self.context))
    }

    pub fn gauges(&self) -> TierGauges {
        self.context.reports.gauges(self.context.clock.now())
    }

    /// The erased topic that has waited longest for this broker to delete its objects.
    pub(crate) fn unswept_topic(&self) -> Option<TopicId> {
        *self.context.reports.unswept_topic.lock()
    }

    /// The end of a led partition's last search for unused objects, if the next one is due.
    pub(crate) fn collection_due_after(&self, key: PartitionKey) -> Option<Timestamp> {
        self.context.reports.collection_due_after(key)
    }

    /// See [`klamm_replica::tier::Tiering::size_retention_progress`].
    pub(crate) fn size_retention_progress(&self, key: PartitionKey) -> Option<i64> {
        self.context.reports.size_retention_progress(key)
    }

    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let context = &self.context;
        let mut alarms = context.reports.alarms(context.clock.now(), &context.tier.limits());
        alarms.extend(access::alarms(&context.tier));
        alarms.extend(self.damage.alarms());
        alarms.extend(context.bucket.alarm());
        alarms
    }

    /// Keeps one task running for each replica that needs one, also after a panic. Never returns.
    async fn supervise(&self) {
        let context = &self.context;
        let mut tasks = JoinSet::new();
        let mut running: HashMap<PartitionKey, task::Id> = HashMap::new();
        let mut keys: HashMap<task::Id, PartitionKey> = HashMap::new();
        loop {
            tokio::time::sleep(millis(context.tier.limits().task_interval_ms.min(DISCOVERY_MS_MAX))).await;
            while let Some(ended) = tasks.try_join_next_with_id() {
                let id = ended.as_ref().map_or_else(task::JoinError::id, |(id, ())| *id);
                let Some(key) = keys.remove(&id) else { continue };
                running.remove(&key);
                context.reports.set(key, None);
                if let Err(error) = ended {
                    tracing::error!(partition = %key, %error, "the task for tiered storage failed, and starts again");
                }
            }
            for partition in context.host.partitions() {
                let key = partition.tier_key();
                if !running.contains_key(&key) && replica_task::is_needed(context, &partition) {
                    let id = tasks.spawn(replica_task::run(Arc::clone(context), partition)).id();
                    running.insert(key, id);
                    keys.insert(id, key);
                }
            }
        }
    }
}
