//! How many bytes one fsync may write.
//!
//! Every other fsync on a disk queues behind a large one. So a *backlog*, which is more than two steps of unsynced
//! bytes in one log, is synced one step at a time. The size of a step follows the speed of the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Small flushes through the journal leave less than this unsynced, so they never make a backlog.
const BYTES_MIN: u64 = 512 << 10;
/// Bytes that the kernel has already written back make any disk look fast.
const BYTES_MAX: u64 = 8 << 20;
/// A step aims to add between half of this and all of it to the latency of its disk.
const DURATION_MAX: Duration = Duration::from_millis(150);

#[derive(Debug)]
pub(crate) struct SyncStep {
    bytes: AtomicU64,
    /// How long even the smallest step takes, if that is too long for it to grow. Smaller steps would not help such a disk.
    latency_micros: AtomicU64,
}

impl Default for SyncStep {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(BYTES_MIN), latency_micros: AtomicU64::new(0) }
    }
}

impl SyncStep {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// How many of these bytes are a backlog.
    pub(crate) fn backlog(&self, unsynced_bytes: u64) -> u64 {
        unsynced_bytes.saturating_sub(2 * self.bytes())
    }

    /// Runs an fsync of this many bytes, and learns from its duration.
    #[expect(clippy::disallowed_methods, reason = "it measures the disk")]
    pub(crate) fn measure<T>(&self, bytes: u64, sync: impl FnOnce() -> T) -> T {
        if bytes < BYTES_MIN {
            return sync();
        }
        let begun = Instant::now();
        let result = sync();
        self.on_synced(bytes, begun.elapsed());
        result
    }

    fn on_synced(&self, bytes: u64, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if self.bytes() == BYTES_MIN && bytes <= 4 * BYTES_MIN && took >= DURATION_MAX / 2 {
            self.latency_micros.store(micros, Ordering::Relaxed);
        }
        let latency = self.latency_micros.fetch_min(micros, Ordering::Relaxed);
        let added = Duration::from_micros(micros.saturating_sub(latency));
        if added > DURATION_MAX {
            self.bytes.fetch_min((bytes / 2).max(BYTES_MIN), Ordering::Relaxed);
        } else if added < DURATION_MAX / 2 {
            self.bytes.fetch_max((bytes * 2).min(BYTES_MAX), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_follows_the_disk_in_both_directions() {
        let step = SyncStep::default();
        let settled_at = |(mib_per_second, latency_ms): (u64, u64)| {
            for _ in 0..10 {
                let micros = latency_ms * 1_000 + step.bytes() / mib_per_second;
                step.on_synced(step.bytes(), Duration::from_micros(micros));
            }
            step.bytes()
        };
        assert_eq!([(1_000, 0), (20, 0), (80, 0)].map(settled_at), [BYTES_MAX, 2 << 20, BYTES_MAX]);
        assert_eq!([(1_000, 100), (1_000, 900)].map(settled_at), [BYTES_MAX; 2], "latency is not bandwidth");
        assert!(settled_at((1, 0)) <= 2 * BYTES_MIN);
    }
}
