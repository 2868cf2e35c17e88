//! Starts and stops the parts of a broker in order.
//!
//! ```text
//!   log directories ─▶ replica manager ─▶ metadata loader ─▶ lifecycle (registers, keeps the session)
//!                       │        ▲
//!            fetchers, proposer  replica service (served by the node's listener)
//! ```
//! The broker follows the metadata before it is registered, and replicas start with the first image after the
//! registration. It stops in reverse order and ends the session last, so that the controller does not consider it
//! dead before its logs are closed.

mod watches;

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_log::fs::{LogFs, RealFs};
use klamm_log::{LogError, ManagerError};
use klamm_metadata::{DirectoryId, Endpoint, FeatureRange, IncarnationId};
use klamm_rpc::{ChannelPool, Deadline, KnownQuorum, NodeAddress, NodeIdentity};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::alarms::Alarm;
use crate::clock::Clock;
use crate::config::BrokerConfig;
use crate::controller_client::{ControllerClient, ControllerClientConfig, ControllerError};
use crate::coordinator::{
    GroupCoordinator, GroupCoordinatorConfig, TransactionCoordinator, TransactionCoordinatorConfig,
};
use crate::fetcher::{FetcherConfig, MetadataPeers, ReplicaFetchers};
use crate::isr_proposer::IsrProposer;
use crate::lifecycle::{BrokerLifecycle, LifecycleOptions, NotReleased, RegistrationFacts};
use crate::log_dirs::LogDirs;
use crate::log_reporter::LogReporter;
use crate::metadata::{ImageStore, LoaderFault, MetadataCache, MetadataLoader};
use crate::metrics::BrokerMetrics;
use crate::offline_reporter::OfflineReporter;
use crate::partition::{PartitionContext, SessionLease};
use crate::peer_links::PeerLinks;
use crate::producer_ids::{ControllerBlocks, ProducerIds};
use crate::repair::Repairs;
use crate::replica_manager::ReplicaManager;
use crate::replica_service::ReplicaService;
use crate::silence::Isolation;
use crate::supervision::essential;
use crate::transactions::{BrokerPeers, MarkerSender, MarkerWriter, Transactions};

#[derive(Debug)]
pub struct BrokerOptions {
    pub config: BrokerConfig,
    /// The addresses of the controllers, at least one.
    pub quorum: Vec<NodeAddress>,
    /// The quorum that this node belongs to, shared with its other parts.
    pub known_quorum: KnownQuorum,
    /// `inter.broker.listener.name`: the listener at which brokers reach one another.
    pub inter_broker_listener: String,
    /// The listeners for clients and brokers, in order; at least one.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The features that its binary supports, ordered by name.
    pub features: Vec<FeatureRange>,
    /// Whether the broker is cordoned: it gets no new replicas (KIP-1066).
    pub cordoned: bool,
    /// Random, and new with every start of the process.
    pub incarnation: IncarnationId,
    /// `klamm.broker.silence.timeout.ms`; `None` if brokers are not to be reported as unresponsive.
    pub silence_timeout_ms: Option<u32>,
    /// Settings of the fetchers.
    pub fetchers: FetcherConfig,
    /// Settings of the group coordinator.
    pub groups: GroupCoordinatorConfig,
    /// Settings of the transaction coordinator.
    pub transactions: TransactionCoordinatorConfig,
    /// Connections to other brokers.
    pub channels: ChannelPool,
    /// Connections to controllers, whose listener may demand other credentials.
    pub controller_channels: ChannelPool,
    /// The runtime for heartbeats, metadata and proposals, separate so that the data path cannot starve it.
    pub control: Handle,
}

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerStartError {
    /// No log directory can be brought into service.
    #[error("no log directory can be used")]
    LogDirs(#[from] ManagerError),
    /// A log directory has no identity to register with.
    #[error("no log directory has an identity")]
    NoDirectoryId,
    /// The runtime shut down during the start.
    #[error("the runtime ended during the start")]
    Interrupted,
}

/// Why a broker failed. Its node must stop.
#[derive(Debug, thiserror::Error)]
pub enum BrokerFailure {
    /// The controller has rejected this broker permanently.
    #[error("the controller rejected this broker: {0}")]
    Rejected(ControllerError),
    /// The metadata cannot be decoded or applied.
    #[error(transparent)]
    Metadata(LoaderFault),
    /// No log directory is in service any more.
    #[error("no log directory is in service any more; the last failure: {reason}")]
    NoLogDir {
        /// Why the last one failed.
        reason: String,
    },
    /// A task of the broker ended unexpectedly.
    #[error("a task of the broker has ended: {part}")]
    Ended { part: &'static str },
}

/// Why a shutdown was not clean. No acknowledged record is lost.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// The leaderships were not handed over in time; others take over as after a crash.
    #[error(transparent)]
    NotReleased(#[from] NotReleased),
    /// Not all logs were closed; the next start recovers them.
    #[error(transparent)]
    Logs(#[from] LogError),
}

pub struct Broker {
    metadata: Arc<MetadataCache>,
    store: Arc<ImageStore>,
    controller: ControllerClient,
    replicas: Arc<ReplicaManager>,
    lifecycle: BrokerLifecycle,
    producer_ids: Arc<ProducerIds>,
    groups: GroupCoordinator,
    transactions: Transactions,
    service: ReplicaService,
    fetchers: ReplicaFetchers,
    pub(crate) repairs: Repairs,
    clock: Clock,
    lease: SessionLease,
    isolation: watch::Receiver<Isolation>,
    is_blocked: watch::Receiver<bool>,
    shutdown: CancellationToken,
    loader: tokio::sync::Mutex<Option<oneshot::Receiver<LoaderFault>>>,
    tasks: parking_lot::Mutex<JoinSet<()>>,
    pub(crate) alarm_sources: parking_lot::Mutex<Vec<crate::alarms::AlarmSource>>,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("state", &self.lifecycle.state()).finish_non_exhaustive()
    }
}

impl Broker {
    /// Opens and recovers the logs, which may take long, then follows the metadata and registers. Returns before the
    /// broker is registered; [`lifecycle`](Self::lifecycle) shows when it serves.
    ///
    /// The server for other brokers must route to [`replica_service`](Self::replica_service).
    pub async fn start(options: BrokerOptions) -> Result<Self, BrokerStartError> {
        Self::start_on(Arc::new(RealFs), options).await
    }

    /// Like [`start`](Self::start), on a given file system.
    #[inline(never)]
    pub fn start_on(
        fs: Arc<dyn LogFs>,
        options: BrokerOptions,
    ) -> BoxFuture<'static, Result<Self, BrokerStartError>> {
        // Boxed, so that the tasks are compiled with the optimisation level of this crate instead of the caller's.
        Box::pin(Self::start_tasks(fs, options))
    }

    async fn start_tasks(fs: Arc<dyn LogFs>, options: BrokerOptions) -> Result<Self, BrokerStartError> {
        let clock = Clock::start();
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
        let shutdown = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(essential("the maintenance of replicas", Arc::clone(&replicas).run()));
        let proposing = proposer.run(controller.clone(), shutdown.clone().cancelled_owned());
        tasks.spawn_on(essential("the ISR proposer", proposing), &options.control);
        let links = Links {
            identity: identity.clone(),
            clock,
            controller: controller.clone(),
            metadata: Arc::clone(&metadata),
            replicas: Arc::clone(&replicas),
            peer_links: PeerLinks::default(),
        };
        let (groups, transactions) = links.start_coordinators(&options, &mut tasks, &shutdown);
        tasks.spawn(essential("the store of the metadata", Arc::clone(&store).run()));
        let loader = links.loader(&groups, &transactions).with_store(Arc::clone(&store));
        let (following, loader) = follow_metadata(loader, &shutdown);
        tasks.spawn_on(essential("the metadata loader", following), &options.control);
        let lifecycle = links.start_lifecycle(&options, directory, lease.clone());
        links.start_reporters(&options.control, &lifecycle, &mut tasks, &shutdown);
        let producer_ids = links.start_producer_ids(&lifecycle, &mut tasks);
        links.start_peer_watches(&options, &lifecycle, &lease, &mut tasks);
        let isolation = links.start_silence_watch(&options, &lifecycle, lease.clone(), &mut tasks);
        let is_blocked = links.start_disk_watch(&options, &lifecycle, &mut tasks);
        let service = ReplicaService::new(identity, Arc::clone(&replicas) as _, options.silence_timeout_ms);
        Ok(Self {
            metadata,
            store,
            controller,
            replicas,
            lifecycle,
            producer_ids,
            groups,
            transactions,
            service,
            fetchers,
            repairs: Repairs::start(Arc::clone(&links.replicas), links.peers(&options), clock),
            clock,
            lease,
            isolation,
            is_blocked,
            shutdown,
            loader: tokio::sync::Mutex::new(Some(loader)),
            tasks: parking_lot::Mutex::new(tasks),
            alarm_sources: parking_lot::Mutex::default(),
        })
    }

    /// The newest image of the metadata.
    #[must_use]
    pub fn metadata(&self) -> &Arc<MetadataCache> {
        &self.metadata
    }

    /// The client of the active controller.
    #[must_use]
    pub fn controller(&self) -> &ControllerClient {
        &self.controller
    }

    /// The replicas of this broker.
    #[must_use]
    pub fn replicas(&self) -> &Arc<ReplicaManager> {
        &self.replicas
    }

    /// The broker's registration and session with the controller.
    #[must_use]
    pub fn lifecycle(&self) -> &BrokerLifecycle {
        &self.lifecycle
    }

    /// Whether a controller has responded within the session timeout. Otherwise only confirmed leaders serve.
    #[must_use]
    pub fn is_in_session(&self) -> bool {
        self.clock.now() < self.lease.until()
    }

    #[must_use]
    pub fn isolation(&self) -> watch::Receiver<Isolation> {
        self.isolation.clone()
    }

    /// The alarms about links to other brokers.
    pub(crate) fn link_alarms(&self) -> Vec<Alarm> {
        [self.transactions.peers.links.alarms(), self.fetchers.alarms()].concat()
    }

    /// Whether the broker is fenced because a hung disk blocks the threads that serve clients. Their connections must
    /// then be closed from another runtime.
    #[must_use]
    pub fn is_blocked(&self) -> watch::Receiver<bool> {
        self.is_blocked.clone()
    }

    /// Ids for idempotent producers.
    #[must_use]
    pub fn producer_ids(&self) -> &Arc<ProducerIds> {
        &self.producer_ids
    }

    /// The coordinator of consumer groups.
    #[must_use]
    pub fn groups(&self) -> &GroupCoordinator {
        &self.groups
    }

    /// The transaction coordinator, and the client of other brokers' coordinators.
    #[must_use]
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// The service for the followers on other brokers.
    #[must_use]
    pub fn replica_service(&self) -> &ReplicaService {
        &self.service
    }

    /// The gRPC route of [`replica_service`](Self::replica_service).
    #[must_use]
    pub fn replica_routes(&self) -> tonic::service::Routes {
        tonic::service::Routes::new(self.service.server())
    }

    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Waits for a fatal failure. A failed log directory is not fatal as long as another one is online.
    pub async fn failed(&self) -> BrokerFailure {
        tokio::select! {
            rejection = self.lifecycle.rejection() => BrokerFailure::Rejected(rejection),
            failure = self.loader_failed() => failure,
            failure = self.log_dirs_failed() => failure,
        }
    }

    async fn loader_failed(&self) -> BrokerFailure {
        let mut loader = self.loader.lock().await;
        let Some(fault) = loader.as_mut() else { return std::future::pending().await };
        let outcome = fault.await;
        *loader = None;
        match outcome {
            Ok(fault) => BrokerFailure::Metadata(fault),
            Err(_) if self.shutdown.is_cancelled() => std::future::pending().await,
            Err(_) => BrokerFailure::Ended { part: "the metadata loader" },
        }
    }

    async fn log_dirs_failed(&self) -> BrokerFailure {
        let dirs = self.replicas.log_dirs();
        let mut statuses = dirs.statuses();
        loop {
            let mut failures = statuses.iter().map(|dir| dir.failure.as_ref());
            let reason = failures.clone().flatten().next_back().cloned();
            if let Some(reason) = reason.filter(|_| failures.all(|failure| failure.is_some())) {
                return BrokerFailure::NoLogDir { reason };
            }
            statuses = dirs.changed_from(&statuses).await;
        }
    }

    /// Hands over the leaderships, stops replication, closes the logs, writes the clean-shutdown marker, and ends the
    /// session. The socket server must be stopped before. `deadline` limits the handover; the logs are closed in any
    /// case.
    ///
    /// # Errors
    /// The first [`ShutdownError`]; everything is stopped nevertheless.
    pub async fn shut_down(&self, deadline: Deadline) -> Result<(), ShutdownError> {
        let released = self.lifecycle.shut_down(deadline).await;
        if let Err(error) = &released {
            tracing::warn!(
                %error,
                "leaderships were not handed over before shutdown; other brokers are elected after the \
                 session timeout"
            );
        }
        self.groups.stop().await;
        self.transactions.coordinator.stop().await;
        self.service.stop().await;
        self.fetchers.stop().await;
        self.repairs.stop().await;
        let closed = self.replicas.shut_down().await;
        self.lifecycle.stop().await;
        self.store.close().await;
        self.shutdown.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        released?;
        Ok(closed?)
    }
}

async fn open_dirs(
    fs: Arc<dyn LogFs>,
    config: BrokerConfig,
    clock: Clock,
) -> Result<Arc<LogDirs>, BrokerStartError> {
    let opening = tokio::task::spawn_blocking(move || LogDirs::open(fs, &config, clock.wall()));
    match opening.await {
        Ok(opened) => Ok(Arc::new(opened?)),
        Err(failure) => match failure.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(BrokerStartError::Interrupted),
        },
    }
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

    /// The loader of the metadata, with its publishers in order.
    fn loader(&self, groups: &GroupCoordinator, transactions: &Transactions) -> MetadataLoader {
        MetadataLoader::new(self.controller.clone(), Arc::clone(&self.metadata))
            .with_publisher(Arc::clone(&self.replicas))
            .with_publisher(groups.runtime().clone())
            .with_publisher(transactions.coordinator.runtime().clone())
    }

    fn start_coordinators(
        &self,
        options: &BrokerOptions,
        tasks: &mut JoinSet<()>,
        shutdown: &CancellationToken,
    ) -> (GroupCoordinator, Transactions) {
        let replicas = || Arc::clone(&self.replicas);
        let metadata = (self.controller.clone(), Arc::clone(&self.metadata));
        let peers = self.peers(options);
        let groups = GroupCoordinator::new(
            options.groups.clone(),
            replicas(),
            self.clock,
            self.controller.clone(),
            peers.clone(),
        );
        let following = crate::cleaner::follow_other_replicas(replicas(), peers.clone());
        tasks.spawn(essential("the watch of other replicas' compaction", following));
        tasks.spawn_on(
            essential("the maintenance of group offsets", groups.maintain_topic()),
            &options.control,
        );
        let config = options.transactions.clone();
        let transactions = Transactions {
            coordinator: TransactionCoordinator::new(config, replicas(), self.clock, metadata),
            markers: MarkerWriter::new(replicas(), groups.clone(), self.clock),
            peers,
        };
        let maintaining = transactions.coordinator.maintain_topic();
        tasks.spawn_on(essential("the maintenance of the transaction log", maintaining), &options.control);
        let sender = MarkerSender::new(transactions.clone());
        tasks.spawn(essential("the marker sender", sender.run(shutdown.clone().cancelled_owned())));
        (groups, transactions)
    }

    fn start_lifecycle(
        &self,
        options: &BrokerOptions,
        directory: DirectoryId,
        lease: SessionLease,
    ) -> BrokerLifecycle {
        let _on_control = options.control.enter();
        BrokerLifecycle::start(LifecycleOptions {
            facts: facts(options, directory, self.replicas.log_dirs()),
            client: self.controller.clone(),
            cache: Arc::clone(&self.metadata),
            incarnations: Box::new(Arc::clone(&self.replicas)),
            clock: self.clock,
            lease,
        })
    }

    fn start_producer_ids(&self, lifecycle: &BrokerLifecycle, tasks: &mut JoinSet<()>) -> Arc<ProducerIds> {
        let blocks = ControllerBlocks { client: self.controller.clone(), lifecycle: lifecycle.clone() };
        let producer_ids = Arc::new(ProducerIds::new(Arc::new(blocks)));
        let ids = Arc::clone(&producer_ids);
        let lifecycle = lifecycle.clone();
        tasks.spawn(async move { ids.prefetch(&lifecycle).await });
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
    }
}

fn controller_client(options: &BrokerOptions, identity: &NodeIdentity) -> ControllerClient {
    let config = ControllerClientConfig::new(identity.clone(), options.quorum.clone());
    ControllerClient::new(config, options.controller_channels.clone())
}

fn fetchers(
    options: &BrokerOptions,
    metadata: &Arc<MetadataCache>,
    controller: &ControllerClient,
) -> ReplicaFetchers {
    let peers = MetadataPeers::new(Arc::clone(metadata), &options.inter_broker_listener, controller.clone());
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
        cordoned: options.cordoned,
        marker_epoch: dirs.previous_broker_epoch(),
        verdict: dirs.recovery_verdict(),
    }
}
