//! Keeps retries between nodes from adding to the load that may have caused them.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use klamm_types::Backoff;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Gives `backoff` a jitter that differs from call to call and from node to node.
pub fn jittered(backoff: Backoff) -> Backoff {
    backoff.with_jitter(RandomState::new().hash_one(0))
}

/// A token bucket that limits the retries of many callers together. A backoff limits only those of one.
#[derive(Debug)]
pub struct RetryBudget {
    burst: u32,
    interval: Duration,
    /// When the bucket is full again.
    full_at: Mutex<Instant>,
}

impl RetryBudget {
    /// Allows `burst` retries at once, and then one in each `interval`.
    pub fn new(burst: u32, interval: Duration) -> Self {
        Self { burst, interval, full_at: Mutex::new(Instant::now()) }
    }

    /// Returns whether a retry is allowed now, and counts it if so.
    pub fn try_take(&self) -> bool {
        let now = Instant::now();
        let mut full_at = self.full_at.lock();
        let later = now.max(*full_at) + self.interval;
        let is_allowed = later <= now + self.interval * self.burst;
        if is_allowed {
            *full_at = later;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_budget_refills_at_its_rate_up_to_its_burst() {
        let budget = RetryBudget::new(3, Duration::from_secs(1));
        for (seconds, allowed) in [(0, 3), (2, 2), (60, 3)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!((0..10).filter(|_| budget.try_take()).count(), allowed);
        }
    }
}
