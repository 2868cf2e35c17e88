//! Decides when a hung or slow disk is *demoted*: its replicas hand over their leaderships and stay out of
//! in-sync sets.
//!
//! ```text
//!            hung or slow, while the disks of the other brokers are five times as fast
//!   healthy ─────────────────────────────────────────────────────────────────────────▶ demoted
//!           ◀─────────────────────────────────────────────────────────────────────────
//!            a probation in which it is neither, twice as long after each relapse
//! ```
//! The *probation* is the time for which a demoted disk must work well before it counts as healthy again. The
//! caller samples the disk at regular intervals. Time is counted in these samples, so a process that was
//! paused does not mistake its disk for a hung one.

mod fetch_gate;

use std::collections::VecDeque;

use crate::silence::busy_factor;

pub use fetch_gate::FetchGate;

/// The number of samples in one hang timeout. The constants below count samples too; the durations in their
/// comments are for the default timeout of 3 s.
const HANG: u64 = 12;
/// When a write or sync is this old (0.5 s), the caller begins to *probe* the disk by syncing a small file.
/// That shows whether the whole disk stands still, or the write is only large.
const DOUBT: u64 = 2;
/// A sync that takes longer than this (1 s) is slow. Load does not explain that, because the flush queue keeps the
/// syncs of a saturated disk well below it. A demoted disk is probed at this interval.
const SLOW: u64 = 4;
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
/// Another broker's disk counts as faster only if it is this many times as fast. A saturated one (at most 0.6 s) must
/// count beside a disk that has hung for the timeout.
const PEER_FACTOR: u64 = 5;

/// What a disk did since the previous sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskSample {
    /// How many samples, including this one, have seen the oldest write or sync that is in progress.
    pub oldest_call: u64,
    /// The same, for writes only.
    pub oldest_write: u64,
    /// The mean duration of the syncs that have ended, if there were any.
    pub sync_micros: Option<u64>,
    /// Whether the process is [busy](crate::silence), so that its syncs also wait for the CPU.
    pub is_busy: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum DiskSymptom {
    /// A call is as old as the hang timeout, and no sync has ended meanwhile.
    #[display("hung")]
    Hung,
    /// Most syncs take longer than a third of the hang timeout.
    #[display("slow")]
    Slow,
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

/// All that the rest of a broker knows about a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskState {
    pub health: DiskHealth,
    /// Whether a call is waiting and no sync ends, so that the disk is hung or may soon be.
    pub is_stalled: bool,
    /// Whether the disk is hung, and not only in syncs: another write would block, too.
    pub hangs_in_writes: bool,
    /// The median of the recent syncs, or 0 without any.
    pub sync_micros: u64,
    /// What other brokers compare their disks with: the median, or as long as the disk has been standing still. A
    /// demoted disk has the highest value, so that no other disk looks slow beside it.
    pub latency_micros: u64,
}

/// The syncs that have ended in one sample.
#[derive(Clone, Copy, Debug)]
struct Syncs {
    at: u64,
    mean_micros: u64,
    is_slow: bool,
}

/// Judges one disk by samples at regular intervals.
#[derive(Clone, Debug, Default)]
pub struct DiskMonitor {
    interval_ms: u64,
    /// The number of samples so far, in which all other times are counted.
    now: u64,
    last: DiskSample,
    synced_at: u64,
    /// The samples of the window that had syncs.
    syncs: VecDeque<Syncs>,
    demoted_for: Option<DiskSymptom>,
    symptom_at: u64,
    returned_at: Option<u64>,
    relapses: u32,
}

impl DiskMonitor {
    pub fn new(hang_timeout_ms: u32) -> Self {
        Self { interval_ms: (u64::from(hang_timeout_ms) / HANG).max(1), ..Self::default() }
    }

    /// The time between two samples.
    pub fn interval_ms(&self) -> u64 {
        self.interval_ms
    }

    pub fn on_sample(&mut self, sample: DiskSample) {
        self.now += 1;
        self.last = sample;
        if let Some(mean_micros) = sample.sync_micros {
            self.synced_at = self.now;
            let is_slow = mean_micros > self.micros(SLOW * busy_factor(sample.is_busy).unsigned_abs());
            self.syncs.push_back(Syncs { at: self.now, mean_micros, is_slow });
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

    /// Whether the caller should write and sync a small file, unless it is still doing so.
    pub fn wants_probe(&self) -> bool {
        self.last.oldest_call >= DOUBT || (self.demoted_for.is_some() && self.now.is_multiple_of(SLOW))
    }

    /// Whether the caller should ask the other brokers for their latencies.
    pub fn wants_comparison(&self) -> bool {
        match self.demoted_for {
            None => self.symptom().is_some(),
            Some(_) => self.now.is_multiple_of(SLOW) && self.symptom() == Some(DiskSymptom::Slow),
        }
    }

    /// Compares the disk with the [latencies](DiskState::latency_micros) of all other active brokers; `None` for
    /// one that did not respond. At least half of all brokers must be much faster, so a load that saturates
    /// every disk demotes none, and most brokers always stay. For a dead disk, one faster broker is enough.
    ///
    /// For a demoted disk, the same result restarts the probation. A disk that is only as slow as the others
    /// therefore returns.
    pub fn on_peer_latencies(&mut self, peers: &[Option<u64>]) {
        let own = self.measured_micros();
        let faster = peers.iter().flatten().filter(|micros| **micros <= own / PEER_FACTOR).count();
        let needed = if self.health().is_dead { 1 } else { (peers.len() + 1).div_ceil(2) };
        if self.symptom().is_none() || faster < needed {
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

    /// For how long a demoted disk must work before it returns.
    pub fn probation_ms(&self) -> u64 {
        (PROBATION << self.relapses) * self.interval_ms
    }

    pub fn health(&self) -> DiskHealth {
        DiskHealth { symptom: self.symptom(), demoted_for: self.demoted_for, is_dead: self.stalled() >= DEAD }
    }

    pub fn state(&self) -> DiskState {
        DiskState {
            health: self.health(),
            is_stalled: self.stalled() > DOUBT,
            hangs_in_writes: self.is_hung() && self.last.oldest_write >= SLOW,
            sync_micros: self.median_micros(),
            latency_micros: if self.demoted_for.is_some() { u64::MAX } else { self.measured_micros() },
        }
    }

    fn measured_micros(&self) -> u64 {
        let waited = if self.is_hung() { self.last.oldest_call } else { self.stalled().saturating_sub(1) };
        self.median_micros().max(self.micros(waited))
    }

    fn symptom(&self) -> Option<DiskSymptom> {
        if self.is_hung() {
            return Some(DiskSymptom::Hung);
        }
        let slow: Vec<_> = self.syncs.iter().filter(|syncs| syncs.is_slow).collect();
        let span = slow.last()?.at - slow.first()?.at;
        let is_slow = span >= WINDOW / 2 && self.syncs.len() >= 3 && 2 * slow.len() > self.syncs.len();
        is_slow.then_some(DiskSymptom::Slow)
    }

    fn is_hung(&self) -> bool {
        self.stalled() >= HANG || self.last.oldest_call >= SINGLE_HANG
    }

    /// For how long a call has been waiting while no sync has ended.
    fn stalled(&self) -> u64 {
        self.last.oldest_call.min(self.now - self.synced_at)
    }

    fn median_micros(&self) -> u64 {
        let mut micros: Vec<_> = self.syncs.iter().map(|syncs| syncs.mean_micros).collect();
        micros.sort_unstable();
        micros.get(micros.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }

    fn micros(&self, samples: u64) -> u64 {
        samples * self.interval_ms * 1_000
    }
}

#[cfg(test)]
#[path = "disk/monitor_test.rs"]
mod tests;
