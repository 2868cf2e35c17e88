//! Decides from a reading of counters each second whether a broker is at its limit. This has no clock and no I/O.

use std::time::Duration;

use klamm_kafka_api::WaitTimes;

/// An interval is busy if this many connections wait on average, or if the node uses all its cores.
const WAITING_MIN: f64 = 4.0;
/// A report covers this many busy intervals, so a burst causes none.
const BUSY_INTERVALS: u32 = 4;
/// An overload ends after this many calm intervals in a row.
const CALM_INTERVALS: u32 = 2;
/// The part of its cores from which a node counts as short of them.
const PROCESSORS_FULL: f64 = 0.85;

/// What a broker lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Processors,
    /// Its disks, its followers, or the links to them.
    Replication,
    Memory,
}

impl Resource {
    pub(crate) const ALL: [Self; 3] = [Self::Processors, Self::Replication, Self::Memory];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Processors => "processors",
            Self::Replication => "replication",
            Self::Memory => "memory",
        }
    }
}

/// Counters since the start, or their growth in a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reading {
    pub(super) time: Duration,
    pub(super) processor_time: Duration,
    pub(super) waits: WaitTimes,
}

impl Reading {
    fn since(&self, earlier: &Self) -> Self {
        let waits = WaitTimes {
            logins: self.waits.logins.saturating_sub(earlier.waits.logins),
            turns: self.waits.turns.saturating_sub(earlier.waits.turns),
            writes: self.waits.writes.saturating_sub(earlier.waits.writes),
            memory: self.waits.memory.saturating_sub(earlier.waits.memory),
        };
        let processor_time = self.processor_time.saturating_sub(earlier.processor_time);
        Self { time: self.time.saturating_sub(earlier.time), processor_time, waits }
    }

    /// How many connections have waited in this period, on average.
    pub(super) fn waiting(&self) -> f64 {
        let WaitTimes { logins, turns, writes, memory } = self.waits;
        (logins + turns + writes + memory).div_duration_f64(self.time)
    }

    pub(super) fn has_queue(&self) -> bool {
        self.waiting() >= WAITING_MIN
    }

    pub(super) fn cores_used(&self) -> f64 {
        self.processor_time.div_duration_f64(self.time)
    }

    /// The first cause, which is not always the longest queue. Without processor time, writes are slow, and the
    /// requests that wait behind slow writes fill the memory.
    pub(super) fn scarce_resource(&self, cores: f64) -> Resource {
        let WaitTimes { logins, turns, writes, memory } = self.waits;
        if self.cores_used() >= PROCESSORS_FULL * cores || logins + turns > writes + memory {
            Resource::Processors
        } else if writes >= memory.min(self.time) {
            Resource::Replication
        } else {
            Resource::Memory
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Unchanged,
    /// The period of a possible report begins.
    Suspected,
    /// The broker was at its limit in this period. The next one begins.
    Overloaded(Reading),
    Calm,
}

#[derive(Debug)]
pub(super) struct Detector {
    last: Reading,
    /// The start of the current period, and the number of its busy intervals.
    period: Option<(Reading, u32)>,
    calm_intervals: u32,
}

impl Detector {
    pub(super) fn new(first: Reading) -> Self {
        Self { last: first, period: None, calm_intervals: 0 }
    }

    pub(super) fn on_reading(&mut self, reading: Reading, cores: f64) -> Verdict {
        let interval = reading.since(&std::mem::replace(&mut self.last, reading));
        if !interval.has_queue() && interval.cores_used() < PROCESSORS_FULL * cores {
            self.calm_intervals = self.calm_intervals.saturating_add(1);
            let ended = self.period.take_if(|_| self.calm_intervals >= CALM_INTERVALS);
            return ended.map_or(Verdict::Unchanged, |_| Verdict::Calm);
        }
        self.calm_intervals = 0;
        let (period, verdict) = match self.period {
            None => ((reading, 0), Verdict::Suspected),
            Some((start, busy)) if busy + 1 < BUSY_INTERVALS => ((start, busy + 1), Verdict::Unchanged),
            Some((start, _)) => ((reading, 0), Verdict::Overloaded(reading.since(&start))),
        };
        self.period = Some(period);
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One letter for the verdict after each second, in which that many connections wait, or `P` uses the core.
    fn verdicts(waiting: &str) -> String {
        let mut reading = Reading::default();
        let mut detector = Detector::new(reading);
        let verdict = |digit: char| {
            reading.time += SECOND;
            match digit.to_digit(10) {
                Some(count) => reading.waits.turns += count * SECOND,
                None => reading.processor_time += SECOND,
            }
            match detector.on_reading(reading, 1.0) {
                Verdict::Unchanged => '.',
                Verdict::Suspected => 's',
                Verdict::Overloaded(_) => 'O',
                Verdict::Calm => 'c',
            }
        };
        waiting.chars().map(verdict).collect()
    }

    #[test]
    fn only_a_lasting_shortage_is_an_overload() {
        assert_eq!(verdicts("3333333333"), "..........");
        assert_eq!(verdicts("PPPPP00"), "s...O.c");
        assert_eq!(verdicts("9999009999"), "s....cs...");
        assert_eq!(verdicts("9999990999000"), "s...O....O.c.");
    }

    #[test]
    fn the_first_cause_is_named() {
        let scarce = |percent: u32, waiting: [u32; 4]| {
            let [logins, turns, writes, memory] = waiting.map(|count| count * SECOND);
            let waits = WaitTimes { logins, turns, writes, memory };
            Reading { time: SECOND, processor_time: SECOND * percent / 100, waits }.scarce_resource(0.5)
        };
        assert_eq!(scarce(49, [0, 1, 15, 200]), Resource::Processors);
        assert_eq!(scarce(30, [600, 1, 0, 0]), Resource::Processors);
        assert_eq!(scarce(10, [0, 1, 15, 200]), Resource::Replication);
        assert_eq!(scarce(10, [0, 1, 0, 200]), Resource::Memory);
    }
}
