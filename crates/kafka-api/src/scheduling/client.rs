//! What a connection and the scheduler of its turns know of each other.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_schedule::{Flow, SharePath};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::accounts::{Account, Accounts, ClientName};
use super::codec_threads::CodecThreads;
use super::request_cost::RequestCost;

/// A client is not throttled for a shorter wait. A failover can hold up the write window for this long.
const WAIT_TOLERATED: Duration = Duration::from_secs(1);
/// The longest throttle time. It also delays a client's return to its full rate when the overload ends.
const THROTTLE_MAX: Duration = Duration::from_secs(2);
/// The most bytes of records for one fetch of a crowded broker. A fetch checks all its records in one turn.
const CROWDED_FETCH_BYTES_MAX: usize = 1 << 20;

/// How much the other clients have held up a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contention {
    /// How long its connection has waited since the request before it.
    pub(crate) waited: Duration,
    /// Whether many connections wait for a turn.
    pub(crate) is_crowded: bool,
}

impl Contention {
    /// A client that obeys this waits before it sends, where no request times out and its batches grow (KIP-219).
    pub(crate) fn throttle_time(self) -> Duration {
        self.waited.saturating_sub(WAIT_TOLERATED).min(THROTTLE_MAX)
    }

    pub(crate) fn fetch_bytes_max(self) -> usize {
        if self.is_crowded { CROWDED_FETCH_BYTES_MAX } else { usize::MAX }
    }
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Client {
    unnamed: Arc<Account>,
    named: OnceLock<Arc<Account>>,
    turn: Mutex<Turn>,
    codec_threads: CodecThreads,
    codec_flow: Mutex<Flow>,
}

#[derive(Debug, Default)]
struct Turn {
    ends: Option<Instant>,
    contention: Contention,
    request_cost: RequestCost,
}

impl Client {
    pub(crate) fn new(accounts: &Accounts, listener: Arc<str>, codec_threads: CodecThreads) -> Self {
        let unnamed = accounts.open(ClientName { listener, user: None, client_id: Box::default() });
        Self {
            unnamed,
            named: OnceLock::new(),
            turn: Mutex::default(),
            codec_threads,
            codec_flow: Mutex::default(),
        }
    }

    pub(crate) fn is_named(&self) -> bool {
        self.named.get().is_some()
    }

    /// The first name lasts as long as the connection.
    pub(crate) fn set_name(&self, accounts: &Accounts, name: ClientName) {
        self.named.get_or_init(|| accounts.open(name));
    }

    pub(crate) fn path(&self) -> SharePath {
        self.account().path
    }

    /// Whether the connection must yield, although it has more to do.
    pub(crate) fn is_turn_over(&self, now: Instant) -> bool {
        self.turn.lock().ends.is_some_and(|ends| ends <= now)
    }

    pub(crate) fn on_waited(&self, time: Duration) {
        self.turn.lock().contention.waited += time;
        self.account().waited_nanos.fetch_add(nanos(time), Ordering::Relaxed);
    }

    /// Runs `work` with the memory of so many [`CodecThreads`], and counts its time.
    pub(crate) fn spawn_codec<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
        self: Arc<Self>,
        threads: u64,
        work: W,
    ) -> impl Future<Output = Option<T>> {
        let client = self.clone();
        let mut flow = self.codec_flow.lock();
        flow.path = self.path();
        self.codec_threads.spawn(&mut flow, threads, move || {
            let before = thread_processor_time();
            let output = work();
            client.on_thread_time(nanos(thread_processor_time().saturating_sub(before)));
            output
        })
    }

    /// The contention of the request that is handled next.
    pub(crate) fn contention(&self) -> Contention {
        self.turn.lock().contention
    }

    /// A request is handled. Returns its contention, and begins to count for the request after it.
    pub(crate) fn on_request(&self) -> Contention {
        let Turn { contention, request_cost, .. } = &mut *self.turn.lock();
        request_cost.on_request();
        Contention { waited: std::mem::take(&mut contention.waited), ..*contention }
    }

    pub(crate) fn on_produced(&self, bytes: u64) {
        self.account().bytes_in.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn on_fetched(&self, bytes: u64) {
        self.account().bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn on_turn_begun(&self, ends: Instant, contention: Contention) {
        let mut turn = self.turn.lock();
        turn.ends = Some(ends);
        turn.contention = Contention { waited: turn.contention.waited + contention.waited, ..contention };
    }

    pub(super) fn request_cost(&self) -> u64 {
        self.turn.lock().request_cost.nanos()
    }

    pub(super) fn on_thread_time(&self, nanos: u64) {
        self.turn.lock().request_cost.add(nanos);
        self.account().thread_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    fn account(&self) -> &Account {
        self.named.get().unwrap_or(&self.unnamed)
    }
}

pub(super) fn thread_processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
