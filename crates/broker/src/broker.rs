//! Starts and stops the parts of a broker in order.
//!
//! ```text
//!   log directories ─▶ replica manager ─▶ metadata loader ─▶ lifecycle (registers, keeps the session)
//!                       │        ▲
//!            fetchers, proposer  replica service (served by the node's listener)
//! ```
//! The broker follows the metadata before it is registered, and replicas start with the first image after the
//! registration. It stops in reverse order and ends the session last, so that the controller does not
//! consider it dead before its logs are closed.

mod alarms;
mod backup_age;
mod defaults_alarm;
mod message_limits;
mod ports;
mod progress;
mod start;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use klamm_log::{LogError, ManagerError};
use klamm_metadata::{Endpoint, FeatureRange, IncarnationId};
use klamm_rpc::{ChannelPool, Deadline, KnownQuorum, NodeAddress};
use klamm_types::{AlarmCode, Timestamp};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::backup::{BackupStatus, Backups};
use crate::clock::Clock;
use crate::config::BrokerConfig;
use crate::controller::client::{ControllerClient, ControllerError};
use crate::controller::lifecycle::{BrokerLifecycle, NotReleased};
use crate::controller::load_reporter::LoadReporter;
use crate::controller::producer_ids::ProducerIds;
use crate::metadata::{ImageStore, LoaderFault, MetadataCache};
use crate::partition::SessionLease;
use crate::peers::BrokerPeers;
use crate::peers::silence::Isolation;
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::{FetcherConfig, ReplicaFetchers};
use crate::replication::handover::Handovers;
use crate::replication::service::ReplicaService;
use crate::storage::repair::Repairs;
use crate::tier::TierService;

pub use start::StartingBroker;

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
    /// Random, and new with every start of the process.
    pub incarnation: IncarnationId,
    /// `klamm.broker.silence.timeout.ms`; `None` if brokers are not to be reported as unresponsive.
    pub silence_timeout_ms: Option<u32>,
    /// Settings of the fetchers.
    pub fetchers: FetcherConfig,
    /// Connections to other brokers.
    pub channels: ChannelPool,
    /// Connections to controllers, whose listener may demand other credentials.
    pub controller_channels: ChannelPool,
    /// The runtime for metadata and proposals, separate so that the data path cannot starve it.
    pub control: Handle,
    /// The runtime for pings, heartbeats and confirmations, which neither clients nor metadata can delay. It must
    /// have one thread.
    pub liveness: Handle,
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
    #[error("the runtime shut down during startup")]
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
    #[error("a broker task exited: {part}")]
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
    peers: BrokerPeers,
    service: ReplicaService,
    fetchers: ReplicaFetchers,
    repairs: Repairs,
    tiering: Option<Arc<TierService>>,
    clock: Clock,
    lease: SessionLease,
    isolation: watch::Receiver<Isolation>,
    backups: Option<(Arc<Backups>, watch::Receiver<BackupStatus>)>,
    shutdown: CancellationToken,
    loader: tokio::sync::Mutex<Option<oneshot::Receiver<LoaderFault>>>,
    tasks: parking_lot::Mutex<JoinSet<()>>,
    alarm_sources: parking_lot::Mutex<Vec<alarms::AlarmSource>>,
    alarm_starts: parking_lot::Mutex<BTreeMap<AlarmCode, Timestamp>>,
    is_no_voter: AtomicBool,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("state", &self.lifecycle.state()).finish_non_exhaustive()
    }
}

impl Broker {
    /// The newest image of the metadata.
    pub fn metadata(&self) -> &Arc<MetadataCache> {
        &self.metadata
    }

    /// The client of the active controller.
    pub fn controller(&self) -> &ControllerClient {
        &self.controller
    }

    /// The replicas of this broker.
    pub fn replicas(&self) -> &Arc<ReplicaManager> {
        &self.replicas
    }

    /// The broker's registration and session with the controller.
    pub fn lifecycle(&self) -> &BrokerLifecycle {
        &self.lifecycle
    }

    /// Whether a controller has responded within the session timeout. Otherwise only confirmed leaders serve.
    pub fn is_in_session(&self) -> bool {
        self.clock.now() < self.lease.until()
    }

    pub fn isolation(&self) -> watch::Receiver<Isolation> {
        self.isolation.clone()
    }

    /// `None` without an object store.
    pub fn backup_status(&self) -> Option<BackupStatus> {
        self.backups.as_ref().map(|(_, status)| status.borrow().clone())
    }

    /// The backups in the object store, and the claim to it; `None` if the broker has no store.
    pub fn backups(&self) -> Option<Arc<Backups>> {
        self.backups.as_ref().map(|(backups, _)| Arc::clone(backups))
    }

    /// Whether the active controller has said that this node has no vote in the metadata quorum.
    pub fn is_no_voter(&self) -> bool {
        self.is_no_voter.load(Ordering::Relaxed)
    }

    /// How many bytes of old records this broker has fetched for replicas that moves add.
    pub fn move_copied_bytes(&self) -> u64 {
        self.fetchers.move_throttle().copied_bytes()
    }

    /// Reports this broker's load to the controller for as long as it is polled. `on_voters` gets the addresses
    /// of the voters after each report.
    pub fn report_loads<'a>(
        &'a self,
        mut on_voters: impl FnMut(Vec<NodeAddress>) + Send + 'a,
    ) -> BoxFuture<'a, ()> {
        let reporter = LoadReporter {
            replicas: &self.replicas,
            controller: &self.controller,
            peers: &self.peers,
            move_throttle: self.fetchers.move_throttle(),
            // This records when each alarm began, even if no client asks for alarms.
            search_alarms: Box::new(|| drop(self.alarms())),
            on_voters: Box::new(move |voters, is_no_voter| {
                self.is_no_voter.store(is_no_voter, Ordering::Relaxed);
                on_voters(voters);
            }),
        };
        reporter.start()
    }

    /// Whether the broker is fenced because the threads that serve clients stand still. The clients'
    /// connections must then be closed from another runtime.
    pub fn is_blocked(&self) -> watch::Receiver<bool> {
        self.lifecycle.fenced_for_standstill()
    }

    /// The uploads and deletions in the object store; `None` if the broker has no store.
    pub fn tier_service(&self) -> Option<&TierService> {
        self.tiering.as_deref()
    }

    /// Ids for idempotent producers.
    pub fn producer_ids(&self) -> &Arc<ProducerIds> {
        &self.producer_ids
    }

    /// The service for the followers on other brokers.
    pub fn replica_service(&self) -> &ReplicaService {
        &self.service
    }

    /// The gRPC route of [`replica_service`](Self::replica_service).
    pub fn replica_routes(&self) -> tonic::service::Routes {
        tonic::service::Routes::new(self.service.server())
    }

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

    /// Requests a controlled shutdown, and waits until other brokers lead. Clients are served meanwhile.
    ///
    /// # Errors
    /// See [`BrokerLifecycle::shut_down`].
    pub async fn release_leaderships(&self, deadline: Deadline) -> Result<(), NotReleased> {
        self.lifecycle.shut_down(deadline).await
    }

    /// Replicates for a few seconds at most, until no replica that can be elected lacks a record with `acks=1`. Other
    /// brokers must be able to connect meanwhile.
    pub async fn drain_replicas(&self, deadline: Deadline) {
        Handovers { replicas: Arc::clone(&self.replicas), peers: self.peers.clone() }
            .before_stop(deadline)
            .await;
    }

    /// Hands over the leaderships, stops replication, closes the logs, writes the clean-shutdown marker, and
    /// ends the session. The socket server and the coordinators must be stopped before. `deadline` limits the
    /// handover; the logs are closed in any case.
    ///
    /// # Errors
    /// The first [`ShutdownError`]; everything is stopped nevertheless.
    pub async fn shut_down(&self, deadline: Deadline) -> Result<(), ShutdownError> {
        let released = self.release_leaderships(deadline).await;
        if let Err(error) = &released {
            tracing::warn!(
                %error,
                "leaderships were not handed over before shutdown; other brokers are elected after the \
                 session timeout"
            );
        }
        self.service.stop().await;
        self.fetchers.stop().await;
        self.repairs.stop().await;
        if let Some(tiering) = &self.tiering {
            tiering.stop().await;
        }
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
