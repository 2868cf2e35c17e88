//! Decides how long a flush through the journal waits for the rest of a burst of appends.
//!
//! A producer that gets five responses at once sends five batches within a fraction of a millisecond. A flush that
//! began with the first would make the other four wait for a second sync. So if the appends between the last two idle
//! times looked like such a burst, the next flush waits briefly for as many batches. A disk that is always busy never
//! waits, and neither does one whose appends come one at a time.

use std::time::Duration;

/// The wait is at most the duration of the last flush divided by this number.
const FLUSH_PART: u32 = 3;
/// A shorter wait is not worth the thread's sleep, so fast disks have none.
const WAIT_MIN: Duration = Duration::from_micros(250);
const WAIT_MAX: Duration = Duration::from_millis(2);
/// A burst takes one flush, or two if it was cut. More flushes in a row come from independent producers.
const BURST_FLUSHES_MAX: u64 = 2;

/// The flushes since the journal's thread was last idle.
#[derive(Debug, Default)]
pub(super) struct Burst {
    flushes: u64,
    batches: u64,
    last_flush: Duration,
}

/// A flush may begin when so many batches are waiting for it, or after this time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Expected {
    pub(super) batches: u64,
    pub(super) within: Duration,
}

impl Burst {
    pub(super) fn on_flushed(&mut self, batches: u64, duration: Duration) {
        self.flushes += 1;
        self.batches += batches;
        self.last_flush = duration;
    }

    /// Begins the next burst, and returns what its first flush waits for.
    pub(super) fn after_idle_time(&mut self) -> Option<Expected> {
        let Self { flushes, batches, last_flush } = std::mem::take(self);
        let within = (last_flush / FLUSH_PART).min(WAIT_MAX);
        (batches > flushes && flushes <= BURST_FLUSHES_MAX && within >= WAIT_MIN)
            .then_some(Expected { batches, within })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(flushes: &[(u64, u64)]) -> Option<Expected> {
        let mut burst = Burst::default();
        flushes
            .iter()
            .for_each(|(batches, micros)| burst.on_flushed(*batches, Duration::from_micros(*micros)));
        let expected = burst.after_idle_time();
        assert_eq!(burst.after_idle_time(), None);
        expected
    }

    #[test]
    fn a_burst_that_took_two_slow_flushes_is_expected_as_a_whole() {
        let within = Duration::from_millis(1);
        assert_eq!(after(&[(1, 3_000), (4, 3_000)]), Some(Expected { batches: 5, within }));
        assert_eq!(after(&[(5, 400_000)]), Some(Expected { batches: 5, within: WAIT_MAX }));
    }

    #[test]
    fn single_batches_steady_loads_and_fast_disks_do_not_wait() {
        assert_eq!((after(&[(1, 3_000); 2]), after(&[(4, 3_000); 3])), (None, None));
        assert_eq!((after(&[(1, 3_000)]), after(&[(5, 300)])), (None, None));
    }
}
