//! Tells threads that are hung from threads that are busy.
//!
//! The caller gives the threads a task that does nothing. While that has not run, they are *stalled*. Stalled threads
//! that use the CPU are busy, and those that wait for a disk are left to the [`DiskMonitor`](crate::DiskMonitor). Time
//! is counted in samples, so a pause of the whole process is no stall.

use std::collections::VecDeque;

use klamm_types::Timestamp;

/// The number of samples in one silence timeout. The durations below are for its default.
const SAMPLES_PER_TIMEOUT: i64 = 3;
/// Threads are hung after a stall of this many samples (1.8 s) without work.
const IDLE_SAMPLES: usize = 9;
/// They are hung after a stall of this many samples (30 s) in any case, since an endless loop uses the CPU too.
const STALLED_SAMPLES_MAX: i64 = 150;
/// Timers and monitoring use less than this many microseconds of CPU time in a millisecond.
const IDLE_MICROS_PER_MS: u64 = 30;

/// What the threads that serve clients and apply the metadata have done since the previous sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProgressSample {
    /// Whether they have run the task that they were given.
    pub has_progressed: bool,
    /// The CPU time of the process, without that of the thread that takes the samples.
    pub cpu_micros: u64,
    /// Whether a write or sync is in progress.
    pub waits_for_disk: bool,
}

#[derive(Debug)]
pub(super) struct ProgressMonitor {
    interval_ms: i64,
    sampled_at: Option<Timestamp>,
    stalled_samples: i64,
    /// The CPU times of the last samples of the stall in which no disk was at work.
    cpu_micros: VecDeque<u64>,
    is_hung: bool,
}

impl ProgressMonitor {
    pub(super) fn new(silence_timeout_ms: i64) -> Self {
        let interval_ms = silence_timeout_ms / SAMPLES_PER_TIMEOUT;
        Self {
            interval_ms,
            sampled_at: None,
            stalled_samples: 0,
            cpu_micros: VecDeque::new(),
            is_hung: false,
        }
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.sampled_at.is_none_or(|at| now.millis_since(at) >= self.interval_ms)
    }

    pub(super) fn on_sample(&mut self, now: Timestamp, sample: ProgressSample) {
        self.sampled_at = Some(now);
        self.stalled_samples = if sample.has_progressed { 0 } else { self.stalled_samples + 1 };
        self.cpu_micros.push_front(sample.cpu_micros);
        self.cpu_micros.truncate(if sample.has_progressed || sample.waits_for_disk {
            0
        } else {
            IDLE_SAMPLES
        });
        let mean_micros = self.cpu_micros.iter().sum::<u64>() / IDLE_SAMPLES as u64;
        let is_idle = self.cpu_micros.len() == IDLE_SAMPLES
            && mean_micros < self.interval_ms.unsigned_abs() * IDLE_MICROS_PER_MS;
        self.is_hung = !sample.has_progressed
            && (self.is_hung || is_idle || self.stalled_samples >= STALLED_SAMPLES_MAX);
    }

    pub(super) fn stalled_ms(&self) -> i64 {
        self.stalled_samples * self.interval_ms
    }

    /// Whether a peer with this stall does better. A busy one is at work, unless its stall is very long.
    pub(super) fn is_worse_than(&self, stalled_ms: u32, is_busy: bool) -> bool {
        let samples =
            if is_busy { self.stalled_samples.max(STALLED_SAMPLES_MAX) } else { self.stalled_samples };
        i64::from(stalled_ms) * 2 < samples * self.interval_ms
    }

    pub(super) fn is_hung(&self) -> bool {
        self.is_hung
    }
}
