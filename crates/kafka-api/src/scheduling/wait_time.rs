//! Adds up the time that connections spend in a queue.

use std::time::Duration;

use tokio::time::Instant;

/// Waits that have not ended count too, so a queue that does not move at all still shows.
#[derive(Debug, Default)]
pub(super) struct WaitTime {
    before: Duration,
    /// The length of the queue and the time of its last change, unless it is empty.
    current: Option<(u32, Instant)>,
}

impl WaitTime {
    pub(super) fn set_len(&mut self, len: usize) {
        let now = Instant::now();
        self.before = self.until(now);
        self.current = (len > 0).then(|| (u32::try_from(len).unwrap_or(u32::MAX), now));
    }

    pub(super) fn total(&self) -> Duration {
        self.until(Instant::now())
    }

    fn until(&self, now: Instant) -> Duration {
        let current = self.current.map_or(Duration::ZERO, |(len, since)| (now - since).saturating_mul(len));
        self.before.saturating_add(current)
    }
}
