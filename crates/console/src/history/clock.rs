//! The time axis of the history, which never goes back.
//!
//! The wall clock may be set back, and the monotonic clock stands still while the machine sleeps. With either
//! one alone, the records of an hour could seem to have arrived in ten seconds.

/// A larger lead of the wall clock between two readings is a sleep of the machine, or a step of that clock.
const DRIFT_MAX_MS: i64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The wall clock minus the monotonic one, at the last reading.
    lead: Option<i64>,
    /// The time that the monotonic clock has missed.
    missed: u64,
}

impl Clock {
    /// The time on the axis, from both clocks. All three are in milliseconds.
    pub(super) fn read(&mut self, monotonic: u64, wall: i64) -> u64 {
        let lead = wall.saturating_sub_unsigned(monotonic);
        let step = self.lead.replace(lead).map_or(0, |last| lead.saturating_sub(last));
        if step > DRIFT_MAX_MS {
            self.missed += step.unsigned_abs();
        }
        monotonic + self.missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_counts_and_a_step_back_does_not() {
        let mut clock = Clock::default();
        assert_eq!(clock.read(0, 5_000_000), 0);
        assert_eq!(clock.read(10_000, 5_010_003), 10_000);
        assert_eq!(clock.read(20_000, 8_620_003), 3_620_000, "the machine has slept for an hour");
        assert_eq!(clock.read(30_000, 1_000), 3_630_000, "the wall clock was set back");
        assert_eq!(clock.read(40_000, 11_000), 3_640_000);
    }
}
