//! Notices by late timers that this process waits for the CPU. Under a CPU quota, all its threads stand still
//! for the rest of each period, and sometimes for several periods.

use std::collections::VecDeque;

use klamm_types::Timestamp;

/// A tick is late after this time.
pub(super) const LATE_MS: i64 = 30;
/// This many late ticks within `ONSET_MS` make the process busy. A single pause does not.
const LATE_TICKS: usize = 3;
const ONSET_MS: i64 = 2_000;
/// The process is busy until no tick has been late for this long.
const CALM_MS: i64 = 5_000;
/// Timeouts are this many times as long for a busy process.
const BUSY_FACTOR: i64 = 2;

pub(crate) fn busy_factor(is_busy: bool) -> i64 {
    if is_busy { BUSY_FACTOR } else { 1 }
}

#[derive(Default, Debug)]
pub(super) struct Busyness {
    /// The times of the last late ticks, oldest first.
    late_ticks: VecDeque<Timestamp>,
    since: Option<Timestamp>,
}

impl Busyness {
    pub(super) fn on_tick(&mut self, now: Timestamp, late_ms: i64) {
        if late_ms > LATE_MS {
            self.late_ticks.retain(|at| now.millis_since(*at) < ONSET_MS);
            self.late_ticks.push_back(now);
            if self.late_ticks.len() >= LATE_TICKS {
                self.since.get_or_insert(now);
            }
        } else if !self.was_late_within(now, CALM_MS) {
            self.since = None;
        }
    }

    /// Since when the process has been busy, if it is.
    pub(super) fn since(&self) -> Option<Timestamp> {
        self.since
    }

    /// Whether more frequent ticks are needed to decide. Ticks at the interval of a quota's period can all fall
    /// into the part of it in which the process runs.
    pub(super) fn is_in_doubt(&self, now: Timestamp) -> bool {
        match self.since {
            None => self.was_late_within(now, ONSET_MS),
            Some(_) => !self.was_late_within(now, CALM_MS - ONSET_MS),
        }
    }

    fn was_late_within(&self, now: Timestamp, millis: i64) -> bool {
        self.late_ticks.back().is_some_and(|at| now.millis_since(*at) < millis)
    }
}
