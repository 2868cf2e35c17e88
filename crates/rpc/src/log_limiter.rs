//! Rate-limits log lines that remote peers can trigger.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Allows one log line per interval, and counts the suppressed ones.
///
/// For lines that a remote peer can trigger: invalid requests must not fill the disk.
#[derive(Debug)]
pub struct LogLimiter {
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When the next line may be written; at once if there was none yet.
    next: Option<Instant>,
    held_back: u64,
}

impl LogLimiter {
    /// One line per `interval`.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, state: Mutex::new(State { next: None, held_back: 0 }) }
    }

    /// Whether a line may be written now: returns how many were suppressed since the last one, or `None` to suppress
    /// this one.
    pub fn take(&self) -> Option<u64> {
        self.take_at(Instant::now())
    }

    fn take_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if state.next.is_some_and(|next| now < next) {
            state.held_back += 1;
            return None;
        }
        state.next = Some(now + self.interval);
        Some(std::mem::take(&mut state.held_back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_counts_the_suppressed_ones() {
        let budget = LogLimiter::new(Duration::from_secs(10));
        let start = Instant::now();
        let at = |seconds| budget.take_at(start + Duration::from_secs(seconds));
        assert_eq!(at(0), Some(0));
        assert_eq!([at(1), at(9)], [None, None]);
        assert_eq!(at(10), Some(2));
        assert_eq!(at(11), None);
        assert_eq!(at(70), Some(1));
    }
}
