//! Starts, runs and stops a node.

mod start_log;

use std::cell::Cell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::broker::{Broker, BrokerFailure};
use klamm_broker::controller::client::ControllerError;
use klamm_broker::controller::lifecycle::BrokerPhase;
use klamm_broker::storage::DISK_READERS_MAX;
use klamm_broker::supervision::panicked_part;
use klamm_config::keys;
use klamm_log::fs::{LogFs, RealFs};
use klamm_rpc::{Deadline, KnownQuorum, RpcError};
use klamm_security::audit::AuditLog;
use klamm_tier::TierConfig;
use klamm_types::BrokerEpoch;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::error::{ForeignDirectories, NodeError};
use crate::monitoring::admin_http::{AdminListener, NodeView};
use crate::monitoring::log_writer;
use crate::monitoring::metrics::{BrokerView, ControllerView, Observed};
use crate::monitoring::telemetry::Telemetry;
use crate::panics::{self, CONTROL_THREAD, DATA_THREAD, LIVENESS_THREAD};
use crate::registry::RunningRegistry;
use crate::roles::broker::{BrokerRole, BrokerStart, Runtimes};
use crate::roles::controller::{ControllerRole, ControllerStart};
use crate::roles::peer_names::PeerNames;
use crate::roles::sockets::{BACKLOG, ListenAt, is_missing};
use crate::roles::stop_gate;
use crate::security::audit;
use crate::security::node_links::NodeLinks;
use crate::settings::checked::CheckedSettings;
use crate::settings::derived::DerivedSettings;
use crate::settings::node_config::{AdminAddress, NodeConfig};
use crate::settings::sources::Sources;
use crate::settings::tier::log_probe;
use crate::signals::stop_reason;
use crate::storage::{StoredIdentity, birthmark, format_directories, keep_quorum, keep_to_owner, take_back};
use crate::tasks;
use crate::watchdog::{self, Watched};
use klamm_broker::controller::client::{ControllerClient, ControllerClientConfig};
use klamm_rpc::NodeIdentity;
use start_log::{log_settings, warn_of_open_listeners, warn_of_temporary_dirs};

/// Threads for the controller's decisions, the metadata and the admin listener. They must never wait for those
/// that serve clients.
const CONTROL_THREADS: usize = 2;
/// Threads that may wait for disks at a time. Those beyond the share of clients are left to the node's own
/// work.
const BLOCKING_THREADS_MAX: usize = klamm_kafka_api::CLIENT_BLOCKING_THREADS_MAX + 32;
/// How long the runtimes may take to end after everything else has.
const RUNTIME_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node may take to stop after an essential part has failed. It serves no clients then, and other
/// nodes take over as soon as its connections are closed.
const FAILED_STOP: Duration = Duration::from_secs(1);
/// The part of the shutdown time that remains after leaderships are handed over.
const AFTER_HANDOVER: Duration = Duration::from_secs(5);
/// Open files that logs may have at most; more gain nothing.
const OPEN_FILES_MAX: usize = 8_192;
/// What Kafka logs when it is ready. Testcontainers and many scripts wait for one of these texts.
const READY_IN_KAFKA: &str = "Transitioning from RECOVERY to RUNNING; Kafka Server started";

/// How a node is run, besides its settings.
#[derive(Default, derive_more::Debug)]
#[debug("ServerOptions")]
pub struct ServerOptions {
    /// The node stops in order when its standard input ends.
    pub follow_stdin: bool,
    /// Its data is meant to be lost, so a temporary directory is no reason for a warning.
    pub is_ephemeral: bool,
    /// Called once, when all listeners serve. It must not block.
    pub on_ready: Option<Box<dyn Fn() + Send + Sync>>,
}

/// Runs a node until it is asked to stop and has stopped in order.
///
/// # Errors
/// Why it did not start, or stopped by itself.
pub fn run(sources: &Sources, options: ServerOptions) -> Result<(), NodeError> {
    log_writer::start().map_err(|source| NodeError::System { what: "start threads", source })?;
    let outcome = run_node(sources, options);
    // The caller would block while it prints the error, and nothing would restart the node.
    if !log_writer::flush() && outcome.is_err() {
        std::process::exit(1);
    }
    outcome
}

fn run_node(sources: &Sources, options: ServerOptions) -> Result<(), NodeError> {
    let mut checked = CheckedSettings::read(sources)?;
    let links = Arc::new(checked.secure()?);
    checked.check_directories()?;
    let tier = if checked.config.roles.broker { checked.open_tier()? } else { None };
    let CheckedSettings { loaded, config, derived, levels } = checked;
    let telemetry = Arc::new(Telemetry::start(config.log_format, levels));
    panics::install_hook();
    warn_of_open_listeners(&config, &links);
    if !options.is_ephemeral {
        warn_of_temporary_dirs(&config, &loaded);
    }
    log_settings(&config, &loaded, &derived);
    let fs: Arc<dyn LogFs> = Arc::new(RealFs);
    let identity = format_directories(&*fs, &config)?;
    for dir in &identity.formatted {
        tracing::info!(dir = %dir.display(), cluster_id = identity.cluster_id, "formatted new log directory");
        keep_to_owner(dir);
    }
    let tier = tier.map(|tier| TierConfig { place: birthmark::place(&config), ..tier });
    let liveness = runtime(LIVENESS_THREAD, 1, 0)?;
    let control = runtime(CONTROL_THREAD, CONTROL_THREADS, 0)?;
    let data = runtime(DATA_THREAD, derived.socket_server.threads, DISK_READERS_MAX * config.log_dirs.len())?;
    let shutdown_timeout = config.shutdown_timeout;
    let runtimes = Runtimes {
        liveness: liveness.handle().clone(),
        control: control.handle().clone(),
        data: data.handle().clone(),
    };
    let formatted = identity.formatted.clone();
    let watched = watchdog::start(&runtimes, &derived.control, Arc::clone(&links.health))?;
    let node = Node {
        config,
        derived,
        quorum: KnownQuorum::new(identity.quorum_id),
        identity,
        fs: Arc::clone(&fs),
        telemetry,
        runtimes,
        observed: Observed::new(Arc::clone(&links)),
        links,
        tier,
        watched,
        options,
    };
    let outcome = control.block_on(node.live(shutdown_timeout));
    data.shutdown_timeout(RUNTIME_TIMEOUT);
    control.shutdown_timeout(RUNTIME_TIMEOUT);
    liveness.shutdown_timeout(RUNTIME_TIMEOUT);
    if let Err(NodeError::ForeignCluster { directories: ForeignDirectories::TakenBack, .. }) = &outcome {
        take_back(&*fs, &formatted);
    }
    match &outcome {
        Ok(()) => tracing::info!("stopped"),
        Err(error) => tracing::error!(%error, "stopped"),
    }
    outcome
}

/// Among very many busy threads, an equal share is too little for pings and heartbeats. Their worker changes its thread
/// in `block_in_place`, and only a worker is unparked.
fn raise_priority_once() {
    thread_local!(static IS_RAISED: Cell<bool> = const { Cell::new(false) });
    if !IS_RAISED.replace(true) {
        klamm_os::raise_thread_priority();
    }
}

fn runtime(name: &'static str, threads: usize, disk_readers: usize) -> Result<Runtime, NodeError> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads.max(1)).max_blocking_threads(BLOCKING_THREADS_MAX + disk_readers);
    // A blocking thread would inherit the raised priority of the worker that starts it.
    if name == LIVENESS_THREAD {
        builder.on_thread_start(klamm_os::reset_thread_priority).on_thread_unpark(raise_priority_once);
    }
    let built = builder.thread_name(name).enable_all().build();
    built.map_err(|source| NodeError::System { what: "start threads", source })
}

/// How many files the logs may keep open. Raises the limit of the process first.
fn open_files_max() -> usize {
    let allowed = klamm_os::raise_open_files_limit();
    // Without a limit, the maximum for logs applies.
    let allowed = allowed.and_then(|allowed| usize::try_from(allowed).ok()).unwrap_or(usize::MAX);
    if allowed < 2 * OPEN_FILES_MAX {
        tracing::info!(limit = allowed, "low limit on open files; raise it with ulimit -Hn 100000");
    }
    (allowed / 2).clamp(64, OPEN_FILES_MAX)
}

/// Binds the admin listener. If its address is the default, uses another port if this one is taken, and IPv6
/// if there is no IPv4.
async fn bind_admin(admin: &AdminAddress) -> Result<Vec<TcpListener>, NodeError> {
    let AdminAddress { host, port, is_default } = admin;
    let at = |host, port| ListenAt { host, port, name: "admin", setting: "klamm.admin.listener" };
    let (host, bound) = match at(host, *port).bind(BACKLOG).await {
        Err(NodeError::Bind { source, .. }) if *is_default && is_missing(&source) => {
            ("::1", at("::1", *port).bind(BACKLOG).await)
        }
        bound => (host.as_str(), bound),
    };
    match bound {
        Err(NodeError::Bind { source, .. }) if *is_default && source.kind() == ErrorKind::AddrInUse => {
            tracing::warn!(
                taken = port,
                "default admin port is in use, listening on another one; set klamm.admin.listener to choose a port"
            );
            at(host, 0).bind(BACKLOG).await
        }
        bound => bound,
    }
}

struct Node {
    config: NodeConfig,
    derived: DerivedSettings,
    identity: StoredIdentity,
    /// The quorum that it belongs to.
    quorum: KnownQuorum,
    fs: Arc<dyn LogFs>,
    telemetry: Arc<Telemetry>,
    runtimes: Runtimes,
    links: Arc<NodeLinks>,
    tier: Option<TierConfig>,
    observed: Observed,
    watched: watch::Sender<Watched>,
    options: ServerOptions,
}

/// The running admin listener.
struct Admin {
    shutdown: CancellationToken,
    running: Vec<JoinHandle<()>>,
}

/// The started parts of a node.
#[derive(Default)]
struct Started {
    controller: Option<ControllerRole>,
    broker: Option<BrokerRole>,
    registry: Option<RunningRegistry>,
}

impl Node {
    /// Starts the roles, waits for a reason to stop, and shuts them down. Runs on the control runtime.
    async fn live(self, shutdown_timeout: Duration) -> Result<(), NodeError> {
        self.links.keep_fresh();
        let admin = self.start_admin().await?;
        let mut started = Started::default();
        let outcome = tokio::select! {
            biased;
            reason = stop_reason(self.options.follow_stdin) => match reason {
                Ok(reason) => {
                    tracing::info!(reason = reason.name(), "stopping");
                    Ok(())
                }
                Err(source) => Err(NodeError::System { what: "catch signals", source }),
            },
            part = panicked_part() => Err(NodeError::Panicked { part }),
            failure = Box::pin(self.work(&mut started)) => {
                tracing::error!(error = %failure, "stopping");
                Err(failure)
            }
        };
        self.observed.set_stopping();
        self.watched.send_replace(Watched::default());
        let is_dead = outcome.as_ref().is_err_and(NodeError::is_of_a_dead_part);
        let time = if is_dead { FAILED_STOP.min(shutdown_timeout) } else { shutdown_timeout };
        let deadline = Deadline::after(time);
        let stopping = Box::pin(self.stop(started, outcome.is_ok(), deadline));
        if tokio::time::timeout_at(deadline.instant(), stopping).await.is_err() {
            let millis = time.as_millis();
            tracing::warn!(millis, "shutdown timed out; logs are recovered at the next start");
        }
        if let Some(Admin { shutdown, running }) = admin {
            shutdown.cancel();
            for listener in running {
                if let Err(error) = listener.await {
                    tracing::warn!(%error, "admin listener failed");
                }
            }
        }
        outcome
    }

    async fn start_admin(&self) -> Result<Option<Admin>, NodeError> {
        let Some(admin) = &self.config.admin else { return Ok(None) };
        let shutdown = CancellationToken::new();
        let mut running = Vec::new();
        for socket in bind_admin(admin).await? {
            let listener = AdminListener::of_socket(socket);
            let listener = listener.map_err(|source| NodeError::System { what: "name a socket", source })?;
            tracing::info!(address = %listener.address(), "serving metrics and health checks");
            let view: Arc<dyn NodeView> = Arc::new(self.observed.clone());
            running.push(tasks::spawn_essential(
                "the admin listener",
                Box::pin(listener.run(view, shutdown.clone())),
            ));
        }
        Ok(Some(Admin { shutdown, running }))
    }

    /// Starts the roles and waits for a signal or a failure.
    async fn work(&self, started: &mut Started) -> NodeError {
        match self.start(started).await {
            Ok(()) => {}
            Err(error) => return error,
        }
        let Started { controller, broker, registry } = started;
        let controller_failed = async {
            match &*controller {
                Some(controller) => failure_of(controller.status()).await,
                None => std::future::pending().await,
            }
        };
        let broker_failed = async {
            let Some(broker) = broker else {
                if let Some(controller) = &*controller {
                    // An error means that it has stopped, which is noticed elsewhere.
                    let _ = controller.status().wait_for(|status| status.is_ready).await;
                }
                self.report_ready(&[]);
                return std::future::pending().await;
            };
            let failing = broker.broker().clone();
            let serving = async {
                match self.serve(broker).await {
                    Ok(running) => {
                        *registry = running;
                        self.report_ready(&broker.addresses());
                        broker.report_loads(&self.fs, &self.config).await;
                        std::future::pending().await
                    }
                    Err(error) => error,
                }
            };
            tokio::select! {
                error = serving => error,
                failure = failing.failed() => self.broker_failure(&failing, failure),
            }
        };
        tokio::select! {
            failure = controller_failed => failure,
            failure = broker_failed => failure,
        }
    }

    /// Opens the listeners of a broker, and then that of its schema registry.
    async fn serve(&self, broker: &mut BrokerRole) -> Result<Option<RunningRegistry>, NodeError> {
        Box::pin(broker.serve()).await?;
        let registry = Box::pin(RunningRegistry::of_broker(&self.config, broker)).await?;
        if let Some(registry) = &registry {
            self.observed.set_registry(registry.monitor());
        }
        broker.schemas.start(broker.addresses(), registry.as_ref());
        Ok(registry)
    }

    /// Converts a failure of the broker to an error of this node.
    fn broker_failure(&self, broker: &Broker, failure: BrokerFailure) -> NodeError {
        let message = match failure {
            BrokerFailure::Rejected(ControllerError::Impossible(RpcError::ForeignCluster { message })) => {
                message
            }
            failure => return NodeError::BrokerFailed(failure),
        };
        let StoredIdentity { cluster_id, formatted, .. } = &self.identity;
        let was_taken = broker.lifecycle().state().epoch != BrokerEpoch::NONE;
        let directories = match formatted.as_slice() {
            [] => ForeignDirectories::Older(self.config.log_dirs.clone()),
            dirs if was_taken || self.config.roles.controller => ForeignDirectories::MadeNow(dirs.to_vec()),
            _ => ForeignDirectories::TakenBack,
        };
        NodeError::ForeignCluster { message, ours: cluster_id.clone(), directories }
    }

    async fn start(&self, started: &mut Started) -> Result<(), NodeError> {
        let cluster_id = &self.identity.cluster_id;
        self.keep_quorum();
        let names = PeerNames::start(self.config.quorum.addresses.clone(), self.watched.subscribe());
        let audit = audit::open(&self.config)?;
        if self.config.roles.controller {
            let start = ControllerStart {
                liveness: self.runtimes.liveness.clone(),
                config: &self.config,
                derived: &self.derived,
                cluster_id,
                known_quorum: self.quorum.clone(),
                fs: self.fs.clone(),
                links: self.links.clone(),
                audit: audit.clone(),
            };
            let controller = Box::pin(ControllerRole::start(start)).await?;
            tracing::info!(addresses = ?controller.addresses(), "controller joined the metadata quorum");
            let status = controller.status();
            let view = ControllerView { status: status.clone(), metrics: controller.metrics() };
            self.observed.set_controller(view);
            self.watched.send_modify(|roles| roles.controller = Some(controller.supervision()));
            started.controller = Some(controller);
            if self.config.roles.broker {
                self.until_quorum_known(status).await?;
            }
        }
        if self.config.roles.broker {
            let broker = self.start_broker(audit).await?;
            self.observed.set_broker(BrokerView {
                broker: broker.broker().clone(),
                coordinators: broker.coordinators().clone(),
                socket_server: broker.socket_server().clone(),
                client_metrics: broker.client_metrics.clone(),
                validation: broker.validation.clone(),
                overload: broker.overload.clone(),
                renewal: broker.renewal.clone(),
            });
            let health = Arc::clone(&self.links.health);
            broker.broker().add_alarm_source(move || health.alarm());
            broker.broker().add_alarm_source(move || names.alarm());
            self.watched.send_modify(|roles| roles.broker = Some(broker.broker().clone()));
            started.broker = Some(broker);
        }
        Ok(())
    }

    /// Waits until this node's controller knows its quorum. With an empty disk it may find two quorums. A
    /// broker that had already followed the wrong one would have bound the node to it.
    async fn until_quorum_known(
        &self,
        mut status: watch::Receiver<klamm_controller::ControllerStatus>,
    ) -> Result<(), NodeError> {
        let quorum_known = async {
            let known = status.wait_for(|status| status.knows_quorum || status.failure.is_some()).await;
            known.map_or_else(|_| Some("its tasks have ended".to_owned()), |status| status.failure.clone())
        };
        tokio::select! {
            _ = self.quorum.bound() => Ok(()),
            failure = quorum_known => failure.map_or(Ok(()), |reason| Err(NodeError::ControllerStopped { reason })),
        }
    }

    /// Writes the quorum id to the directories as soon as it is known, and when a new quorum replaces it.
    fn keep_quorum(&self) {
        let (quorum, config, fs) = (self.quorum.clone(), self.config.clone(), self.fs.clone());
        tasks::spawn(Box::pin(async move {
            let mut kept = None;
            loop {
                let quorum_id = quorum.changed_from(kept).await;
                let config = config.clone();
                let fs = fs.clone();
                // An error means that the runtime has ended.
                let _ = tokio::task::spawn_blocking(move || keep_quorum(&*fs, &config, quorum_id)).await;
                kept = Some(quorum_id);
            }
        }));
    }

    /// The parts of a broker spawn their tasks where they are made: on the data runtime.
    async fn start_broker(&self, audit: Option<AuditLog>) -> Result<BrokerRole, NodeError> {
        let (config, derived) = (self.config.clone(), self.derived.clone());
        let (cluster_id, fs) = (self.identity.cluster_id.clone(), self.fs.clone());
        let (known_quorum, links) = (self.quorum.clone(), self.links.clone());
        let (runtimes, telemetry) = (self.runtimes.clone(), self.telemetry.clone());
        let tier = self.tier.clone();
        if let Some(tier) = &tier {
            tasks::spawn(Box::pin(log_probe(tier.store.clone())));
        }
        let starting = self.runtimes.data.spawn(async move {
            let start = BrokerStart {
                config: &config,
                derived: &derived,
                cluster_id: &cluster_id,
                known_quorum,
                fs,
                runtimes,
                telemetry,
                links,
                audit,
                tier,
                open_files_max: open_files_max(),
            };
            BrokerRole::start(start).await
        });
        starting.await.unwrap_or(Err(NodeError::TaskEnded { what: "the start of the broker" }))
    }

    fn report_ready(&self, addresses: &[(String, SocketAddr)]) {
        self.observed.set_serving();
        for (listener, address) in addresses {
            tracing::info!(listener, %address, "accepting client connections");
        }
        let (node_id, cluster_id) = (self.config.node_id, &self.identity.cluster_id);
        let as_in_kafka = format!("{READY_IN_KAFKA}; [KafkaServer id={node_id}] started");
        tracing::info!(%node_id, cluster_id, as_in_kafka, "ready");
        if let Some(on_ready) = &self.options.on_ready {
            on_ready();
        }
    }

    /// Waits until the controller allows this node to stop. A node that does not serve returns at once.
    async fn wait_until_may_stop(
        &self,
        broker: Option<&BrokerRole>,
        controller: Option<&ControllerRole>,
        deadline: Deadline,
    ) {
        match broker.map(BrokerRole::broker) {
            Some(broker) if broker.is_in_session() => {
                stop_gate::until_allowed(broker.controller(), broker.lifecycle().state().epoch, deadline)
                    .await;
            }
            Some(_) => {}
            None => {
                let Some(leader) =
                    controller.and_then(|controller| controller.status().borrow().leader.clone())
                else {
                    return;
                };
                let identity = NodeIdentity::new(&self.identity.cluster_id, self.config.node_id)
                    .of_quorum(self.quorum.clone());
                let addresses = [leader.address]
                    .into_iter()
                    .chain(self.config.quorum.addresses.iter().cloned())
                    .collect();
                let channels = self.links.channels(&self.config.listeners.to_controllers);
                let client =
                    ControllerClient::new(ControllerClientConfig::new(identity, addresses), channels);
                stop_gate::until_allowed(&client, BrokerEpoch::NONE, deadline).await;
            }
        }
    }

    /// Stop the broker first: its controlled shutdown may need this node's controller.
    async fn stop(&self, started: Started, in_order: bool, deadline: Deadline) {
        let Started { controller, broker, registry } = started;
        let controlled = in_order && self.config.settings.get(keys::CONTROLLED_SHUTDOWN_ENABLE);
        if controlled {
            self.wait_until_may_stop(
                broker.as_ref(),
                controller.as_ref(),
                Deadline::after(deadline.remaining() / 2),
            )
            .await;
        }
        drop(registry);
        let lifecycle = broker.as_ref().map(|broker| broker.broker().lifecycle().clone());
        if let Some(broker) = broker {
            let time =
                if controlled { deadline.remaining().saturating_sub(AFTER_HANDOVER) } else { Duration::ZERO };
            let handover = Deadline::after(time);
            // Shut down on the data runtime, because the tasks that the broker spawns must outlive this call.
            let stopping = tasks::spawn_on(&self.runtimes.data, Box::pin(broker.shut_down(handover)));
            if let Err(error) = stopping.await {
                tracing::error!(
                    %error,
                    "broker did not shut down cleanly; logs may be recovered at the next start"
                );
            }
        }
        if let Some(controller) = controller {
            let broker = lifecycle.map(|lifecycle| lifecycle.state());
            // If this node's broker was not released, there is no quorum to stay in.
            if controlled && broker.is_none_or(|broker| broker.phase == BrokerPhase::Released) {
                let patience = Deadline::after(deadline.remaining() / 2);
                controller.outlast_stopping_brokers(broker.map(|broker| broker.epoch), patience).await;
            }
            controller.shut_down(deadline).await;
        }
        self.observed.forget_parts();
    }
}

async fn failure_of(mut status: watch::Receiver<klamm_controller::ControllerStatus>) -> NodeError {
    let stopped = "its tasks have ended";
    let reason = match status.wait_for(|status| status.failure.is_some()).await {
        Ok(status) => status.failure.clone().unwrap_or_default(),
        Err(_) => stopped.to_owned(),
    };
    NodeError::ControllerStopped { reason }
}
