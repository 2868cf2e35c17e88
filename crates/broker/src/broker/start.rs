//! Starts a broker in two steps, so that the crates above it can add their parts before the first metadata
//! arrives.

mod watches;

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use klamm_log::fs::LogFs;
use klamm_metadata::DirectoryId;
use klamm_rpc::NodeIdentity;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Broker, BrokerOptions, BrokerStartError};
use crate::backup::BackupTask;
use crate::blocking::run_blocking;
use crate::clock::Clock;
use crate::config::BrokerConfig;
use crate::controller::client::{ControllerClient, ControllerClientConfig};
use crate::controller::isr_proposer::IsrProposer;
use crate::controller::lifecycle::{BrokerLifecycle, LifecycleOptions, RegistrationFacts};
use crate::controller::log_reporter::LogReporter;
use crate::controller::offline_reporter::OfflineReporter;
use crate::controller::producer_ids::{ControllerBlocks, ProducerIds};
use crate::controller::store_reporter::StoreReporter;
use crate::controller::trash_watch::TrashWatch;
use crate::metadata::{ImageFile, ImageStore, LoaderFault, MetadataCache, MetadataLoader, MetadataPublisher};
use crate::metrics::BrokerMetrics;
use crate::partition::{PartitionContext, SessionLease};
use crate::peers::BrokerPeers;
use crate::peers::links::{PartnerCounter, PeerLinks};
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::{MetadataPeers, ReplicaFetchers};
use crate::replication::handover::Handovers;
use crate::replication::service::ReplicaService;
use crate::storage::compaction_watch::follow_other_replicas;
use crate::storage::log_dirs::LogDirs;
use crate::storage::overdue::OverdueWatch;
use crate::storage::repair::Repairs;
use crate::supervision::essential;
use crate::tier::{TierService, TierSetup};

/// A broker whose logs are open. It neither follows the metadata nor registers before [`start`](Self::start).
pub struct StartingBroker {
    options: BrokerOptions,
    directory: DirectoryId,
    links: Links,
    store: Arc<ImageStore>,
    loader: MetadataLoader,
    fetchers: ReplicaFetchers,
    lease: SessionLease,
    shutdown: CancellationToken,
    tasks: JoinSet<()>,
}

impl StartingBroker {
    /// Opens and recovers the logs, which may take long.
    #[inline(never)]
    pub fn open(
        fs: Arc<dyn LogFs>,
        options: BrokerOptions,
    ) -> BoxFuture<'static, Result<Self, BrokerStartError>> {
        // Boxed, so that the tasks are compiled with the optimisation level of this crate instead of the
        // caller's.
        Box::pin(Self::open_replicas(fs, options))
    }

    async fn open_replicas(fs: Arc<dyn LogFs>, mut options: BrokerOptions) -> Result<Self, BrokerStartError> {
        options.channels = options.channels.running_on(&options.liveness, &Handle::current());
        options.controller_channels =
            options.controller_channels.running_on(&options.liveness, &options.control);
        let clock = Clock::start_in_cluster(&options.config.log_dirs);
        let dirs = open_dirs(Arc::clone(&fs), options.config.clone(), clock).await?;
        let directory = dirs.registration_id().ok_or(BrokerStartError::NoDirectoryId)?;
        let identity = NodeIdentity::new(&options.config.cluster_id, options.config.node_id)
            .of_quorum(options.known_quorum.clone());
        let store = ImageStore::open(fs, Arc::clone(&dirs), identity.clone()).await;
        let controller = controller_client(&options, &identity);
        let metadata = Arc::new(MetadataCache::new());
        let fetchers = fetchers(&options, &metadata, &controller);
        let proposer = Arc::new(IsrProposer::new());
        let lease = SessionLease::expired();
        let context = PartitionContext {
            node: options.config.node_id,
            clock,
            lease: lease.clone(),
            fetches: Arc::new(fetchers.clone()),
            proposals: Arc::clone(&proposer) as _,
            metrics: Arc::new(BrokerMetrics::default()),
        };
        let replicas = ReplicaManager::new(options.config.clone(), dirs, context);
        replicas.followed_image.store(store.newest());
        let shutdown = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(essential("the maintenance of replicas", Arc::clone(&replicas).run()));
        let probing = fetchers.clone().probe_streams();
        tasks.spawn(essential("the probes of replication streams", probing));
        let proposing = proposer.run(controller.clone(), shutdown.clone().cancelled_owned());
        tasks.spawn_on(essential("the ISR proposer", proposing), &options.control);
        let links =
            Links { identity, clock, controller, metadata, replicas, peer_links: PeerLinks::default() };
        let loader = MetadataLoader::new(links.controller.clone(), Arc::clone(&links.metadata))
            .with_publisher(PartnerCounter { me: options.config.node_id, links: links.peer_links.clone() })
            .with_publisher(Handovers { replicas: Arc::clone(&links.replicas), peers: links.peers(&options) })
            .with_publisher(Arc::clone(&links.replicas))
            .with_store(Arc::clone(&store));
        let following = follow_other_replicas(Arc::clone(&links.replicas), links.peers(&options));
        tasks.spawn(essential("the watch of other replicas' compaction", following));
        Ok(Self { options, directory, links, store, loader, fetchers, lease, shutdown, tasks })
    }

    pub fn replicas(&self) -> &Arc<ReplicaManager> {
        &self.links.replicas
    }

    pub fn controller(&self) -> &ControllerClient {
        &self.links.controller
    }

    pub fn peers(&self) -> BrokerPeers {
        self.links.peers(&self.options)
    }

    pub fn clock(&self) -> Clock {
        self.links.clock
    }

    /// Completes at the end of [`Broker::shut_down`], just before the broker's tasks are aborted.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.shutdown.clone().cancelled_owned()
    }

    /// Adds a publisher. It gets each image after the replica manager and after the publishers added before
    /// it.
    pub fn add_publisher(&mut self, publisher: impl MetadataPublisher) {
        self.loader.add_publisher(publisher);
    }

    /// Runs an [`essential`] task on the caller's runtime until the broker has shut down.
    pub fn spawn(&mut self, part: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(essential(part, work));
    }

    /// Like [`spawn`](Self::spawn), on the runtime [`BrokerOptions::control`].
    pub fn spawn_on_control(&mut self, part: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_on(essential(part, work), &self.options.control);
    }

    /// Follows the metadata and registers. Returns before the broker is registered; [`Broker::lifecycle`]
    /// shows when it serves.
    ///
    /// The server for other brokers must route to [`Broker::replica_service`].
    pub fn start(self) -> Broker {
        let Self { options, directory, links, store, loader, fetchers, lease, shutdown, mut tasks } = self;
        tasks.spawn(essential("the store of the metadata", Arc::clone(&store).run()));
        let (following, loader) = follow_metadata(loader, &shutdown);
        tasks.spawn_on(essential("the metadata loader", following), &options.control);
        let lifecycle = links.start_lifecycle(&options, directory, lease.clone(), &store);
        links.start_reporters(&options.control, &lifecycle, &mut tasks, &shutdown);
        let producer_ids = links.start_producer_ids(&lifecycle, &mut tasks);
        links.start_peer_watches(&options, &lifecycle, &lease, &mut tasks);
        let hosted = Arc::clone(&links.replicas);
        let service = ReplicaService::new(links.identity.clone(), hosted, options.silence_timeout_ms);
        let isolation = links.start_silence_watch(&options, &lifecycle, &service, &mut tasks);
        links.start_disk_watch(&options, &service, &mut tasks);
        let peers = links.peers(&options);
        let Links { clock, controller, metadata, replicas, .. } = links;
        let repairs = Repairs::start(Arc::clone(&replicas), peers.clone(), clock);
        let tiering = replicas.tier().map(|tier| {
            TierService::new(TierSetup {
                tier: Arc::clone(tier),
                host: Arc::clone(&replicas) as _,
                logs: Arc::clone(&replicas.log_dirs().manager),
                metadata: Arc::clone(&metadata),
                image_store: Arc::clone(&store),
                controller: controller.clone(),
                clock,
            })
        });
        if let Some(tiering) = &tiering {
            tasks.spawn(essential("the uploads to the object store", Arc::clone(tiering).run()));
        }
        let backups =
            BackupTask::new(&options.config, tiering.as_deref(), peers.clone(), Arc::clone(&replicas), clock);
        let backups = backups.map(|task| {
            let shared = (task.backups(), task.status());
            tasks.spawn(essential("the backup of the metadata", task.run()));
            shared
        });
        let status = backups.as_ref().map(|(_, status)| status.clone());
        let watch =
            OverdueWatch { replicas: Arc::clone(&replicas), tiering: tiering.clone(), backups: status };
        tasks.spawn(essential("the watch of overdue deletions", watch.run()));
        Broker {
            metadata,
            store,
            controller,
            replicas,
            lifecycle,
            producer_ids,
            peers,
            service,
            fetchers,
            repairs,
            tiering,
            clock,
            lease,
            isolation,
            backups,
            shutdown,
            loader: tokio::sync::Mutex::new(Some(loader)),
            tasks: parking_lot::Mutex::new(tasks),
            alarm_sources: parking_lot::Mutex::default(),
            alarm_starts: parking_lot::Mutex::default(),
            is_no_voter: false.into(),
        }
    }
}

async fn open_dirs(
    fs: Arc<dyn LogFs>,
    mut config: BrokerConfig,
    clock: Clock,
) -> Result<Arc<LogDirs>, BrokerStartError> {
    let opening = run_blocking(move || {
        config.recovery_threads_per_dir =
            dynamic_recovery_threads(fs.as_ref(), &config).unwrap_or(config.recovery_threads_per_dir);
        LogDirs::open(fs, &config, clock.wall())
    });
    match opening.await {
        Ok(opened) => Ok(Arc::new(opened?)),
        Err(failure) => match failure.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(BrokerStartError::Interrupted),
        },
    }
}

/// Logs are recovered before any metadata arrives, so this value comes from the broker's copy.
fn dynamic_recovery_threads(fs: &dyn LogFs, config: &BrokerConfig) -> Option<usize> {
    let file = config.log_dirs.iter().find_map(|dir| ImageFile::read(fs, &dir.join(ImageFile::NAME)).ok())?;
    file.image.configs.of_broker(config.node_id, "num.recovery.threads.per.data.dir")?.parse().ok()
}

/// Connections between the parts of a broker.
struct Links {
    identity: NodeIdentity,
    clock: Clock,
    controller: ControllerClient,
    metadata: Arc<MetadataCache>,
    replicas: Arc<ReplicaManager>,
    peer_links: PeerLinks,
}

impl Links {
    fn peers(&self, options: &BrokerOptions) -> BrokerPeers {
        BrokerPeers {
            identity: self.identity.clone(),
            channels: options.channels.clone(),
            metadata: Arc::clone(&self.metadata),
            listener: options.inter_broker_listener.as_str().into(),
            links: self.peer_links.clone(),
        }
    }

    fn start_lifecycle(
        &self,
        options: &BrokerOptions,
        directory: DirectoryId,
        lease: SessionLease,
        store: &ImageStore,
    ) -> BrokerLifecycle {
        let _entered = options.liveness.enter();
        BrokerLifecycle::start(LifecycleOptions {
            facts: facts(options, directory, self.replicas.log_dirs()),
            defaults: options.config.deletion_defaults(),
            client: self.controller.clone(),
            cache: Arc::clone(&self.metadata),
            incarnations: Box::new(Arc::clone(&self.replicas)),
            clock: self.clock,
            lease,
            is_finalized: store.newest().features.is_finalized_for_0_7(),
        })
    }

    fn start_producer_ids(&self, lifecycle: &BrokerLifecycle, tasks: &mut JoinSet<()>) -> Arc<ProducerIds> {
        let metadata = Arc::clone(&self.metadata);
        let blocks =
            ControllerBlocks { metadata, client: self.controller.clone(), lifecycle: lifecycle.clone() };
        let producer_ids = Arc::new(ProducerIds::new(Arc::new(blocks)));
        let ids = Arc::clone(&producer_ids);
        let lifecycle = lifecycle.clone();
        tasks.spawn(async move { ids.prefetch(&lifecycle).await }.boxed());
        producer_ids
    }

    fn start_reporters(
        &self,
        control: &Handle,
        lifecycle: &BrokerLifecycle,
        tasks: &mut JoinSet<()>,
        shutdown: &CancellationToken,
    ) {
        let reporter = OfflineReporter {
            replicas: Arc::clone(&self.replicas),
            client: self.controller.clone(),
            metadata: Arc::clone(&self.metadata),
            lifecycle: lifecycle.clone(),
        };
        let reporting = reporter.run(shutdown.clone().cancelled_owned());
        tasks.spawn_on(essential("the reporter of offline replicas", reporting), control);
        let reporter = LogReporter { replicas: Arc::clone(&self.replicas), client: self.controller.clone() };
        let reporting = reporter.run(shutdown.clone().cancelled_owned());
        tasks.spawn_on(essential("the reporter of log ends", reporting), control);
        let reporter =
            StoreReporter { replicas: Arc::clone(&self.replicas), client: self.controller.clone() };
        tasks.spawn(essential("the reporter of the object store", reporter.run()));
        let watch = TrashWatch { replicas: Arc::clone(&self.replicas), client: self.controller.clone() };
        tasks.spawn(essential("the watch of the trash", watch.run()));
    }
}

fn controller_client(options: &BrokerOptions, identity: &NodeIdentity) -> ControllerClient {
    let own = |name: &str| {
        options.config.properties.get(name).and_then(|text: &String| text.trim().parse().ok()).unwrap_or(0)
    };
    let config = ControllerClientConfig {
        num_partitions: own("num.partitions"),
        default_replication_factor: own("default.replication.factor"),
        ..ControllerClientConfig::new(identity.clone(), options.quorum.clone())
    };
    ControllerClient::new(config, options.controller_channels.clone())
}

fn fetchers(
    options: &BrokerOptions,
    metadata: &Arc<MetadataCache>,
    controller: &ControllerClient,
) -> ReplicaFetchers {
    let peers = MetadataPeers::new(Arc::clone(metadata), &options.inter_broker_listener, controller.clone())
        .with_buffer_limit(options.config.replication_buffer_bytes);
    let tier = options.config.tier.as_ref();
    let peers = peers.skipping_tiered(tier.is_some_and(|tier| tier.limits.follower_starts_at_tiered_end));
    let identity = controller.identity().clone();
    ReplicaFetchers::new(identity, options.fetchers.clone(), options.channels.clone(), Arc::new(peers))
}

/// Follows the metadata until `shutdown`. Returns the error if it fails earlier.
fn follow_metadata(
    loader: MetadataLoader,
    shutdown: &CancellationToken,
) -> (impl Future<Output = ()> + Send + 'static, oneshot::Receiver<LoaderFault>) {
    let (sender, fault) = oneshot::channel();
    let shutdown = shutdown.clone().cancelled_owned();
    let following = async move {
        if let Err(fault) = loader.run(shutdown).await {
            tracing::error!(error = %fault, "the metadata loader has stopped");
            // During a shutdown the receiver may be gone.
            let _ = sender.send(fault);
        }
    };
    (following, fault)
}

fn facts(options: &BrokerOptions, directory: DirectoryId, dirs: &LogDirs) -> RegistrationFacts {
    RegistrationFacts {
        incarnation: options.incarnation,
        directory,
        endpoints: options.endpoints.clone(),
        rack: options.rack.clone(),
        features: options.features.clone(),
        cordoned: dirs.is_cordoned(),
        marker_epoch: dirs.previous_broker_epoch(),
        verdict: dirs.recovery_verdict(),
    }
}
