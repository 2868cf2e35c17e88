//! Decides when a hung or slow disk is *demoted*: its replicas hand over their leaderships and stay out of
//! in-sync sets.
//!
//! ```text
//!            hung or slow, while the disks of the other brokers are ten times as fast
//!   healthy ─────────────────────────────────────────────────────────────────────────▶ demoted
//!           ◀─────────────────────────────────────────────────────────────────────────
//!            a probation in which it is neither, twice as long after each relapse
//! ```
//! The *probation* is the time for which a demoted disk must work well before it counts as healthy again. The
//! caller samples the disk at regular intervals. Time is counted in these samples, so a process that was
//! paused does not mistake its disk for a hung one.

mod backlog;
mod catch_up;
mod fetch_gate;

use std::collections::VecDeque;
use std::fmt;

pub use backlog::DiskBacklog;
pub use catch_up::{CatchUp, CatchUpResponse, catch_up_window};
pub use fetch_gate::FetchGate;

/// The number of samples in one hang timeout. The constants below count samples too; the durations in their
/// comments are for the default timeout of 3 s.
const HANG: u64 = 12;
/// When a write or sync is this old (0.5 s), the caller begins to *probe* the disk by syncing a small file.
/// That shows whether the whole disk stands still, or the write is only large.
const DOUBT: u64 = 2;
/// A demoted disk is probed at this interval (1 s).
const PROBE: u64 = 4;
/// The median covers the syncs of this period (10 s). A disk counts as slow only if its slow syncs span half
/// of the period.
const WINDOW: u64 = 40;
/// A call of this age (15 s) counts as hung even if other syncs end.
const SINGLE_HANG: u64 = 5 * HANG;
/// A disk that has been hung for this long (30 s) is not expected to return soon.
const DEAD: u64 = 10 * HANG;
/// The length of the first probation (1 min).
const PROBATION: u64 = 20 * HANG;
/// A demotion within this time (10 min) after the end of a probation is a relapse.
const RELAPSE: u64 = 10 * PROBATION;
/// The probation doubles at most this often.
const RELAPSES_MAX: u32 = 5;
/// Another broker's disk counts as faster only if it is this many times as fast.
const PEER_FACTOR: u64 = 10;
/// While this many samples of the window were late, a sync is slow on any disk: it waits for the CPU quota, or behind a
/// backlog. A slow one must then take `BUSY_FACTOR` times as long (2 s).
const LATE_SAMPLES_MAX: u32 = 10;
const BUSY_FACTOR: u64 = 8;
/// A backlog grows if it exceeds its average over this period (2 s) by this many bytes.
const GROWTH: u64 = 8;
const GROWTH_BYTES_MIN: u64 = 1 << 20;
/// Fewer written bytes per second saturate no healthy disk.
const SATURATING_RATE_MIN: u64 = 2 << 20;
/// A disk that carries this percentage of another one's write rate has a comparable load.
const COMPARABLE_PERCENT: u64 = 75;
/// Writes that go on for this long (1 min) reach the disk even without an fsync.
const STEADY: u64 = 240;
/// A disk is far behind if its backlog exceeds what it fsyncs in this many seconds.
const FAR_BEHIND_SECONDS: u64 = 10;

/// What a disk did since the previous sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskSample {
    /// How many samples, including this one, have seen the oldest write or sync that is in progress.
    pub oldest_call: u64,
    /// The mean duration of the syncs that have ended, if there were any.
    pub sync_micros: Option<u64>,
    pub written_bytes: u64,
}

/// How the logs on a disk have fared since the previous sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogsSample {
    pub synced_bytes: u64,
    /// Their backlog, or 0 if that is too small for a burst.
    pub burst_bytes: u64,
}

/// What another broker reports about its disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerDisks {
    /// See [`DiskMonitor::latency_micros`].
    pub sync_micros: u64,
    /// See [`DiskMonitor::carried_rate`]; `None` if the broker does not measure it.
    pub carried_rate: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskSymptom {
    /// A call is as old as the hang timeout, and no sync has ended meanwhile.
    Hung,
    /// The median sync takes longer than the interval of the samples.
    Slow,
}

impl fmt::Display for DiskSymptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hung => "hung",
            Self::Slow => "slow",
        })
    }
}

/// The state of a disk, and what follows from it for its replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskHealth {
    /// What is wrong now.
    pub symptom: Option<DiskSymptom>,
    /// What the disk was demoted for, until its probation ends.
    pub demoted_for: Option<DiskSymptom>,
    /// Whether the disk has been hung for ten times the timeout.
    pub is_dead: bool,
}

impl DiskHealth {
    pub fn is_hung(self) -> bool {
        self.symptom == Some(DiskSymptom::Hung)
    }

    pub fn is_demoted(self) -> bool {
        self.demoted_for.is_some()
    }

    /// Whether a replica on this disk should leave an in-sync set of this size. Below the `minimum` producers
    /// would be rejected instead of delayed, so only a dead disk goes that far.
    pub fn should_leave(self, in_sync: usize, minimum: usize) -> bool {
        self.is_demoted() && in_sync > if self.is_dead { 1 } else { minimum }
    }

    /// Whether a follower on this disk must not catch up with an in-sync set of this size, which it has left.
    /// It may catch up if the set is below its `minimum` and the disk is not hung.
    pub fn should_stay_out(self, in_sync: usize, minimum: usize) -> bool {
        self.is_demoted() && (self.is_hung() || in_sync >= minimum)
    }
}

/// The syncs that have ended in one sample.
#[derive(Clone, Copy, Debug)]
struct Syncs {
    at: u64,
    mean_micros: u64,
    bytes: u64,
}

/// Judges one disk by samples at regular intervals.
#[derive(Clone, Debug)]
pub struct DiskMonitor {
    interval_ms: u64,
    /// The number of samples so far, in which all other times are counted.
    now: u64,
    oldest_call: u64,
    synced_at: u64,
    /// The samples of the window that had syncs.
    syncs: VecDeque<Syncs>,
    /// A bit for each sample of the window, which is set if the sample was late. The lowest is the newest.
    late_samples: u64,
    /// Moving averages: the written and the fsynced bytes per second, and the backlog of a burst.
    write_rate: u64,
    steady_write_rate: u64,
    sync_rate: u64,
    burst_bytes: u64,
    /// Whether the disk was far behind when its syncs last ended. The kernel then writes the backlog too, which can block
    /// all other calls for seconds.
    was_far_behind: bool,
    demoted_for: Option<DiskSymptom>,
    symptom_at: u64,
    returned_at: Option<u64>,
    relapses: u32,
}

impl DiskMonitor {
    pub fn new(hang_timeout_ms: u32) -> Self {
        Self {
            interval_ms: (u64::from(hang_timeout_ms) / HANG).max(1),
            now: 0,
            oldest_call: 0,
            synced_at: 0,
            syncs: VecDeque::new(),
            late_samples: 0,
            write_rate: 0,
            steady_write_rate: 0,
            sync_rate: 0,
            burst_bytes: 0,
            was_far_behind: false,
            demoted_for: None,
            symptom_at: 0,
            returned_at: None,
            relapses: 0,
        }
    }

    /// The time between two samples.
    pub fn interval_ms(&self) -> u64 {
        self.interval_ms
    }

    pub fn on_sample(&mut self, sample: DiskSample) {
        self.now += 1;
        self.late_samples = (self.late_samples << 1) & ((1 << WINDOW) - 1);
        self.oldest_call = sample.oldest_call;
        let written = sample.written_bytes * 1_000 / self.interval_ms;
        self.write_rate = averaged(self.write_rate, written, WINDOW);
        self.steady_write_rate = averaged(self.steady_write_rate, written, STEADY);
        if let Some(mean_micros) = sample.sync_micros {
            self.synced_at = self.now;
            self.syncs.push_back(Syncs { at: self.now, mean_micros, bytes: 0 });
        }
        while self.syncs.front().is_some_and(|syncs| self.now - syncs.at > WINDOW) {
            self.syncs.pop_front();
        }
        // The probation restarts while the disk is hung, and while no sync shows that it works. Slowness
        // restarts it only in `on_peer_latencies`.
        if self.is_hung() || self.syncs.is_empty() {
            self.symptom_at = self.now;
        }
        if self.demoted_for.is_some() && self.now - self.symptom_at >= PROBATION << self.relapses {
            self.demoted_for = None;
            self.returned_at = Some(self.now);
        }
    }

    /// Follows each sample. What is left of a burst excuses slow syncs, because other brokers may have finished theirs. A
    /// backlog that still grows does not, because the load is then the same for them.
    pub fn on_logs(&mut self, logs: LogsSample) {
        self.sync_rate = averaged(self.sync_rate, logs.synced_bytes * 1_000 / self.interval_ms, WINDOW);
        if let Some(syncs) = self.syncs.back_mut() {
            syncs.bytes += logs.synced_bytes;
        }
        self.burst_bytes = averaged(self.burst_bytes, logs.burst_bytes, GROWTH);
        if (1..=self.burst_bytes + GROWTH_BYTES_MIN).contains(&logs.burst_bytes) {
            self.on_late_sample();
        }
        if self.stalled() == 0 {
            self.was_far_behind = logs.burst_bytes > self.sync_rate * FAR_BEHIND_SECONDS;
        }
    }

    /// The last sample was late, because the process had to wait for the CPU.
    pub fn on_late_sample(&mut self) {
        self.late_samples |= 1;
    }

    /// Whether the caller should write and sync a small file, unless it is still doing so.
    pub fn wants_probe(&self) -> bool {
        self.oldest_call >= DOUBT || (self.demoted_for.is_some() && self.now.is_multiple_of(PROBE))
    }

    /// Whether a call is waiting and no sync ends, so that the disk is hung or may soon be.
    pub fn is_stalled(&self) -> bool {
        self.stalled() > DOUBT
    }

    /// Whether the caller should ask the other brokers for their latencies.
    pub fn wants_comparison(&self) -> bool {
        match self.demoted_for {
            None => self.symptom().is_some(),
            Some(_) => self.now.is_multiple_of(PROBE) && self.symptom() == Some(DiskSymptom::Slow),
        }
    }

    /// Compares the disk with the [latencies](Self::latency_micros) of all other active brokers; `None` for
    /// one that did not respond. At least half of all brokers must be much faster, so a load that saturates
    /// every disk demotes none, and most brokers always stay. For a dead disk, one faster broker is enough.
    ///
    /// For a demoted disk, the same result restarts the probation. A disk that is only as slow as the others
    /// therefore returns.
    pub fn on_peer_latencies(&mut self, peers: &[Option<PeerDisks>]) {
        let own = self.measured_micros();
        let is_faster = |peer: &PeerDisks| peer.sync_micros.saturating_mul(PEER_FACTOR) <= own;
        let faster: Vec<_> = peers.iter().flatten().copied().filter(is_faster).collect();
        let needed = if self.health().is_dead { 1 } else { (peers.len() + 1).div_ceil(2) };
        if self.symptom().is_none() || faster.len() < needed || self.is_slow_from_load(&faster) {
            return;
        }
        self.symptom_at = self.now;
        if self.demoted_for.is_some() {
            return;
        }
        let is_relapse = self.returned_at.is_some_and(|at| self.now - at < RELAPSE);
        self.relapses = if is_relapse { (self.relapses + 1).min(RELAPSES_MAX) } else { 0 };
        self.demoted_for = self.symptom();
    }

    /// Whether the load explains the latency: none of the `faster` disks shows that it could take as much.
    fn is_slow_from_load(&self, faster: &[PeerDisks]) -> bool {
        let load = self.write_rate.max(self.slow_sync_rate());
        let comparable = load / 100 * COMPARABLE_PERCENT;
        load >= SATURATING_RATE_MIN
            && self.measured_micros() <= self.interval_ms * 1_000 * BUSY_FACTOR
            && faster.iter().all(|peer| peer.carried_rate.is_some_and(|rate| rate < comparable))
    }

    /// The bytes per second that were fsynced between the first and the last slow sync. A moving average would understate
    /// a load that has just begun or ended, such as a catch-up.
    fn slow_sync_rate(&self) -> u64 {
        let Some((first, last)) = self.slow_period() else { return 0 };
        let during = self.syncs.iter().filter(|syncs| first < syncs.at && syncs.at <= last);
        during.map(|syncs| syncs.bytes).sum::<u64>() * 1_000 / ((last - first) * self.interval_ms)
    }

    /// The bytes per second that are fsynced, or steadily written. A burst into the page cache does not show what the disk
    /// can take.
    pub fn carried_rate(&self) -> u64 {
        self.sync_rate.max(self.steady_write_rate)
    }

    /// How long a sync takes: the median, or as long as the disk has been standing still. A demoted disk
    /// reports the highest value, so that no other disk looks slow beside it.
    pub fn latency_micros(&self) -> u64 {
        if self.demoted_for.is_some() { u64::MAX } else { self.measured_micros() }
    }

    fn measured_micros(&self) -> u64 {
        let waited =
            if self.is_hung() { self.oldest_call } else { self.unexplained_stall().saturating_sub(1) };
        self.median_micros().max(waited * self.interval_ms * 1_000)
    }

    /// For how long a demoted disk must work before it returns.
    pub fn probation_ms(&self) -> u64 {
        (PROBATION << self.relapses) * self.interval_ms
    }

    pub fn health(&self) -> DiskHealth {
        DiskHealth { symptom: self.symptom(), demoted_for: self.demoted_for, is_dead: self.stalled() >= DEAD }
    }

    fn symptom(&self) -> Option<DiskSymptom> {
        if self.is_hung() {
            return Some(DiskSymptom::Hung);
        }
        let (first, last) = self.slow_period()?;
        let is_slow =
            last - first >= WINDOW / 2 && self.syncs.len() >= 3 && self.median_micros() > self.slow_micros();
        is_slow.then_some(DiskSymptom::Slow)
    }

    /// A sync is slow if it takes longer than this.
    fn slow_micros(&self) -> u64 {
        let factor = if self.late_samples.count_ones() >= LATE_SAMPLES_MAX { BUSY_FACTOR } else { 1 };
        self.interval_ms * 1_000 * factor
    }

    /// The first and the last sample of the window with slow syncs, if there are two.
    fn slow_period(&self) -> Option<(u64, u64)> {
        let limit = self.slow_micros();
        let mut slow = self.syncs.iter().filter(|syncs| syncs.mean_micros > limit);
        Some((slow.next()?.at, slow.next_back()?.at))
    }

    fn is_hung(&self) -> bool {
        self.unexplained_stall() >= HANG || self.oldest_call >= SINGLE_HANG
    }

    fn unexplained_stall(&self) -> u64 {
        if self.was_far_behind { 0 } else { self.stalled() }
    }

    /// For how long a call has been waiting while no sync has ended.
    fn stalled(&self) -> u64 {
        self.oldest_call.min(self.now - self.synced_at)
    }

    fn median_micros(&self) -> u64 {
        let mut micros: Vec<_> = self.syncs.iter().map(|syncs| syncs.mean_micros).collect();
        micros.sort_unstable();
        micros.get(micros.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }
}

/// The moving `average` over this many `samples`, after one more.
fn averaged(average: u64, value: u64, samples: u64) -> u64 {
    (average * (samples - 1) + value) / samples
}

#[cfg(test)]
#[path = "disk/monitor_test.rs"]
mod tests;
