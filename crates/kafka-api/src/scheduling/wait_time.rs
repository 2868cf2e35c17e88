//! Adds up the time that connections spend in a queue.

use std::time::Duration;

use tokio::time::Instant;

/// Waits that have not ended count too, so a queue that does not move at all still shows.
#[derive(Debug, Default)]
pub(super) struct WaitTime {
    delay: Duration,
    before: Duration,
    /// The length of the queue and the time from which that counts, unless it is empty.
    current: Option<(u32, Instant)>,
}

impl WaitTime {
    /// Counts only once the queue has not been empty for `delay`.
    pub(super) fn after(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    pub(super) fn set_len(&mut self, len: usize) {
        let now = Instant::now();
        self.before = self.until(now);
        let since = self.current.map_or(now + self.delay, |(_, since)| since.max(now));
        self.current = (len > 0).then(|| (u32::try_from(len).unwrap_or(u32::MAX), since));
    }

    pub(super) fn total(&self) -> Duration {
        self.until(Instant::now())
    }

    fn until(&self, now: Instant) -> Duration {
        let current = self
            .current
            .map_or(Duration::ZERO, |(len, since)| now.saturating_duration_since(since).saturating_mul(len));
        self.before.saturating_add(current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_queue_that_outlasts_the_delay_counts() {
        let mut time = WaitTime::after(Duration::from_secs(2));
        for len in [9, 9, 0, 9, 5, 3, 1, 0] {
            time.set_len(len);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(time.total(), Duration::from_secs(4));
    }
}
