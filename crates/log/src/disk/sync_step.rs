//! How many bytes one fsync may write.
//!
//! Every other fsync on a disk queues behind a large one. So a log with more than two *steps* of unsynced bytes is
//! synced one step at a time. The size of a step follows the speed of the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Small flushes through the journal leave less than this unsynced, so they never make a backlog.
const BYTES_MIN: u64 = 512 << 10;
/// Bytes that the kernel has already written back make any disk look fast.
const BYTES_MAX: u64 = 8 << 20;
/// A step aims to add between half of this and all of it to the latency of its disk.
const DURATION_MAX: Duration = Duration::from_millis(150);
/// A log's share is what the disk writes in a second, divided by this number. 16 logs are synced at a time.
const CAP_PART: u64 = 100;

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
    pub(crate) const fn largest() -> Self {
        Self { bytes: AtomicU64::new(BYTES_MAX), latency_micros: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether one fsync may write this much.
    pub(crate) fn covers(&self, bytes: u64) -> bool {
        bytes <= 2 * self.bytes()
    }

    /// How many of a log's unsynced bytes are a *backlog*: those beyond two steps, or beyond the log's share of the
    /// disk's throughput `cap`, if that is known. A burst over many logs is thus a backlog too.
    pub(crate) fn backlog(&self, unsynced_bytes: u64, cap: Option<u64>) -> u64 {
        let share = cap.map_or(u64::MAX, |cap| (cap / CAP_PART).max(BYTES_MIN));
        unsynced_bytes.saturating_sub(share.min(2 * self.bytes()))
    }

    /// Learns from the duration of an fsync. A step grows only as far as the disk's throughput `cap` allows, if that is known.
    pub(crate) fn on_synced(&self, bytes: u64, took: Duration, cap: Option<u64>) {
        if bytes < BYTES_MIN {
            return;
        }
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if self.bytes() == BYTES_MIN && bytes <= 4 * BYTES_MIN && took >= DURATION_MAX / 2 {
            self.latency_micros.store(micros, Ordering::Relaxed);
        }
        let latency = self.latency_micros.fetch_min(micros, Ordering::Relaxed);
        let added = Duration::from_micros(micros.saturating_sub(latency));
        if added > DURATION_MAX {
            self.bytes.fetch_min((bytes / 2).max(BYTES_MIN), Ordering::Relaxed);
        } else if added < DURATION_MAX / 2 {
            let time = Duration::from_micros(latency) + DURATION_MAX / 2;
            let possible = cap.map_or(BYTES_MAX, |cap| (cap as f64 * time.as_secs_f64()) as u64);
            self.bytes.fetch_max((bytes * 2).min(possible).min(BYTES_MAX), Ordering::Relaxed);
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
                step.on_synced(step.bytes(), Duration::from_micros(micros), None);
            }
            step.bytes()
        };
        assert_eq!([(1_000, 0), (20, 0), (80, 0)].map(settled_at), [BYTES_MAX, 2 << 20, BYTES_MAX]);
        assert_eq!([(1_000, 100), (1_000, 900)].map(settled_at), [BYTES_MAX; 2], "latency is not bandwidth");
        assert!(settled_at((1, 0)) <= 2 * BYTES_MIN);
    }

    #[test]
    fn bytes_that_were_written_back_already_do_not_make_a_step_too_large_for_the_cap() {
        let step = SyncStep::default();
        step.on_synced(BYTES_MAX, Duration::ZERO, Some(20_000_000));
        assert_eq!(step.bytes(), 1_500_000);
    }

    #[test]
    fn a_step_outgrows_a_cap_that_is_only_latency() {
        let step = SyncStep::default();
        for _ in 0..10 {
            step.on_synced(step.bytes(), Duration::from_millis(400), Some(step.bytes() * 2 * 1_000 / 400));
        }
        assert_eq!(step.bytes(), BYTES_MAX);
    }

    #[test]
    fn a_log_has_a_backlog_sooner_on_a_disk_with_a_low_cap() {
        let step = SyncStep { bytes: AtomicU64::new(2 << 20), ..SyncStep::default() };
        let backlogs =
            [None, Some(1_000 << 20), Some(100 << 20), Some(1 << 20)].map(|cap| step.backlog(5 << 20, cap));
        assert_eq!(backlogs, [1 << 20, 1 << 20, 4 << 20, (5 << 20) - BYTES_MIN]);
    }
}
