//! Starts and stops the controller of a node, with its log and its listener.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::keys;
use klamm_controller::{
    BootstrapServers, Controller, ControllerMetrics, ControllerOptions, ControllerStatus, Voter,
};
use klamm_kafka_api::PendingConnections;
use klamm_log::fs::LogFs;
use klamm_log::fs::descriptors::is_reserved;
use klamm_log::{FileCache, LogDir};
use klamm_rpc::{
    Deadline, KnownQuorum, LinkRouter, LogLimiter, NodeAddress, Protocol, first_bytes, likely_protocol,
};
use klamm_security::audit::AuditLog;
use klamm_types::{BrokerEpoch, BrokerId};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::NodeError;
use crate::roles::sockets::{BACKLOG, ListenAt};
use crate::security::audit::ElectionAudit;
use crate::security::node_links::NodeLinks;
use crate::settings::derived::DerivedSettings;
use crate::settings::endpoint::Endpoint;
use crate::settings::node_config::{NodeConfig, own_voter};
use crate::settings::schema::TableSchema;
use crate::storage::controller_dir;
use crate::tasks;

/// How long to wait for the first bytes of a connection, which identify its protocol.
pub(crate) const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
/// The most connections that have not sent these bytes or are in their TLS handshake.
const UNSORTED_MAX: usize = 1_024;
/// How long connections of other nodes may take to end when the node stops, in addition to the gRPC server's
/// grace period.
pub(crate) const STOP_PATIENCE: Duration = Duration::from_secs(3);
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The minimum time between two log lines about connections with another protocol.
const STRANGERS_INTERVAL: Duration = Duration::from_secs(10);
/// Open files of the metadata log.
const OPEN_FILES_MAX: usize = 64;
/// The metadata log, which is separate from the broker's partitions.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) struct ControllerStart<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) derived: &'a DerivedSettings,
    pub(crate) cluster_id: &'a str,
    /// The quorum that this node belongs to.
    pub(crate) known_quorum: KnownQuorum,
    pub(crate) fs: Arc<dyn LogFs>,
    pub(crate) links: Arc<NodeLinks>,
    pub(crate) audit: Option<AuditLog>,
    /// The runtime for Raft and heartbeats.
    pub(crate) liveness: Handle,
}

/// A controller that runs and is served.
#[derive(Debug)]
pub(crate) struct ControllerRole {
    controller: Controller,
    addresses: Vec<SocketAddr>,
    /// Closes the listeners when it is dropped.
    shutdown: DropGuard,
    serving: Vec<JoinHandle<()>>,
}

impl ControllerRole {
    /// Binds the controller's listeners and starts it. Must be called on its runtime.
    pub(crate) async fn start(start: ControllerStart<'_>) -> Result<Self, NodeError> {
        let ControllerStart { config, derived, cluster_id, known_quorum, fs, links, audit, liveness } = start;
        let mut sockets = Vec::new();
        for endpoint in &config.listeners.controller {
            let Endpoint { name, host, port } = endpoint;
            let listen = ListenAt { host, port: *port, name, setting: "listeners" };
            sockets.extend(
                listen.bind(BACKLOG).await?.into_iter().map(|socket| (socket, Arc::from(name.as_str()))),
            );
        }
        let dir = controller_dir(config);
        let may_be_new = !holds_partitions(fs.as_ref(), config);
        let log_dir = open_dir(fs, &dir)?;
        let schema = Arc::new(TableSchema::new(config.settings.clone()));
        let settings = &config.settings;
        let mut options = ControllerOptions::new(cluster_id, config.node_id, voters(config), log_dir, schema);
        options.bootstrap_servers = bootstrap_servers(config);
        if settings.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE) {
            let own = own_voter(config);
            options.auto_join = Some(NodeAddress::new(own.host, own.port));
        }
        options.may_be_new = may_be_new;
        options.control = derived.control.clone();
        options.timing = derived.timing;
        options.channels = links.channels(&config.listeners.to_controllers);
        options.liveness = Some(liveness.clone());
        options.quorum = known_quorum;
        options.inter_broker_listener = Some(config.listeners.inter_broker.clone());
        options.leader_rebalance_enabled = settings.get(keys::AUTO_LEADER_REBALANCE_ENABLE);
        if let Some(audit) = audit {
            options.election_observer = Some(Arc::new(ElectionAudit(audit)));
        }
        let controller = Controller::start(options).await?;
        let shutdown = CancellationToken::new();
        let (router, ended) =
            LinkRouter::start(&controller.routes(), &liveness, &Handle::current(), &shutdown);
        let server = async move {
            if let Err(error) = ended.await {
                tracing::error!(%error, "cannot serve the controller listener");
            }
        };
        let mut serving = vec![tasks::spawn_essential("the controller's server", Box::pin(server))];
        let mut addresses = Vec::new();
        let _entered = liveness.enter();
        for (socket, listener) in sockets {
            addresses.extend(socket.local_addr());
            let moved = socket.into_std().and_then(TcpListener::from_std);
            let socket = moved.map_err(|source| NodeError::System { what: "register a socket", source })?;
            let accepting = accept(socket, listener, links.clone(), router.clone(), shutdown.clone());
            serving.push(tasks::spawn_essential("the controller listener", Box::pin(accepting)));
        }
        Ok(Self { controller, addresses, shutdown: shutdown.drop_guard(), serving })
    }

    /// The bound addresses.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The current status, and its changes.
    pub(crate) fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.controller.status()
    }

    pub(crate) fn supervision(&self) -> klamm_controller::ControllerSupervision {
        self.controller.supervision()
    }

    /// The metrics of the controller and of the cluster.
    pub(crate) fn metrics(&self) -> ControllerMetrics {
        self.controller.metrics()
    }

    /// Stays in the quorum while brokers shut down. `released` is the epoch of this node's broker.
    pub(crate) async fn outlast_stopping_brokers(&self, released: Option<BrokerEpoch>, deadline: Deadline) {
        self.controller.outlast_stopping_brokers(released, deadline).await;
    }

    /// Transfers the leadership, stops the controller, then closes its listener.
    pub(crate) async fn shut_down(self, deadline: Deadline) {
        self.controller.shutdown(deadline).await;
        drop(self.shutdown);
        let patience = Deadline::after(STOP_PATIENCE).min(deadline);
        for mut task in self.serving {
            if tokio::time::timeout_at(patience.instant(), &mut task).await.is_err() {
                tracing::warn!("connections to the controller did not close in time");
                task.abort();
            }
        }
    }
}

pub(crate) fn voters(config: &NodeConfig) -> Vec<Voter> {
    let voters = config.quorum.voters.iter();
    voters
        .map(|voter| Voter {
            id: BrokerId(voter.id),
            address: NodeAddress::new(voter.host.clone(), voter.port),
        })
        .collect()
}

fn bootstrap_servers(config: &NodeConfig) -> BootstrapServers {
    BootstrapServers { addresses: config.quorum.addresses.clone(), may_found: config.quorum.may_found }
}

/// Whether a directory of this node has a partition in it, which no new node has.
fn holds_partitions(fs: &dyn LogFs, config: &NodeConfig) -> bool {
    let is_partition = |name: &str| {
        let number = name.rsplit_once('-').map(|(topic, number)| (topic != METADATA_TOPIC).then_some(number));
        number.flatten().is_some_and(|number| number.parse::<u32>().is_ok())
    };
    for dir in &config.log_dirs {
        match fs.list(dir) {
            Ok(entries) if entries.iter().any(|entry| is_partition(&entry.name)) => return true,
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            // The broker reports an unreadable directory when it opens it.
            Err(error) => tracing::debug!(dir = %dir.display(), %error, "cannot list directory"),
        }
    }
    false
}

fn open_dir(fs: Arc<dyn LogFs>, path: &Path) -> Result<Arc<LogDir>, NodeError> {
    let made = fs.create_dir_all(path);
    made.map_err(|source| NodeError::System { what: "make the directory of the metadata log", source })?;
    Ok(LogDir::new(fs, path, FileCache::new(OPEN_FILES_MAX)))
}

/// Accepts connections of other nodes until `shutdown`. Closes and logs connections with another protocol,
/// since the metadata quorum has no Kafka clients.
async fn accept(
    socket: TcpListener,
    listener: Arc<str>,
    links: Arc<NodeLinks>,
    router: LinkRouter,
    shutdown: CancellationToken,
) {
    let unsorted = PendingConnections::new(UNSORTED_MAX);
    let strangers = Arc::new(LogLimiter::new(STRANGERS_INTERVAL));
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            accepted = accept_one(&socket) => accepted,
        };
        let Some((stream, peer)) = accepted else { continue };
        let router = router.clone();
        let links = links.clone();
        let strangers = Arc::clone(&strangers);
        let (pending, listener) = (unsorted.enter(), listener.clone());
        let hand_over = async move {
            match first_bytes(&stream, FIRST_BYTES_TIMEOUT).await {
                Ok(Protocol::Kafka) => log_wrong_protocol(&stream, peer, &strangers),
                Ok(protocol) => {
                    if let Some(link) = links.accept(stream, protocol, &listener).await {
                        router.route(link).await;
                    }
                }
                Err(error) => {
                    tracing::debug!(%peer, %error, "closed a connection to the controller listener");
                }
            }
        };
        tasks::spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = hand_over => {}
                () = pending.displaced() => {}
            }
        }));
    }
}

fn log_wrong_protocol(stream: &TcpStream, peer: SocketAddr, budget: &LogLimiter) {
    if let Some(held_back) = budget.take() {
        tracing::warn!(
            %peer,
            speaks = likely_protocol(stream),
            held_back,
            "closed a connection to the controllers' listener: it accepts only gRPC calls from other nodes; clients must \
             connect to a broker's listener"
        );
    }
}

async fn accept_one(socket: &TcpListener) -> Option<(TcpStream, SocketAddr)> {
    match socket.accept().await {
        Ok((stream, peer)) if is_reserved(&stream) => {
            tracing::debug!(%peer, "closed a connection to the controller listener: too few file descriptors are left");
            None
        }
        Ok((stream, peer)) => {
            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            Some((stream, peer))
        }
        Err(error) => {
            tracing::warn!(%error, "controller listener cannot accept connections");
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}
