//! The state that all client listeners of one broker share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use klamm_broker::Isolation;
use klamm_protocol::ApiKey;
use klamm_security::LoggedRejections;
use klamm_types::DurationCounts;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::dispatch::context::ConnectionId;
use crate::dispatch::key_of;
use crate::dispatch::table::ApiTable;
use crate::login::limits::LoginLimits;
use crate::quotas::{ThrottledClient, Throttling};
use crate::scheduling::accounts::{Accounts, ClientName, Usage};
use crate::scheduling::codec_threads::CodecThreads;
use crate::scheduling::disk_turns::{DiskTurns, Disks};
use crate::scheduling::logins::Logins;
use crate::scheduling::pool::FairPool;
use crate::scheduling::turns::Turns;
use crate::scheduling::write_window::WriteWindow;
use crate::server::config::{AddressLimits, ConfigError, SocketServerConfig};
use crate::server::connection_slots::ConnectionSlots;
use crate::server::live_transports::LiveTransports;
use crate::server::metrics::{RequestCounts, SocketServerCounts, SocketServerMetrics};
use crate::server::open_connections::{ConnectionSlot, OpenConnections};
use crate::server::pending_connections::PendingConnections;
use crate::server::socket_buffers::SocketMemory;

/// Connections whose protocol is not known yet.
const UNSORTED_CONNECTIONS_MAX: usize = 1 << 10;
/// TLS handshakes in progress, each of which may buffer 64 KiB.
const HANDSHAKES_MAX: usize = 1 << 12;

/// The handlers, limits, memory and counters of one broker's client listeners.
#[derive(Debug)]
pub struct SocketServer {
    pub(crate) config: SocketServerConfig,
    pub(crate) table: ApiTable,
    /// For requests as they arrive: those of up to 2 MiB, and larger ones.
    pub(crate) request_memory: Arc<FairPool>,
    pub(crate) large_request_memory: Arc<FairPool>,
    /// For decoded requests. A separate pool prevents a deadlock: a request that has arrived completely never waits
    /// for memory held by requests that are still arriving.
    pub(crate) decode_memory: Arc<FairPool>,
    pub(crate) response_memory: Arc<FairPool>,
    pub(crate) receive_memory: SocketMemory,
    pub(crate) send_memory: SocketMemory,
    pub(crate) disk_turns: DiskTurns,
    pub(crate) write_window: WriteWindow,
    pub(crate) turns: Arc<Turns>,
    pub(crate) codec_threads: CodecThreads,
    pub(crate) login_queue: Logins,
    pub(crate) accounts: Accounts,
    pub(crate) metrics: SocketServerMetrics,
    pub(crate) request_counts: RequestCounts,
    pub(crate) connections: ConnectionSlots,
    pub(crate) unsorted: PendingConnections,
    pub(crate) handshakes: PendingConnections,
    pub(crate) transports: LiveTransports,
    per_ip: OpenConnections<IpAddr>,
    address_limits: RwLock<AddressLimits>,
    pub(crate) logins: LoginLimits,
    /// Whether the broker was recently cut off from the cluster, and so closes all client connections.
    pub(crate) rejects_all: watch::Sender<bool>,
    is_isolated: AtomicBool,
    next_connection: AtomicU64,
    pub(crate) logged: LoggedRejections,
}

/// How much of the memory for requests is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    pub used: u64,
    /// An upper bound of the most bytes ever in use: the peaks of received and of decoded requests, added up.
    pub used_peak: u64,
    /// `queued.max.request.bytes`.
    pub limit: u64,
}

/// How long all connections together have waited since the start, by what they waited for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitTimes {
    pub logins: Duration,
    pub turns: Duration,
    pub writes: Duration,
    pub memory: Duration,
}

impl SocketServer {
    pub fn new(config: SocketServerConfig, table: ApiTable) -> Result<Arc<Self>, ConfigError> {
        config.validate()?;
        let decoded = config.decoded_bytes_max();
        Ok(Arc::new(Self {
            request_memory: FairPool::new(config.ordinary_request_bytes()),
            large_request_memory: FairPool::new(config.large_request_bytes()),
            decode_memory: FairPool::new(decoded),
            response_memory: FairPool::new(config.response_memory_bytes),
            receive_memory: SocketMemory::new(config.socket_memory_bytes / 2),
            send_memory: SocketMemory::new(config.socket_memory_bytes / 2),
            disk_turns: DiskTurns::default(),
            write_window: WriteWindow::new(config.write_window_bytes_min),
            turns: Turns::new(config.threads),
            codec_threads: CodecThreads::new(config.codec_threads),
            login_queue: Logins::new(config.threads),
            accounts: Accounts::default(),
            metrics: SocketServerMetrics::default(),
            request_counts: RequestCounts::of(&table),
            connections: ConnectionSlots::new(config.connections_max),
            unsorted: PendingConnections::new(UNSORTED_CONNECTIONS_MAX),
            handshakes: PendingConnections::new(HANDSHAKES_MAX),
            transports: LiveTransports::default(),
            per_ip: OpenConnections::new(),
            address_limits: RwLock::new(AddressLimits {
                default: config.connections_per_ip_max,
                overrides: HashMap::new(),
            }),
            logins: LoginLimits::new(&config),
            rejects_all: watch::Sender::new(false),
            is_isolated: AtomicBool::new(false),
            next_connection: AtomicU64::new(0),
            logged: LoggedRejections::default(),
            config,
            table,
        }))
    }

    /// Without this, no producer waits for a disk, and no response is held for its full window.
    pub fn set_disks(&self, disks: Arc<dyn Disks>) {
        self.disk_turns.disks.get_or_init(|| disks);
    }

    pub(crate) fn has_waiting_writes(&self) -> bool {
        self.write_window.has_waiters() || self.disk_turns.has_waiters()
    }

    pub(crate) fn sync_time(&self) -> Duration {
        self.disk_turns.disks.get().map_or(Duration::ZERO, |disks| disks.sync_time())
    }

    /// Replaces the limits for new connections. As in Kafka, open ones stay, and count towards the new limits.
    pub fn set_address_limits(&self, limits: AddressLimits) {
        *self.address_limits.write() = limits;
    }

    /// Replaces `max.connections` in the same way.
    pub fn set_connections_max(&self, max: usize) {
        self.connections.set_max(max);
    }

    /// A broker that is cut off from the cluster cannot name the new leaders, so it closes connections; clients then ask
    /// another broker. During a recent isolation it closes all, without waiting for responses. Later it closes those
    /// with a request that needs a leader.
    pub fn set_isolation(&self, isolation: Isolation) {
        self.is_isolated.store(isolation != Isolation::None, Ordering::Relaxed);
        self.rejects_all.send_replace(isolation == Isolation::Recent);
    }

    /// Closes all clients' connections without the help of their tasks, which a hung disk has blocked. Otherwise the
    /// clients would wait for their requests to time out before they go to the new leaders.
    pub fn abort_connections(&self) {
        self.transports.abort_all();
    }

    pub(crate) fn rejects_all(&self) -> bool {
        *self.rejects_all.borrow()
    }

    /// Whether this request closes its connection because the broker is isolated.
    ///
    /// An error code would not help. Java's client then asks the connected broker with the fewest requests in flight for
    /// metadata (`NetworkClient.leastLoadedNode`). While the others are busy, that is always this one.
    pub(crate) fn rejects(&self, frame: &[u8]) -> bool {
        use ApiKey::{Fetch, FindCoordinator, ListOffsets, OffsetForLeaderEpoch, Produce};
        self.is_isolated.load(Ordering::Relaxed)
            && matches!(
                key_of(frame),
                Some(Produce | Fetch | ListOffsets | OffsetForLeaderEpoch | FindCoordinator)
            )
    }

    pub fn counts(&self) -> SocketServerCounts {
        self.metrics.counts()
    }

    /// The number of answered requests since the start by API and version, including `acks=0` writes. Versions
    /// without requests are left out. Kafka has the same counts as `RequestsPerSec` in its `RequestMetrics`.
    pub fn request_counts(&self) -> impl Iterator<Item = (ApiKey, i16, u64)> {
        let served = self.table.served_versions().zip(self.request_counts.counts());
        served.filter(|(_, count)| *count > 0).map(|((key, version), count)| (key, version, count))
    }

    /// How long requests took by API, from their arrival until the response could be sent. APIs without requests are left out.
    pub fn request_durations(&self) -> impl Iterator<Item = (ApiKey, DurationCounts)> {
        self.request_counts.durations().filter(|(_, counts)| counts.count > 0)
    }

    /// How often responses had each error code, by API.
    pub fn error_counts(&self) -> Vec<(ApiKey, i16, u64)> {
        self.request_counts.errors()
    }

    pub fn memory(&self) -> MemoryUse {
        let pools = [&self.request_memory, &self.large_request_memory, &self.decode_memory];
        MemoryUse {
            used: pools.iter().map(|pool| pool.used()).sum(),
            used_peak: pools.iter().map(|pool| pool.used_peak()).sum(),
            limit: self.config.queued_request_bytes_max,
        }
    }

    /// The clients that quotas have delayed recently, the worst first.
    pub fn throttled_clients(&self) -> Vec<(ThrottledClient, Throttling)> {
        self.table.quotas.as_ref().map(|quotas| quotas.throttled.list()).unwrap_or_default()
    }

    pub fn wait_times(&self) -> WaitTimes {
        let pools =
            [&self.request_memory, &self.large_request_memory, &self.decode_memory, &self.response_memory];
        WaitTimes {
            logins: self.login_queue.wait_time(),
            turns: self.turns.wait_time() + self.codec_threads.wait_time(),
            writes: self.write_window.wait_time() + self.disk_turns.wait_time(),
            memory: pools.into_iter().map(|pool| pool.wait_time()).sum(),
        }
    }

    /// What each client has taken since the last call.
    pub fn take_usage(&self) -> Vec<(ClientName, Usage)> {
        self.accounts.take_usage()
    }

    /// A slot for a connection from `address`. `None` if the limit of that address is reached.
    pub(crate) fn address_slot(&self, address: IpAddr) -> Option<ConnectionSlot<IpAddr>> {
        // An IPv4 client may appear under its IPv4-mapped IPv6 address. Both count as one address.
        let address = address.to_canonical();
        let limit = self.address_limits.read().of(address);
        self.per_ip.try_enter(address, limit)
    }

    pub(crate) fn next_connection(&self) -> ConnectionId {
        ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed))
    }

    /// Whether this is the first rejection of its `kind` for `address`. Only the first one is logged as a warning.
    pub(crate) fn is_first_rejection(&self, address: IpAddr, kind: &'static str) -> bool {
        self.logged.is_first(address, kind, "")
    }
}
