//! Spreads background work over time while clients wait for flushes.
//!
//! The checkpoints of all logs are due at the same moment, and each needs several syncs. If they all began then, the
//! flushes of producers would queue behind them.

use std::time::Duration;

/// The longest time between the starts of two chores.
const PAUSE_MAX: Duration = Duration::from_millis(40);
/// The pauses are so short that any number of chores begins within this time: half the default interval of checkpoints.
const SPREAD: Duration = Duration::from_secs(30);
/// There are no pauses if no flush has begun for this long.
const IN_DEMAND: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct ChorePace {
    last_flush: Option<Duration>,
    next_start: Option<Duration>,
    /// By when the chores that wait should have begun; `None` if the last one has left none behind.
    deadline: Option<Duration>,
}

impl ChorePace {
    pub(crate) fn on_flush(&mut self, now: Duration) {
        self.last_flush = Some(now);
    }

    /// Until when the next chore must wait; `None` if it may begin.
    pub(crate) fn paused_until(&self, now: Duration) -> Option<Duration> {
        let until = self.next_start?.min(self.last_flush? + IN_DEMAND);
        (now < until).then_some(until)
    }

    /// A chore begins, and leaves `waiting` others in the queue.
    pub(crate) fn on_chore(&mut self, now: Duration, waiting: usize) {
        let deadline = self.deadline.unwrap_or(now + SPREAD);
        let share = deadline.saturating_sub(now) / u32::try_from(waiting.max(1)).unwrap_or(u32::MAX);
        self.next_start = Some(now + share.min(PAUSE_MAX));
        self.deadline = (waiting > 0).then_some(deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long it takes until `count` chores have begun.
    fn time_of(pace: &mut ChorePace, start: Duration, count: usize, has_flushes: bool) -> Duration {
        let mut now = start;
        for waiting in (0..count).rev() {
            if has_flushes {
                pace.on_flush(now);
            }
            now = pace.paused_until(now).unwrap_or(now);
            pace.on_chore(now, waiting);
        }
        now.saturating_sub(start)
    }

    #[test]
    fn chores_are_spread_but_any_number_of_them_begins_in_time() {
        let mut pace = ChorePace::default();
        let start = Duration::ZERO;
        assert_eq!(time_of(&mut pace, start, 100_000, true), SPREAD);
        assert_eq!(time_of(&mut pace, start + SPREAD * 2, 101, true), PAUSE_MAX * 100);
    }

    #[test]
    fn chores_do_not_wait_on_a_disk_without_flushes() {
        let mut pace = ChorePace::default();
        let start = Duration::ZERO;
        assert_eq!(time_of(&mut pace, start, 100, false), Duration::ZERO);
        pace.on_flush(start);
        assert_eq!(time_of(&mut pace, start, 100, false), IN_DEMAND);
    }
}
