//! The listeners that clients and other brokers connect to.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use klamm_broker::supervision::essential;
use klamm_kafka_api::{
    BoxFuture, Drained, Listener, ListenerSecurity, ProtocolRouter, RunningListener, SocketServer,
};
use klamm_rpc::{FirstBytesError, LinkRouter, Protocol, first_bytes};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;

use crate::error::NodeError;
use crate::roles::controller::{FIRST_BYTES_TIMEOUT, STOP_PATIENCE};
use crate::roles::sockets::ListenAt;
use crate::security::node_links::NodeLinks;
use crate::settings::endpoint::Endpoint;
use crate::settings::node_config::NodeConfig;
use crate::tasks;

/// The ports of a broker that opens its logs. They refuse connections, so that clients turn to other brokers at once
/// (KAFKA-14658).
#[derive(Debug)]
pub(crate) struct ReservedSockets<'a> {
    listeners: Vec<(ListenAt<'a>, Vec<TcpSocket>)>,
    inter_broker: &'a str,
}

/// Bound sockets. Clients can connect, and wait until the sockets are served.
#[derive(Debug)]
pub(crate) struct BoundSockets {
    /// With the name of the listener, which may have several.
    sockets: Vec<(String, TcpListener)>,
    inter_broker: String,
    /// The runtime that accepts the connections of the inter-broker listener, and serves the urgent ones.
    liveness: Handle,
    links: Arc<NodeLinks>,
}

/// Listeners that accept connections.
#[derive(Debug)]
pub(crate) struct ServedListeners {
    running: Vec<(String, RunningListener)>,
    /// Stops the service for other brokers when it is dropped.
    shutdown: DropGuard,
    serving: JoinHandle<()>,
}

impl<'a> ReservedSockets<'a> {
    /// Binds all client listeners of a node.
    ///
    /// # Errors
    /// If an address cannot be bound.
    pub(crate) async fn reserve(config: &'a NodeConfig) -> Result<Self, NodeError> {
        let mut listeners = Vec::new();
        for Endpoint { name, host, port } in &config.listeners.clients {
            let at = ListenAt { host, port: *port, name, setting: "listeners" };
            listeners.push((at, at.reserve().await?));
        }
        Ok(Self { listeners, inter_broker: &config.listeners.inter_broker })
    }

    /// The port of a listener; 0 if there is no such listener.
    pub(crate) fn port(&self, name: &str) -> u16 {
        let mut sockets =
            self.listeners.iter().filter(|(at, _)| at.name == name).flat_map(|(_, sockets)| sockets);
        sockets.find_map(|socket| socket.local_addr().ok()).map_or(0, |address| address.port())
    }

    /// Must be called before the broker registers, since the controller takes a refused connection for its death.
    pub(crate) fn listen(
        self,
        backlog: u32,
        links: Arc<NodeLinks>,
        liveness: Handle,
    ) -> Result<BoundSockets, NodeError> {
        let mut sockets = Vec::new();
        for (at, reserved) in self.listeners {
            let listening = at.listen(reserved, backlog)?;
            sockets.extend(listening.into_iter().map(|socket| (at.name.to_owned(), socket)));
        }
        Ok(BoundSockets { sockets, inter_broker: self.inter_broker.to_owned(), liveness, links })
    }
}

impl BoundSockets {
    /// Serves clients on all listeners, and other brokers on the inter-broker listener.
    ///
    /// # Errors
    /// If a socket is no longer usable.
    pub(crate) fn serve(
        self,
        socket_server: &Arc<SocketServer>,
        security: &BTreeMap<String, ListenerSecurity>,
        routes: Routes,
        runtime: &Handle,
    ) -> Result<ServedListeners, NodeError> {
        let shutdown = CancellationToken::new();
        let (router, ended) = LinkRouter::start(&routes, &self.liveness, runtime, &shutdown);
        let server = async move {
            if let Err(error) = ended.await {
                tracing::error!(%error, "cannot serve requests from other brokers");
            }
        };
        let serving = tasks::spawn_on(runtime, Box::pin(essential("the server for other brokers", server)));
        let has_other_listeners = self.sockets.iter().any(|(name, _)| *name != self.inter_broker);
        let mut running = Vec::new();
        for (name, socket) in self.sockets {
            let unusable = |source| NodeError::Listener { name: name.clone(), source };
            let listener = Listener::of_socket(socket_server.clone(), socket);
            let listener = listener.map_err(unusable)?;
            let security = security.get(&name).cloned().unwrap_or_default();
            let mut listener = listener.named(&name).secured(security);
            if name == self.inter_broker {
                let sorter = BrokerSorter {
                    router: router.clone(),
                    links: self.links.clone(),
                    listener: name.as_str().into(),
                    has_other_listeners,
                };
                listener =
                    listener.shared(Arc::new(sorter)).accepting_on(&self.liveness).map_err(unusable)?;
            }
            running.push((name, listener.start(runtime)));
        }
        Ok(ServedListeners { running, shutdown: shutdown.drop_guard(), serving })
    }
}

impl ServedListeners {
    /// Names and addresses.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.running.iter().map(|(name, listener)| (name.clone(), listener.address())).collect()
    }

    /// Stops accepting, waits for requests in progress, then closes the clients' connections. Other brokers
    /// are served until the rest is stopped.
    pub(crate) async fn drain(self) -> ServedCalls {
        let draining = self.running.into_iter().map(|(name, listener)| async move {
            if let Drained::CutOff { connections } = listener.shutdown().await {
                tracing::warn!(listener = name, connections, "closed connections that did not drain in time");
            }
        });
        futures_util::future::join_all(draining).await;
        tracing::info!("client listeners closed");
        ServedCalls { shutdown: self.shutdown, serving: self.serving }
    }
}

/// The calls of other brokers that are still served.
#[derive(Debug)]
pub(crate) struct ServedCalls {
    /// Stops the service for other brokers when it is dropped.
    shutdown: DropGuard,
    serving: JoinHandle<()>,
}

impl ServedCalls {
    /// Waits briefly for calls in progress, then closes their connections.
    pub(crate) async fn stop(self) {
        let Self { shutdown, mut serving } = self;
        drop(shutdown);
        match tokio::time::timeout(STOP_PATIENCE, &mut serving).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "inter-broker server failed"),
            Err(_) => {
                tracing::warn!("requests from other brokers did not finish in time");
                serving.abort();
            }
        }
    }
}

/// Hands connections of other brokers to their server.
#[derive(Clone)]
struct BrokerSorter {
    router: LinkRouter,
    links: Arc<NodeLinks>,
    listener: Arc<str>,
    has_other_listeners: bool,
}

impl ProtocolRouter for BrokerSorter {
    /// As in Kafka. It lets an operator in while applications use all connections.
    fn is_unlimited(&self) -> bool {
        self.has_other_listeners
    }

    fn sort(&self, socket: TcpStream) -> BoxFuture<Option<TcpStream>> {
        let Self { router, links, listener, .. } = self.clone();
        Box::pin(async move {
            match first_bytes(&socket, FIRST_BYTES_TIMEOUT).await {
                // Nodes speak at once, so a silent connection is a client's.
                Ok(Protocol::Kafka) | Err(FirstBytesError::Silent { .. }) => Some(socket),
                Ok(protocol) => {
                    router.route(links.accept(socket, protocol, &listener).await?).await;
                    None
                }
                Err(error) => {
                    tracing::debug!(%error, "closed a connection that sent no data");
                    None
                }
            }
        })
    }
}
