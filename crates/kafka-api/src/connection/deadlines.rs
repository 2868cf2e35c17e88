//! The deadlines of a connection.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// How many bytes a client must send or read within each window, unless it finishes.
const PROGRESS_BYTES_MIN: usize = 64 << 10;
/// When the timer fires if there is no deadline. Firing early does no harm.
const FAR: Duration = Duration::from_secs(24 * 3_600);

/// A window of time in which a client must make progress. Once enough bytes have moved, the next window begins. A
/// client that moves single bytes now and then is disconnected like one that moves none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProgressWindow {
    length: Duration,
    ends: Instant,
    moved: usize,
    bytes_min: usize,
}

impl ProgressWindow {
    pub(crate) fn open(now: Instant, length: Duration) -> Self {
        Self::requiring(PROGRESS_BYTES_MIN, now, length)
    }

    /// Requests that share a slow link must all finish, so a small one needs only a twentieth of its bytes.
    pub(crate) fn for_request(len: usize, now: Instant, length: Duration) -> Self {
        Self::requiring(PROGRESS_BYTES_MIN.min(len / 20), now, length)
    }

    fn requiring(bytes_min: usize, now: Instant, length: Duration) -> Self {
        Self { length, ends: now + length, moved: 0, bytes_min }
    }

    pub(crate) fn reopen(&mut self, now: Instant) {
        *self = Self::requiring(self.bytes_min, now, self.length);
    }

    /// Leaves out a time in which the broker did not read.
    pub(crate) fn postpone(&mut self, time: Duration) {
        self.ends += time;
    }

    /// When the client is disconnected.
    pub(crate) fn ends(&self) -> Instant {
        self.ends
    }

    /// Counts `bytes` as progress. Enough of them begin the next window.
    pub(crate) fn moved(&mut self, now: Instant, bytes: usize) {
        self.moved = self.moved.saturating_add(bytes);
        if self.moved >= self.bytes_min {
            self.reopen(now);
        }
    }
}

/// One timer for all deadlines of a connection. Every request postpones them, so the timer is reset only if a
/// deadline moves closer or after it has fired: it may fire early, never late.
#[derive(Debug)]
pub(crate) struct Timer {
    sleep: Pin<Box<Sleep>>,
}

impl Timer {
    pub(crate) fn new(now: Instant) -> Self {
        Self { sleep: Box::pin(sleep_until(now + FAR)) }
    }

    /// Makes the timer fire at the first of `deadlines`, or earlier.
    pub(crate) fn arm(&mut self, now: Instant, deadlines: impl IntoIterator<Item = Option<Instant>>) {
        let next = deadlines.into_iter().flatten().min().unwrap_or(now + FAR);
        if next < self.sleep.deadline() || self.sleep.is_elapsed() {
            self.sleep.as_mut().reset(next);
        }
    }

    pub(crate) async fn fired(&mut self) {
        self.sleep.as_mut().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn drops_do_not_count_as_progress() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut window = ProgressWindow::open(start, 30 * second);
        for tick in 1..30 {
            window.moved(start + tick * second, 1);
        }
        assert_eq!(window.ends(), start + 30 * second);
        window.moved(start + 29 * second, 64 << 10);
        assert_eq!(window.ends(), start + 59 * second);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_makes_progress_whatever_its_size() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        for (len, enough) in [(100_000, 5_000), (30 << 20, 64 << 10)] {
            let mut window = ProgressWindow::for_request(len, start, 5 * second);
            window.moved(start + second, enough - 1);
            assert_eq!(window.ends(), start + 5 * second);
            window.moved(start + second, 1);
            assert_eq!(window.ends(), start + 6 * second);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_timer_fires_at_the_first_deadline_and_again_when_armed() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut timer = Timer::new(start);
        timer.arm(start, [Some(start + 9 * second), None, Some(start + 5 * second)]);
        timer.arm(start, [Some(start + 7 * second)]);
        timer.fired().await;
        assert_eq!(start.elapsed().as_secs(), 5);
        timer.arm(Instant::now(), [Some(start + 7 * second)]);
        timer.fired().await;
        assert_eq!(start.elapsed().as_secs(), 7);
    }
}
