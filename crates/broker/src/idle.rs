//! Whether the cluster is idle, so that periodic work can rest.
//!
//! Each heartbeat says whether this broker is idle, and its response whether all brokers are. See
//! `docs/internals/protocols/node-to-node.md`.

mod tracker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_types::{Offset, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::BrokerMetrics;
use crate::replica_manager::rare_scan_pause;

pub(crate) use tracker::Activity;
use tracker::IdleTracker;

/// The time between two scans of all replicas in an idle cluster is a multiple of this.
const SCAN_PERIOD: Duration = Duration::from_secs(4);

/// The activity of the cluster, as this broker knows it. Clones share it.
#[derive(Clone, Debug)]
pub struct Idleness(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The counters show the work, which costs appends and reads nothing more.
    metrics: Arc<BrokerMetrics>,
    tracker: Mutex<IdleTracker>,
    activity: watch::Sender<Activity>,
    forbids_reports: AtomicBool,
    /// Rests end at multiples of their period from here, so that one wake-up serves all tasks.
    origin: Instant,
}

impl Idleness {
    /// A busy broker, whose work shows in `metrics`.
    pub fn new(metrics: Arc<BrokerMetrics>) -> Self {
        Self(Arc::new(Shared {
            metrics,
            tracker: Mutex::default(),
            activity: watch::Sender::default(),
            forbids_reports: AtomicBool::new(false),
            origin: Instant::now(),
        }))
    }

    /// Returns whether a heartbeat that is sent now says that this broker is idle.
    pub(crate) fn on_heartbeat(&self, now: Timestamp, applied: Offset) -> bool {
        let metrics = &self.0.metrics;
        let counters = [
            &metrics.records_in,
            &metrics.failed_appends,
            &metrics.replica_faults,
            &metrics.bytes_out,
            &metrics.replication_bytes_in,
            &metrics.replication_bytes_out,
            &metrics.repair_bytes_in,
        ];
        let work = counters.iter().map(|counter| counter.get()).fold(0, u64::wrapping_add);
        self.update(|tracker| tracker.on_heartbeat(now, work, applied))
    }

    pub(crate) fn on_heartbeat_response(&self, now: Timestamp, cluster_is_idle: bool) {
        self.update(|tracker| tracker.on_response(now, cluster_is_idle));
    }

    /// Makes this broker busy at once, and the cluster with the next heartbeats.
    pub(crate) fn wake(&self) {
        self.update(IdleTracker::wake);
    }

    fn update<T>(&self, change: impl FnOnce(&mut IdleTracker) -> T) -> T {
        let mut tracker = self.0.tracker.lock();
        let result = change(&mut tracker);
        let activity = tracker.activity();
        self.0.activity.send_if_modified(|known| {
            let was = std::mem::replace(known, activity);
            if was != activity {
                tracing::debug!(from = ?was, to = ?activity, "activity of the cluster");
            }
            was != activity
        });
        result
    }

    pub(crate) fn activity(&self) -> Activity {
        *self.0.activity.borrow()
    }

    /// Whether other brokers must not report this one as unresponsive.
    pub(crate) fn forbids_reports(&self) -> bool {
        self.0.forbids_reports.load(Ordering::Acquire)
    }

    pub(crate) fn set_forbids_reports(&self, value: bool) {
        self.0.forbids_reports.store(value, Ordering::Release);
    }

    /// Waits for as long as the cluster is idle.
    pub(crate) async fn until_awake(&self) {
        // It cannot fail while `self` has the sender.
        drop(self.0.activity.subscribe().wait_for(|activity| *activity != Activity::Idle).await);
    }

    /// Waits while the cluster is idle, at most until `end`. Returns whether it was idle until then.
    pub(crate) async fn rest_until(&self, end: Instant) -> bool {
        self.activity() == Activity::Idle && tokio::time::timeout_at(end, self.until_awake()).await.is_err()
    }

    /// Waits while the cluster is idle, at most until the next multiple of `period`. Returns whether it was idle until then.
    pub async fn rest(&self, period: Duration) -> bool {
        let periods = self.0.origin.elapsed().as_millis() / period.as_millis().max(1) + 1;
        self.rest_until(self.0.origin + period * u32::try_from(periods).unwrap_or(u32::MAX)).await
    }

    /// Rests before a scan of `replicas`. The more there are, the longer, so that the cost does not grow with them.
    pub(crate) async fn rest_before_scan(&self, replicas: usize) -> bool {
        let further = rare_scan_pause(replicas).as_secs() / SCAN_PERIOD.as_secs();
        self.rest(SCAN_PERIOD * (1 + further as u32)).await
    }
}
