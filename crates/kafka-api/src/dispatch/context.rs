//! What a handler knows about a request besides its body.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use klamm_broker::Clock;
use klamm_protocol::ApiKey;
use klamm_types::Timestamp;
use parking_lot::Mutex;
use tracing::field::Empty;

use crate::audit::shortened;
use crate::authorization::access_check::AccessCheck;
use crate::dispatch::quirks::Quirk;
use crate::login::session::Session;
use crate::quotas::request_quota::RequestQuota;
use crate::scheduling::client::{Client, Contention};
use crate::scheduling::pool::Permit;

/// Identifies a connection within one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub(crate) u64);

impl ConnectionId {
    /// Connections are numbered from 0 in the order in which they were accepted.
    pub fn get(self) -> u64 {
        self.0
    }
}

/// The name and the version that the client of a connection gave in ApiVersions (KIP-511), if it did.
#[derive(Clone, Debug, Default)]
pub struct ClientSoftware(Arc<OnceLock<[Box<str>; 2]>>);

impl ClientSoftware {
    /// Longer names and versions are ignored: no client that needs special handling has one.
    const NAME_BYTES_MAX: usize = 64;

    pub(crate) fn set(&self, name: &str, version: &str) {
        if !name.is_empty() && name.len() <= Self::NAME_BYTES_MAX {
            let version = if version.len() <= Self::NAME_BYTES_MAX { version } else { "" };
            self.0.get_or_init(|| [name.into(), version.into()]);
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.0.get().map(|[name, _]| &**name)
    }

    pub(crate) fn version(&self) -> Option<&str> {
        self.0.get().map(|[_, version]| &**version)
    }

    pub(crate) fn has(&self, quirk: Quirk) -> bool {
        quirk.applies_to(self.name())
    }
}

/// Calls functions when a connection takes no more requests, for state that must not outlive it.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("ConnectionEnd")]
pub(crate) struct ConnectionEnd(Arc<Mutex<Vec<OnEnd>>>);

type OnEnd = Box<dyn FnOnce() + Send>;

impl ConnectionEnd {
    /// Must be called within [`Handler::handle`](crate::Handler::handle), while the connection cannot end.
    pub(crate) fn on_end(&self, call: impl FnOnce() + Send + 'static) {
        self.0.lock().push(Box::new(call));
    }

    pub(crate) fn end(&self) {
        let calls = std::mem::take(&mut *self.0.lock());
        calls.into_iter().for_each(|call| call());
    }

    /// Ends the connection when it is dropped, also by a panic or an abort of the connection's task.
    pub(crate) fn guard(&self) -> impl Drop + Send + use<> {
        struct Guard(ConnectionEnd);
        impl Drop for Guard {
            fn drop(&mut self) {
                self.0.end();
            }
        }
        Guard(self.clone())
    }
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) connection: ConnectionId,
    pub(crate) end: ConnectionEnd,
    pub(crate) software: ClientSoftware,
    pub(crate) connected_at: Timestamp,
    pub(crate) address: SocketAddr,
    /// The name of the listener that the client connected to.
    pub(crate) listener: Arc<str>,
    pub(crate) session: Arc<Session>,
}

/// The client that sent a request, and the fields of the request header.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub connection: ConnectionId,
    pub(crate) connection_end: ConnectionEnd,
    pub software: ClientSoftware,
    pub(crate) connected_at: Timestamp,
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the listener that the client connected to. Responses contain the endpoints of this listener.
    pub listener: Arc<str>,
    pub(crate) session: Arc<Session>,
    pub key: ApiKey,
    /// The version of the request and of its response. The handler supports it.
    pub version: i16,
    /// Chosen by the client, and copied into the response. It need not be unique.
    pub correlation_id: i32,
    /// Chosen by the client, and up to 32,767 bytes long: shorten it before logging.
    pub client_id: Option<Arc<str>>,
    /// What the client may do; `None` if everyone may do everything.
    pub(crate) access: Option<Arc<AccessCheck>>,
    /// `None` if no quota applies to the request.
    pub(crate) quota: Option<Arc<RequestQuota>>,
    pub(crate) client: Arc<Client>,
    pub(crate) contention: Contention,
    /// Set if the only batch of a Produce request was too large to receive, and just its header was kept: the largest
    /// batch that would have fitted.
    pub(crate) oversized: Option<usize>,
    pub memory: RequestMemory,
}

/// Fills a field of the current request's [span](RequestContext::span).
pub(crate) fn record_in_span(field: &'static str, value: &str) {
    if tracing::span_enabled!(tracing::Level::DEBUG) {
        tracing::Span::current().record(field, shortened(value));
    }
}

impl RequestContext {
    /// At the level `debug`, names the request and its client in every line that its handler logs.
    pub(super) fn span(&self) -> tracing::Span {
        tracing::debug_span!(
            "request", api = %self.key, version = self.version, correlation_id = self.correlation_id,
            connection = self.connection.get(), peer = %self.peer, principal = self.session.principal().name(),
            client_id = self.client_id.as_deref().map(shortened), group = Empty, transactional_id = Empty,
        )
    }

    /// Whether the connection was already open at this time, which has passed. Its client may have older metadata.
    pub(crate) fn was_connected_at(&self, time: Timestamp) -> bool {
        self.connected_at < time && time <= Clock::start().wall()
    }

    /// How many bytes of records a fetch may return, by its quota and by the load of the broker.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        let within_quota = self.quota.as_ref().map_or(usize::MAX, |quota| quota.fetch_bytes_max());
        within_quota.min(self.contention.fetch_bytes_max())
    }
}

/// The part of the request memory that one request holds until its response is ready.
///
/// A handler whose response may take long (a long poll, a group that rebalances) must drop the request first and then
/// call [`Self::release`]. Otherwise waiting requests would keep the broker from reading others.
#[derive(Clone, Debug, Default)]
pub struct RequestMemory(Arc<Mutex<Option<Held>>>);

/// The memory of the frame, if the request keeps it, and of the decoded request.
#[derive(Debug)]
struct Held {
    frame: Option<Permit>,
    decoded: Option<Permit>,
}

impl RequestMemory {
    pub(crate) fn new(frame: Option<Permit>, decoded: Permit) -> Self {
        Self(Arc::new(Mutex::new(Some(Held { frame, decoded: Some(decoded) }))))
    }

    /// Returns the memory of the decoded request, which must be dropped. The result is the size of what stays held.
    pub(crate) fn keep_only_frame(&self) -> u64 {
        let Some(mut held) = self.0.lock().take() else { return 0 };
        drop(held.decoded.take());
        let bytes = held.frame.as_ref().map_or(0, Permit::bytes);
        *self.0.lock() = Some(held);
        bytes
    }

    /// Returns the memory. Must be called only after the request, and everything sliced from it, is dropped. Later
    /// calls have no effect.
    pub fn release(&self) {
        let held = self.0.lock().take();
        // Outside the lock, since this drop passes the memory to waiting connections.
        drop(held);
    }
}
