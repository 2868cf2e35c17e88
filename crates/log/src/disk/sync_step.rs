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
/// A step aims to take between half of this and all of it.
const DURATION_MAX: Duration = Duration::from_millis(150);

#[derive(Debug)]
pub(crate) struct SyncStep(AtomicU64);

impl Default for SyncStep {
    fn default() -> Self {
        Self(AtomicU64::new(BYTES_MIN))
    }
}

impl SyncStep {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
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
        if took > DURATION_MAX {
            self.0.fetch_min((bytes / 2).max(BYTES_MIN), Ordering::Relaxed);
        } else if took < DURATION_MAX / 2 {
            self.0.fetch_max((bytes * 2).min(BYTES_MAX), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_follows_the_disk_in_both_directions() {
        let step = SyncStep::default();
        let settled_at = |mib_per_second: u64| {
            for _ in 0..5 {
                step.on_synced(step.bytes(), Duration::from_micros(step.bytes() / mib_per_second));
            }
            step.bytes()
        };
        assert_eq!([1_000, 20, 1, 40].map(settled_at), [BYTES_MAX, 2 << 20, BYTES_MIN, 4 << 20]);
    }
}
