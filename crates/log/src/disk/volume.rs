//! Times the fsyncs of a log directory, for its [scheduler](klamm_schedule), the disk monitor and the metrics. It also
//! publishes the scheduler's limits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use klamm_schedule::{Backlog, Limits, Rating, Throughput};
use klamm_types::{DurationCounts, DurationHistogram};
use parking_lot::Mutex;

/// The load on the volume of one log directory. Appends and flushes read it without a lock.
#[derive(Debug)]
pub struct Volume {
    started: Instant,
    throughput: Mutex<Throughput>,
    durations: DurationHistogram,
    appended_bytes: AtomicU64,
    /// The bytes whose flush is requested and has not ended.
    unwritten_bytes: AtomicU64,
    flushed_bytes: AtomicU64,
    /// How many cached logs have had appends lately.
    pub(crate) busy_cached_logs: AtomicU64,
    /// The fields of [`Limits`].
    limits: [AtomicU64; 5],
}

impl Volume {
    pub(crate) fn new(rating: Rating) -> Self {
        let throughput = Throughput::new(Duration::ZERO, rating);
        Self {
            started: now(),
            limits: fields_of(throughput.limits()).map(AtomicU64::new),
            throughput: Mutex::new(throughput),
            durations: DurationHistogram::default(),
            appended_bytes: AtomicU64::new(0),
            unwritten_bytes: AtomicU64::new(0),
            flushed_bytes: AtomicU64::new(0),
            busy_cached_logs: AtomicU64::new(0),
        }
    }

    /// The time for the scheduler.
    pub fn now(&self) -> Duration {
        now() - self.started
    }

    pub fn backlog(&self) -> Backlog {
        Backlog {
            unwritten_bytes: self.unwritten_bytes.load(Ordering::Relaxed),
            bytes_max: self.limits().backlog_bytes,
            flushed_bytes: self.flushed_bytes.load(Ordering::Relaxed),
            is_abandoned: false,
        }
    }

    /// The throughput in bytes per second, while it is the limit.
    pub fn reached_cap(&self) -> Option<u64> {
        self.throughput.lock().reached_cap(self.now())
    }

    /// How long the fsyncs and writebacks took that have succeeded since the start.
    pub fn durations(&self) -> DurationCounts {
        self.durations.counts()
    }

    pub(crate) fn limits(&self) -> Limits {
        let [backlog_bytes, step_bytes, journal_bytes, gather_bytes, pause_micros] =
            self.limits.each_ref().map(|limit| limit.load(Ordering::Relaxed));
        Limits { backlog_bytes, step_bytes, journal_bytes, gather_bytes, pause_micros }
    }

    pub(crate) fn write_back_bytes(&self) -> u64 {
        self.limits().write_back_bytes(self.busy_cached_logs.load(Ordering::Relaxed))
    }

    pub(crate) fn on_appended(&self, bytes: u64) {
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn on_flush_requested(&self, bytes: u64) {
        self.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn on_flushed(&self, bytes: u64) {
        self.unwritten_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.flushed_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Runs an fsync or a writeback of this many bytes.
    pub fn measure<E>(&self, bytes: u64, write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut throughput = self.throughput.lock();
        let begun = self.now();
        throughput.on_begun(begun);
        drop(throughput);
        let result = write();
        let mut throughput = self.throughput.lock();
        let ended = self.now();
        let took = ended.saturating_sub(begun);
        throughput.on_ended(ended, took, bytes, self.appended_bytes.load(Ordering::Relaxed));
        for (limit, value) in self.limits.iter().zip(fields_of(throughput.limits())) {
            limit.store(value, Ordering::Relaxed);
        }
        result.inspect(|()| self.durations.add(took))
    }
}

fn fields_of(limits: Limits) -> [u64; 5] {
    let Limits { backlog_bytes, step_bytes, journal_bytes, gather_bytes, pause_micros } = limits;
    [backlog_bytes, step_bytes, journal_bytes, gather_bytes, pause_micros]
}

#[expect(clippy::disallowed_methods, reason = "it measures the disk")]
fn now() -> Instant {
    Instant::now()
}
