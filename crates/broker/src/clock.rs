//! The broker's two clocks.

use std::time::Duration;

use klamm_types::Timestamp;
use tokio::time::Instant;

/// A monotonic clock. Cheap to copy; all copies agree.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The machine's uptime in milliseconds when this clock was created.
    origin: i64,
}

impl Clock {
    /// A clock whose [`now`](Self::now) starts at zero.
    pub fn start() -> Self {
        Self { origin: since_boot() }
    }

    /// Milliseconds since the clock was started. Never jumps or goes back. Used for deadlines, lags and
    /// leases; meaningless on other nodes and after a restart.
    ///
    /// Includes time during which the machine was suspended, so that a lease expires then as well.
    pub fn now(&self) -> Timestamp {
        Timestamp(since_boot() - self.origin)
    }

    /// The instant `timeout` from now, on the clock of [`now`](Self::now).
    pub fn after(&self, timeout: Duration) -> Timestamp {
        self.now().plus_millis(i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX))
    }

    /// The same instant for tokio's timers; now, if it has passed.
    pub fn instant(&self, at: Timestamp) -> Instant {
        let left = at.millis_since(self.now());
        Instant::now() + Duration::from_millis(u64::try_from(left).unwrap_or(0).min(FAR_MS))
    }

    /// Milliseconds since 1970, as records carry them. May jump with the machine's clock.
    pub fn wall(&self) -> Timestamp {
        #[expect(clippy::disallowed_methods, reason = "this is the place where the broker reads the clock")]
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let millis = since_epoch.map_or(0, |since| since.as_millis());
        Timestamp(i64::try_from(millis).unwrap_or(i64::MAX))
    }
}

/// The maximum delay of a timer: one year.
const FAR_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// Milliseconds since the machine was started, suspension included.
fn since_boot() -> i64 {
    i64::try_from(klamm_os::uptime().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_and_timers_end_no_earlier() {
        let clock = Clock::start();
        let before = clock.now();
        assert!((0..1_000).contains(&before.0), "{before}");
        let at = before.plus_millis(5);
        let timer = clock.instant(at);
        while Instant::now() < timer {
            std::thread::yield_now();
        }
        assert!(clock.now() >= at);
        let over = clock.instant(Timestamp(i64::MIN));
        assert!(over <= Instant::now());
        assert!(clock.instant(Timestamp(i64::MAX)) > Instant::now() + Duration::from_secs(3_600));
    }
}
