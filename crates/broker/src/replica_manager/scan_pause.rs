//! Spaces the periodic scans of all replicas, so that their share of the CPU time does not grow with the replicas.

use std::time::Duration;

use super::ReplicaManager;

/// A broker with up to so many replicas does not pause.
const REPLICAS_WITHOUT_PAUSE: usize = 10_000;
/// The pause for each further replica.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_secs(18);
/// The pause after a scan whose result nobody waits for is so many times as long.
const RARE_FACTOR: u32 = 6;

/// Called after a scan that would otherwise run every second. Returns at once unless the broker has many replicas.
pub(crate) async fn pause_after_scan(manager: &ReplicaManager) {
    let pause = pause_for(manager.hosted.read().len());
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}

/// The least time between two scans for work that can wait, such as compaction.
pub(crate) fn rare_scan_pause(replicas: usize) -> Duration {
    pause_for(replicas) * RARE_FACTOR
}

fn pause_for(replicas: usize) -> Duration {
    let further = u32::try_from(replicas.saturating_sub(REPLICAS_WITHOUT_PAUSE)).unwrap_or(u32::MAX);
    PAUSE_PER_REPLICA.saturating_mul(further).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_brokers_pause_and_never_for_long() {
        for (replicas, seconds) in [(0, 0), (10_000, 0), (15_000, 1), (100_000, 18), (1_000_000, 18)] {
            assert_eq!(pause_for(replicas), Duration::from_secs(seconds), "{replicas}");
        }
    }
}
