//! Spaces the periodic scans of all replicas, so that their share of the CPU time does not grow with the
//! replicas.

use std::time::Duration;

use crate::metrics::Counter;

/// A broker with up to this many replicas does not pause.
const REPLICAS_WITHOUT_PAUSE: usize = 10_000;
/// The pause for each further replica.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_secs(18);
/// The pause after a scan whose result no client waits for is this many times as long.
const RARE_FACTOR: u32 = 6;
/// How often a pause looks for faults.
const STEP: Duration = Duration::from_secs(1);
/// A scan that has taken longer than this does mass work, such as retention in all logs at once.
const MASS_WORK_AFTER: Duration = Duration::from_millis(500);
/// The bounds of one rest of such a scan.
const RESTS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// Makes mass work rest for as long as it has worked. On a busy disk or CPU each step takes longer, and so does the
/// rest. The work never stops, since it frees the disk.
#[derive(Default)]
pub(crate) struct DutyCycle {
    /// The end of the last rest, counted from the start of the scan.
    rested_until: Duration,
}

impl DutyCycle {
    /// The rest that is due when the scan has run for `elapsed`.
    pub(crate) fn rest_at(&mut self, elapsed: Duration) -> Option<Duration> {
        let rest = elapsed.saturating_sub(self.rested_until.max(MASS_WORK_AFTER)).min(RESTS.1);
        (rest >= RESTS.0).then(|| {
            self.rested_until = elapsed + rest;
            rest
        })
    }
}

/// The pauses of one scan that would otherwise run every second.
#[derive(Default)]
pub(crate) struct ScanPause {
    /// The number of faults before the last scan.
    known_faults: u64,
}

impl ScanPause {
    /// Waits after a scan of `replicas`. Returns at once unless they are many, and early if `faults` grows.
    pub(crate) async fn wait(&mut self, replicas: usize, faults: &Counter) {
        self.wait_at_most(pause_for(replicas), faults).await;
    }

    async fn wait_at_most(&mut self, mut rest: Duration, faults: &Counter) {
        while !rest.is_zero() && faults.get() == self.known_faults {
            tokio::time::sleep(rest.min(STEP)).await;
            rest = rest.saturating_sub(STEP);
        }
        self.known_faults = faults.get();
    }
}

/// The least time between two scans for work that can wait, such as compaction.
pub(crate) fn rare_scan_pause(replicas: usize) -> Duration {
    pause_for(replicas) * RARE_FACTOR
}

/// The least time between two scans that would otherwise run at least every second.
pub(crate) fn pause_for(replicas: usize) -> Duration {
    let further = u32::try_from(replicas.saturating_sub(REPLICAS_WITHOUT_PAUSE)).unwrap_or(u32::MAX);
    PAUSE_PER_REPLICA.saturating_mul(further).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_scan_rests_and_for_as_long_as_it_works() {
        let millis_for = |steps| {
            let mut duty = DutyCycle::default();
            let mut elapsed = Duration::ZERO;
            for _ in 0..steps {
                elapsed += Duration::from_millis(1);
                elapsed += duty.rest_at(elapsed).unwrap_or_default();
            }
            elapsed.as_millis()
        };
        assert_eq!([500, 10_500].map(millis_for), [500, 20_500]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fault_during_a_scan_or_after_it_ends_one_pause() {
        let faults = Counter::default();
        let mut pause = ScanPause::default();
        let start = tokio::time::Instant::now();
        let fail_soon = async {
            tokio::time::sleep(Duration::from_millis(2_500)).await;
            faults.add(1);
        };
        tokio::join!(pause.wait_at_most(PAUSE_MAX, &faults), fail_soon);
        assert_eq!(start.elapsed().as_secs(), 3);
        faults.add(1);
        pause.wait_at_most(PAUSE_MAX, &faults).await;
        assert_eq!(start.elapsed().as_secs(), 3);
        pause.wait_at_most(PAUSE_MAX, &faults).await;
        assert_eq!(start.elapsed().as_secs(), 21);
    }

    #[test]
    fn only_large_brokers_pause_and_never_for_long() {
        for (replicas, seconds) in [(0, 0), (10_000, 0), (15_000, 1), (100_000, 18), (1_000_000, 18)] {
            assert_eq!(pause_for(replicas), Duration::from_secs(seconds), "{replicas}");
        }
    }
}
