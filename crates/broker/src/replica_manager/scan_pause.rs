//! Spaces the periodic scans of all replicas, so that their share of the CPU time does not grow with the replicas.

use std::time::Duration;

use super::ReplicaManager;

/// A scan has one second for this many replicas.
const REPLICAS_PER_SECOND: usize = 10_000;
const PAUSE_MAX: Duration = Duration::from_secs(9);

/// Called after a scan that would otherwise run every second. Returns at once unless the broker has many replicas.
pub(crate) async fn pause_after_scan(manager: &ReplicaManager) {
    let pause = pause_for(manager.hosted.read().len());
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}

fn pause_for(replicas: usize) -> Duration {
    Duration::from_secs((replicas.saturating_sub(1) / REPLICAS_PER_SECOND) as u64).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_brokers_pause_and_never_for_long() {
        for (replicas, seconds) in [(0, 0), (10_000, 0), (10_001, 1), (100_000, 9), (1_000_000, 9)] {
            assert_eq!(pause_for(replicas), Duration::from_secs(seconds), "{replicas}");
        }
    }
}
