//! Times the fsyncs of a log directory, to learn whether the throughput of its disk is the [limit](cap).

mod cap;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use self::cap::{Cap, Period};

/// A period ends with the first fsync that ends after this time.
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Throughput {
    appended_bytes: AtomicU64,
    /// Since [`take_synced_bytes`](Self::take_synced_bytes).
    synced_bytes: AtomicU64,
    /// Copies of [`Cap::estimate`], or 0, and of [`Cap::is_near`]. Each append and flush reads them.
    cap: AtomicU64,
    is_near_cap: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    cap: Cap,
    period: Period,
    quickest_sync: Duration,
    syncs_in_progress: u32,
    /// When `syncs_in_progress` last changed. `period` covers the time until then.
    changed_at: Instant,
}

impl State {
    fn advance(&mut self) -> Instant {
        let now = now();
        let elapsed = now - std::mem::replace(&mut self.changed_at, now);
        self.period.length += elapsed;
        self.period.sync_time += elapsed * self.syncs_in_progress;
        if self.syncs_in_progress > 0 {
            self.period.busy_time += elapsed;
        }
        now
    }
}

impl Default for Throughput {
    fn default() -> Self {
        let state = State {
            cap: Cap::default(),
            period: Period::default(),
            quickest_sync: Duration::MAX,
            syncs_in_progress: 0,
            changed_at: now(),
        };
        Self {
            appended_bytes: AtomicU64::new(0),
            synced_bytes: AtomicU64::new(0),
            cap: AtomicU64::new(0),
            is_near_cap: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }
}

impl Throughput {
    pub(crate) fn on_appended(&self, bytes: u64) {
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Runs an fsync of this many bytes, and also returns its duration.
    pub(crate) fn measure<T>(&self, bytes: u64, has_burst: bool, sync: impl FnOnce() -> T) -> (T, Duration) {
        let mut state = self.state.lock();
        let begun = state.advance();
        state.syncs_in_progress += 1;
        state.period.has_burst |= has_burst;
        drop(state);
        let result = sync();
        self.synced_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut state = self.state.lock();
        let took = state.advance() - begun;
        state.quickest_sync = state.quickest_sync.min(took);
        state.syncs_in_progress -= 1;
        state.period.syncs += 1;
        state.period.synced_bytes += bytes;
        if state.period.length >= PERIOD {
            let appended_bytes = self.appended_bytes.swap(0, Ordering::Relaxed);
            let period =
                Period { appended_bytes, latency: state.quickest_sync, ..std::mem::take(&mut state.period) };
            state.cap.on_period(&period);
            self.cap.store(state.cap.estimate().unwrap_or(0), Ordering::Relaxed);
            self.is_near_cap.store(state.cap.is_near(), Ordering::Relaxed);
        }
        (result, took)
    }

    pub(crate) fn take_synced_bytes(&self) -> u64 {
        self.synced_bytes.swap(0, Ordering::Relaxed)
    }

    /// The disk's throughput in bytes per second, if it has been saturated lately.
    pub(crate) fn cap(&self) -> Option<u64> {
        Some(self.cap.load(Ordering::Relaxed)).filter(|cap| *cap > 0)
    }

    /// Whether the disk lacks the throughput to write the appended bytes twice.
    pub(crate) fn is_near_cap(&self) -> bool {
        self.is_near_cap.load(Ordering::Relaxed)
    }

    /// The disk's throughput in bytes per second, while it is the limit.
    pub(crate) fn reached_cap(&self) -> Option<u64> {
        let mut state = self.state.lock();
        state.advance();
        state.cap.reached().filter(|_| state.period.length < 2 * PERIOD)
    }
}

#[expect(clippy::disallowed_methods, reason = "it measures the disk")]
fn now() -> Instant {
    Instant::now()
}
