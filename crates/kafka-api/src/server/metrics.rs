//! The counters of the socket server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_protocol::ApiKey;
use klamm_types::{DurationCounts, DurationHistogram};
use parking_lot::Mutex;

use crate::dispatch::table::{ApiTable, ServedVersion};
use crate::errors::CloseCause;

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        /// Counters of one server since its start. They only grow.
        #[derive(Debug, Default)]
        pub struct SocketServerMetrics {
            $($name: AtomicU64,)*
        }

        /// The values of the counters. Each is exact, but they are not read at the same instant.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct SocketServerCounts {
            $($(#[doc = $doc])* pub $name: u64,)*
        }

        impl SocketServerMetrics {
            pub fn counts(&self) -> SocketServerCounts {
                SocketServerCounts { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Connections that were accepted and served.
    connections_opened,
    /// Served connections that have ended.
    connections_closed,
    /// Connections closed at once because of `max.connections.per.ip`.
    connections_refused_per_ip,
    /// Connections of a shared listener closed at once because of `max.connections`, or because the protocol of too
    /// many connections was not known yet; those of any listener for lack of file descriptors.
    connections_refused_full,
    /// Connections closed after their login because of `klamm.max.connections.per.principal`.
    connections_refused_per_principal,
    /// Connections closed before their login because of `klamm.max.login.failure.rate.per.ip`.
    connections_refused_failed_logins,
    /// Connections on which a SASL login has failed.
    logins_failed,
    /// How often the listener waited because file descriptors or memory for a new connection ran out.
    accept_backoffs,
    /// Accepted requests.
    requests_received,
    /// Responses queued for sending.
    responses_sent,
    /// Bytes read from clients.
    bytes_in,
    /// Bytes written to clients.
    bytes_out,
    /// How often a connection had to wait for memory.
    memory_waits,
    /// Connections closed because of an invalid or unsupported request.
    closed_refused,
    /// Connections that the client closed in the middle of a request.
    closed_within_request,
    /// Connections whose waiting login or request was dropped because the client had closed them.
    closed_abandoned,
    /// Connections closed because a response could not be encoded, or because a handler closed them.
    closed_unanswerable,
    /// Connections closed after `connections.max.idle.ms`.
    closed_idle,
    /// Connections closed because a request did not arrive in time.
    closed_slow_request,
    /// Connections closed because the client did not read its responses in time.
    closed_slow_reader,
    /// Connections closed because of a socket error.
    closed_socket,
    /// Connections closed because records of a response could not be read.
    closed_unreadable,
    /// Connections closed because a handler panicked.
    closed_panicked,
}

fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}

impl SocketServerMetrics {
    pub(crate) fn opened(&self) {
        add(&self.connections_opened, 1);
    }

    pub(crate) fn refused_per_ip(&self) {
        add(&self.connections_refused_per_ip, 1);
    }

    pub(crate) fn refused_full(&self) {
        add(&self.connections_refused_full, 1);
    }

    pub(crate) fn login_failed(&self) {
        add(&self.logins_failed, 1);
    }

    pub(crate) fn accept_backed_off(&self) {
        add(&self.accept_backoffs, 1);
    }

    pub(crate) fn request_received(&self) {
        add(&self.requests_received, 1);
    }

    pub(crate) fn response_sent(&self) {
        add(&self.responses_sent, 1);
    }

    pub(crate) fn read(&self, bytes: u64) {
        add(&self.bytes_in, bytes);
    }

    pub(crate) fn written(&self, bytes: u64) {
        add(&self.bytes_out, bytes);
    }

    pub(crate) fn memory_waited(&self) {
        add(&self.memory_waits, 1);
    }

    pub(crate) fn panicked(&self) {
        add(&self.closed_panicked, 1);
        add(&self.connections_closed, 1);
    }

    pub(crate) fn closed(&self, cause: &CloseCause) {
        match cause {
            CloseCause::Client | CloseCause::Shutdown | CloseCause::Isolated => {}
            CloseCause::ClientWithinRequest => add(&self.closed_within_request, 1),
            CloseCause::Abandoned => add(&self.closed_abandoned, 1),
            CloseCause::Socket(_) => add(&self.closed_socket, 1),
            CloseCause::Unreadable(_) => add(&self.closed_unreadable, 1),
            CloseCause::Rejected(_)
            | CloseCause::Handshake(_)
            | CloseCause::LoginFailed
            | CloseCause::ConnectionRate => {
                add(&self.closed_refused, 1);
            }
            CloseCause::LoginFailureRate => add(&self.connections_refused_failed_logins, 1),
            CloseCause::PrincipalConnections(_) => add(&self.connections_refused_per_principal, 1),
            CloseCause::Unanswerable(_) => add(&self.closed_unanswerable, 1),
            CloseCause::Idle => add(&self.closed_idle, 1),
            CloseCause::SlowRequest => add(&self.closed_slow_request, 1),
            CloseCause::SlowReader => add(&self.closed_slow_reader, 1),
        }
        add(&self.connections_closed, 1);
    }
}

/// A request whose response is ready.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Served {
    pub(crate) version: ServedVersion,
    /// Since its arrival.
    pub(crate) duration: Duration,
}

/// Answered requests of the APIs of a table.
#[derive(Debug)]
pub(crate) struct RequestCounts {
    versions: Box<[VersionCount]>,
    durations: BTreeMap<ApiKey, Arc<DurationHistogram>>,
    errors: Mutex<BTreeMap<(ApiKey, i16), u64>>,
}

#[derive(Debug)]
struct VersionCount {
    key: ApiKey,
    count: AtomicU64,
}

impl RequestCounts {
    pub(crate) fn of(table: &ApiTable) -> Self {
        let versions = table.served_versions().map(|(key, _)| VersionCount { key, count: AtomicU64::new(0) });
        let histogram =
            |key| if key == ApiKey::Produce { Arc::clone(&table.produce_durations) } else { Arc::default() };
        Self {
            versions: versions.collect(),
            durations: table.rows().map(|row| (row.key, histogram(row.key))).collect(),
            errors: Mutex::default(),
        }
    }

    /// Counts a completed request, whether it needed a response or not. Without a handler it is not counted.
    pub(crate) fn count(&self, served: Option<Served>, errors: &[i16]) {
        let Some(Served { version: ServedVersion(place), duration }) = served else { return };
        let Some(VersionCount { key, count }) = self.versions.get(place) else { return };
        add(count, 1);
        if let Some(durations) = self.durations.get(key) {
            durations.add(duration);
        }
        if !errors.is_empty() {
            let mut counts = self.errors.lock();
            errors.iter().for_each(|code| *counts.entry((*key, *code)).or_default() += 1);
        }
    }

    /// The counters in the order of [`ApiTable::served_versions`].
    pub(crate) fn counts(&self) -> impl Iterator<Item = u64> {
        self.versions.iter().map(|version| version.count.load(Ordering::Relaxed))
    }

    pub(crate) fn durations(&self) -> impl Iterator<Item = (ApiKey, DurationCounts)> {
        self.durations.iter().map(|(key, durations)| (*key, durations.counts()))
    }

    /// How often each error code was sent, by API.
    pub(crate) fn errors(&self) -> Vec<(ApiKey, i16, u64)> {
        self.errors.lock().iter().map(|((key, code), count)| (*key, *code, *count)).collect()
    }
}
