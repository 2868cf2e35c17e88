//! Accepts client connections on a socket, and drains them at shutdown.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::supervision::essential;
use klamm_log::fs::descriptors::is_reserved;
use klamm_types::Backoff;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::connection::transport::Transport;
use crate::dispatch::context::{ClientSoftware, ConnectionEnd, Peer};
use crate::dispatch::table::BoxFuture;
use crate::errors::ListenerError;
use crate::login::session::ListenerSecurity;
use crate::server::connection_slots::TakenSlot;
use crate::server::new_client::serve_client;
use crate::server::open_connections::ConnectionSlot;
use crate::server::pending_connections::PendingConnection;
use crate::server::socket_buffers::InheritedBuffer;
use crate::server::socket_server::SocketServer;

/// The first and the longest wait after a failed `accept`.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long connections may take to close after `drain.timeout.ms`.
const CLOSE_SLACK: Duration = Duration::from_secs(1);

/// The name of the default listener in Kafka.
const LISTENER_NAME_DEFAULT: &str = "PLAINTEXT";

/// Separates Kafka connections from those of another protocol on the same socket.
pub trait ProtocolRouter: Send + Sync + 'static {
    /// Peeks at the first bytes for a limited time, and returns the connection if its protocol is Kafka. `None` if
    /// the connection was passed to the other protocol, or was closed because it sent nothing in time.
    fn sort(&self, socket: TcpStream) -> BoxFuture<Option<TcpStream>>;

    /// Whether Kafka connections are accepted beyond `max.connections`. They still count towards it.
    fn is_unlimited(&self) -> bool;
}

/// A bound socket. Clients can connect, but are not served before [`Self::start`].
#[derive(derive_more::Debug)]
#[debug("Listener({name:?} at {address:?})")]
pub struct Listener {
    server: Arc<SocketServer>,
    socket: TcpListener,
    address: SocketAddr,
    name: Arc<str>,
    sorter: Option<Arc<dyn ProtocolRouter>>,
    /// See [`Self::accepting_on`].
    accept_runtime: Option<Handle>,
    security: Arc<ListenerSecurity>,
}

/// A started listener. Dropping it without [`Self::shutdown`] also stops it and drains its connections.
#[derive(Debug)]
#[must_use]
pub struct RunningListener {
    address: SocketAddr,
    /// Stops the listener and drains its connections when it is dropped.
    shutdown: DropGuard,
    accepting: JoinHandle<usize>,
    drain_max: Duration,
}

/// The result of [`RunningListener::shutdown`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drained {
    /// All connections ended in time.
    Fully,
    /// Some connections did not end in time and were closed.
    CutOff {
        /// The number of connections that were closed.
        connections: usize,
    },
}

impl Listener {
    /// Binds `address`; port 0 selects a free port. Must be called within a tokio runtime with I/O and time enabled.
    pub fn bind(server: Arc<SocketServer>, address: SocketAddr) -> Result<Self, ListenerError> {
        let bound = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let socket = socket.listen(server.config.listen_backlog)?;
            socket.local_addr().map(|address| (socket, address))
        };
        let (socket, local) = bound().map_err(|source| ListenerError::Bind { address, source })?;
        Ok(Self {
            server,
            socket,
            address: local,
            name: LISTENER_NAME_DEFAULT.into(),
            sorter: None,
            accept_runtime: None,
            security: Arc::default(),
        })
    }

    /// For a socket that was bound before the server was created.
    pub fn of_socket(server: Arc<SocketServer>, socket: TcpListener) -> Result<Self, ListenerError> {
        let unbound = SocketAddr::from(([0, 0, 0, 0], 0));
        let address =
            socket.local_addr().map_err(|source| ListenerError::Bind { address: unbound, source })?;
        Ok(Self {
            server,
            socket,
            address,
            name: LISTENER_NAME_DEFAULT.into(),
            sorter: None,
            accept_runtime: None,
            security: Arc::default(),
        })
    }

    /// Sets the name from `listeners`; the default is `PLAINTEXT`. Clients of this listener get the endpoints that
    /// the brokers have for the same name.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// Requires TLS or a login. Without this, the listener speaks plain text, and every client is anonymous.
    #[must_use]
    pub fn secured(mut self, security: ListenerSecurity) -> Self {
        self.security = Arc::new(security);
        self
    }

    /// Shares the socket with another protocol. Its connections do not count towards `max.connections` and are
    /// accepted even at that limit, since the nodes of a cluster must always be able to reach each other.
    #[must_use]
    pub fn shared(mut self, sorter: Arc<dyn ProtocolRouter>) -> Self {
        self.sorter = Some(sorter);
        self
    }

    /// Accepts and sorts connections on `runtime`, so that those of the other protocol do not wait for the threads
    /// that serve clients. Only for a [shared](Self::shared) listener.
    pub fn accepting_on(self, runtime: &Handle) -> Result<Self, ListenerError> {
        let _entered = runtime.enter();
        let socket = self.socket.into_std().and_then(TcpListener::from_std);
        let socket = socket.map_err(|source| ListenerError::Bind { address: self.address, source })?;
        Ok(Self { socket, accept_runtime: Some(runtime.clone()), ..self })
    }

    /// The bound address, with the port that was selected.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn start(self, runtime: &Handle) -> RunningListener {
        let shutdown = CancellationToken::new();
        let drain_max = Duration::from_millis(self.server.config.drain_timeout_ms) + CLOSE_SLACK;
        let address = self.address;
        if let Some(size) = self.server.config.receive_buffer_bytes
            && let Err(error) = rustix::net::sockopt::set_socket_recv_buffer_size(&self.socket, size)
        {
            tracing::warn!(%address, %error, "cannot apply socket.receive.buffer.bytes");
        }
        let acceptor = Acceptor {
            server: self.server,
            socket: self.socket,
            name: self.name,
            sorter: self.sorter,
            security: self.security,
            runtime: runtime.clone(),
            shutdown: shutdown.clone(),
            closing: shutdown.child_token(),
            connections: JoinSet::new(),
            sorting: JoinSet::new(),
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            drain_max,
        };
        let runtime = self.accept_runtime.as_ref().unwrap_or(runtime);
        RunningListener {
            address,
            shutdown: shutdown.drop_guard(),
            accepting: runtime.spawn(essential("a client listener", acceptor.run())),
            drain_max,
        }
    }
}

impl RunningListener {
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the socket and waits up to `drain.timeout.ms` for requests in progress. Connections that are still open
    /// after that are closed.
    pub async fn shutdown(self) -> Drained {
        drop(self.shutdown);
        let grace = self.drain_max + CLOSE_SLACK;
        match timeout(grace, self.accepting).await {
            Ok(Ok(0)) => Drained::Fully,
            Ok(Ok(connections)) => Drained::CutOff { connections },
            // The accept loop has its own deadline, so it is late only if its runtime has stopped.
            Ok(Err(_)) | Err(_) => Drained::CutOff { connections: 0 },
        }
    }
}

/// The accept loop of a listener.
struct Acceptor {
    server: Arc<SocketServer>,
    socket: TcpListener,
    name: Arc<str>,
    sorter: Option<Arc<dyn ProtocolRouter>>,
    security: Arc<ListenerSecurity>,
    runtime: Handle,
    shutdown: CancellationToken,
    /// Closes the current connections: at the shutdown, or when the broker is isolated.
    closing: CancellationToken,
    connections: JoinSet<()>,
    /// Each task yields its connection if that is a client's.
    sorting: JoinSet<Option<Served>>,
    backoff: Backoff,
    drain_max: Duration,
}

impl Acceptor {
    /// Accepts connections until `shutdown`, then drains them. Returns how many did not end in time.
    async fn run(mut self) -> usize {
        let mut rejects_all = self.server.rejects_all.subscribe();
        let mut receive_buffer = InheritedBuffer::default();
        loop {
            receive_buffer.fit(
                self.connections.len() + self.sorting.len(),
                &self.socket,
                &self.server.config,
            );
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => break,
                Ok(()) = rejects_all.changed() => {
                    if *rejects_all.borrow_and_update() {
                        std::mem::replace(&mut self.closing, self.shutdown.child_token()).cancel();
                    }
                }
                Some(ended) = self.connections.join_next() => self.on_ended(ended),
                Some(sorted) = self.sorting.join_next() => self.on_sorted(sorted),
                accepted = accept_one(&self.server, &self.socket, self.sorter.is_some(), &mut self.backoff) => {
                    self.on_accepted(accepted);
                }
            }
        }
        self.drain().await
    }

    fn on_accepted(&mut self, accepted: Option<Accepted>) {
        let Some(Accepted { socket, address, slots }) = accepted else { return };
        let peer = Peer {
            connection: self.server.next_connection(),
            end: ConnectionEnd::default(),
            software: ClientSoftware::default(),
            connected_at: klamm_broker::Clock::start().wall(),
            address,
            listener: self.name.clone(),
            session: Arc::default(),
        };
        let security = self.security.clone();
        match (slots, &self.sorter) {
            (Slots::Client(slots), _) => self.start_serving(Served { socket, peer, slots, security }),
            (Slots::Unsorted(slot), Some(sorter)) => {
                let unsorted = Unsorted { socket, slot, peer, security };
                self.sorting.spawn(sort(self.server.clone(), sorter.clone(), unsorted, self.runtime.clone()));
            }
            // Only listeners with a sorter accept unsorted connections.
            (Slots::Unsorted(_), None) => {}
        }
    }

    fn on_sorted(&mut self, sorted: Result<Option<Served>, JoinError>) {
        match sorted {
            Ok(Some(served)) => self.start_serving(served),
            ended => self.on_ended(ended.map(drop)),
        }
    }

    fn start_serving(&mut self, served: Served) {
        self.connections.spawn_on(serve(self.server.clone(), served, self.closing.clone()), &self.runtime);
    }

    fn on_ended(&mut self, ended: Result<(), JoinError>) {
        note_panic(&self.server, ended);
    }

    async fn drain(self) -> usize {
        let Self { server, socket, sorting, mut connections, drain_max, .. } = self;
        drop((socket, sorting));
        let all_ended = async {
            while let Some(ended) = connections.join_next().await {
                note_panic(&server, ended);
            }
        };
        if timeout(drain_max, all_ended).await.is_ok() {
            return 0;
        }
        let left = connections.len();
        connections.shutdown().await;
        left
    }
}

/// A handler that panics closes its own connection only. The panic is counted and logged.
fn note_panic(server: &SocketServer, ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        server.metrics.panicked();
        tracing::error!(%error, "request handler panicked; closing the connection");
    }
}

/// A connection's slots under `max.connections` and `max.connections.per.ip`.
type ClientSlots = (TakenSlot, ConnectionSlot<IpAddr>);

struct Served {
    socket: TcpStream,
    peer: Peer,
    slots: ClientSlots,
    security: Arc<ListenerSecurity>,
}

struct Accepted {
    socket: TcpStream,
    address: SocketAddr,
    slots: Slots,
}

enum Slots {
    Client(ClientSlots),
    /// For a connection whose protocol is not known yet.
    Unsorted(PendingConnection),
}

/// Accepts one connection, or waits if `accept` fails for lack of resources. Cancellation-safe.
async fn accept_one(
    server: &Arc<SocketServer>,
    socket: &TcpListener,
    shared: bool,
    backoff: &mut Backoff,
) -> Option<Accepted> {
    let (slot, accepted) = if shared {
        (None, socket.accept().await)
    } else {
        let (slot, accepted) = server.connections.take_with(|context| socket.poll_accept(context)).await;
        (Some(slot), accepted)
    };
    let (socket, address) = match accepted {
        // A dual-stack socket reports IPv4 clients under IPv4-mapped IPv6 addresses.
        Ok((socket, peer)) => (socket, SocketAddr::new(peer.ip().to_canonical(), peer.port())),
        Err(error) if is_about_one_client(&error) => return None,
        Err(error) => {
            drop(slot);
            server.metrics.accept_backed_off();
            let wait = backoff.next_pause();
            tracing::warn!(%error, wait_ms = wait.as_millis(), "cannot accept connections");
            sleep(wait).await;
            return None;
        }
    };
    backoff.reset();
    if is_reserved(&socket) {
        server.metrics.refused_full();
        if server.is_first_rejection(address.ip(), "descriptors") {
            tracing::warn!(
                peer = %address,
                "closed connection: too few file descriptors are left; raise the limit (ulimit -n, LimitNOFILE=)"
            );
        }
        Transport::Plain(socket).reset();
        return None;
    }
    let slots = match slot {
        Some(slot) => Slots::Client((slot, address_slot(server, address)?)),
        None => Slots::Unsorted(server.unsorted.enter()),
    };
    // These fail only if the socket is already closed, which the first read will report.
    drop(socket.set_nodelay(true));
    let _ = rustix::net::sockopt::set_socket_keepalive(&socket, true);
    Some(Accepted { socket, address, slots })
}

fn address_slot(server: &SocketServer, address: SocketAddr) -> Option<ConnectionSlot<IpAddr>> {
    let slot = server.address_slot(address.ip());
    if slot.is_none() {
        server.metrics.refused_per_ip();
        if server.is_first_rejection(address.ip(), "connections of an address") {
            tracing::warn!(
                peer = %address,
                "closed connection: its address has reached max.connections.per.ip, or its override of that limit"
            );
        }
    }
    slot
}

/// A connection whose protocol is not known yet.
struct Unsorted {
    socket: TcpStream,
    slot: PendingConnection,
    peer: Peer,
    security: Arc<ListenerSecurity>,
}

/// Determines the protocol of a connection, and moves it to the runtime of the clients if that is Kafka.
async fn sort(
    server: Arc<SocketServer>,
    sorter: Arc<dyn ProtocolRouter>,
    Unsorted { socket, slot: unsorted, peer, security }: Unsorted,
    runtime: Handle,
) -> Option<Served> {
    let socket = tokio::select! {
        biased;
        sorted = sorter.sort(socket) => Some(sorted?),
        () = unsorted.displaced() => None,
    };
    let slot = socket.as_ref().and_then(|_| match sorter.is_unlimited() {
        true => Some(server.connections.force_take()),
        false => server.connections.try_take(),
    });
    // The refusal is counted before the socket is closed.
    if slot.is_none() {
        server.metrics.refused_full();
    }
    let (socket, slot) = socket.zip(slot)?;
    let slots = (slot, address_slot(&server, peer.address)?);
    let _entered = runtime.enter();
    let moved = socket.into_std().and_then(TcpStream::from_std);
    let socket = moved.inspect_err(|error| tracing::debug!(%error, "cannot register a connection")).ok()?;
    Some(Served { socket, peer, slots, security })
}

/// Whether `accept` failed only for the client that was about to connect, so that others can be accepted at once.
fn is_about_one_client(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
            | io::ErrorKind::WouldBlock
    )
}

async fn serve(server: Arc<SocketServer>, served: Served, shutdown: CancellationToken) {
    let Served { socket, peer, slots, security } = served;
    serve_client(server, socket, peer, security, shutdown).await;
    drop(slots);
}
