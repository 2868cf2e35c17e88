//! Spaces the periodic scans of all replicas while this broker has no records to write or serve.
//!
//! Each broker decides this for itself, and only work that can wait asks. The detection of hung nodes and
//! disks is the same on an idle broker as on a busy one.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::ReplicaManager;
use crate::scan_pause::rare_scan_pause;

/// How often the broker checks whether it has had work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A broker is idle after this many checks in a row have found no work.
const IDLE_AFTER_CHECKS: u32 = 8;
/// The time between two scans on an idle broker is a multiple of this.
const SCAN_PERIOD: Duration = Duration::from_secs(4);

/// Whether this broker is idle.
#[derive(Debug)]
pub(crate) struct Idleness {
    checks_without_work: watch::Sender<u32>,
    /// Waits end at multiples of their period from this time, so that one wake-up serves all scans.
    origin: Instant,
}

impl Idleness {
    pub(super) fn new() -> Self {
        Self { checks_without_work: watch::Sender::new(0), origin: Instant::now() }
    }

    pub(crate) fn is_idle(&self) -> bool {
        *self.checks_without_work.borrow() >= IDLE_AFTER_CHECKS
    }

    /// Makes the broker busy, which ends the waits of all scans.
    pub(crate) fn note_work(&self) {
        let was_idle = self.checks_without_work.send_replace(0) >= IDLE_AFTER_CHECKS;
        if was_idle {
            tracing::debug!("broker is busy");
        }
    }

    /// Calls `work` once per `CHECK_INTERVAL`, until the future is dropped. Each change of its result counts
    /// as work.
    async fn track<T: PartialEq>(&self, work: impl Fn() -> T) {
        let mut known = work();
        loop {
            sleep(CHECK_INTERVAL).await;
            if std::mem::replace(&mut known, work()) == known {
                // The scans wait only for the end of the idleness, so they need no notification here.
                self.checks_without_work.send_if_modified(|checks| {
                    *checks = checks.saturating_add(1);
                    if *checks == IDLE_AFTER_CHECKS {
                        tracing::debug!("broker is idle");
                    }
                    false
                });
            } else {
                self.note_work();
            }
        }
    }

    /// Waits while the broker is idle, at most until the next multiple of `period`. Returns whether the
    /// broker was idle until then.
    async fn wait_at_most(&self, period: Duration) -> bool {
        let periods = self.origin.elapsed().as_millis() / period.as_millis() + 1;
        let end = self.origin + period * u32::try_from(periods).unwrap_or(u32::MAX);
        let mut checks = self.checks_without_work.subscribe();
        timeout_at(end, checks.wait_for(|checks| *checks < IDLE_AFTER_CHECKS)).await.is_err()
    }
}

impl ReplicaManager {
    /// Work shows in counters that the broker keeps anyway, so appends and reads pay nothing for this.
    pub(super) async fn track_idleness(&self) {
        let metrics = self.metrics();
        let counters = [
            &metrics.records_in,
            &metrics.failed_appends,
            &metrics.replica_faults,
            &metrics.bytes_out,
            &metrics.replication_bytes_in,
            &metrics.replication_bytes_out,
            &metrics.repair_bytes_in,
        ];
        let work = || (counters.map(|counter| counter.get()), self.image.load().provenance.last_offset);
        self.idleness.track(work).await;
    }

    /// Waits while the broker is idle, until its next scan is due. Returns whether it was idle until then.
    ///
    /// The wait grows with the number of replicas, so that the cost of the scans does not.
    pub(crate) async fn wait_while_idle(&self) -> bool {
        let replicas = self.hosted.read().len();
        let further = rare_scan_pause(replicas).as_secs() / SCAN_PERIOD.as_secs();
        self.idleness.wait_at_most(SCAN_PERIOD * (1 + further as u32)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Counter;

    #[tokio::test(start_paused = true)]
    async fn scans_wait_after_eight_seconds_without_work_and_work_ends_the_wait() {
        let idleness = Idleness::new();
        let work = Counter::default();
        let start = Instant::now();
        let scans = async {
            sleep(Duration::from_millis(7_500)).await;
            assert!(!idleness.wait_at_most(SCAN_PERIOD).await);
            sleep(Duration::from_secs(1)).await;
            assert!(idleness.wait_at_most(SCAN_PERIOD).await);
            assert_eq!(start.elapsed().as_secs(), 12);
            sleep(Duration::from_millis(500)).await;
            work.add(1);
            assert!(!idleness.wait_at_most(SCAN_PERIOD).await);
            assert_eq!(start.elapsed().as_secs(), 13);
            assert!(!idleness.is_idle());
        };
        tokio::select! {
            () = idleness.track(|| work.get()) => unreachable!(),
            () = scans => {}
        }
    }
}
