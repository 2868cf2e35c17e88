//! The arithmetic of quotas, as in Kafka. `now` is the time since any fixed instant, and limits are per
//! second.

use std::collections::VecDeque;
use std::time::Duration;

/// The longest throttle time. Without it, one large request under a tiny quota would block its client for
/// years.
const THROTTLE_MAX: Duration = Duration::from_secs(300);

fn throttle_time(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(THROTTLE_MAX, |time| time.min(THROTTLE_MAX))
}

/// The time over which usage is averaged.
#[derive(Clone, Copy, Debug)]
pub struct QuotaWindow {
    pub samples: u32,
    pub sample_time: Duration,
}

impl QuotaWindow {
    fn length(self) -> Duration {
        self.sample_time.saturating_mul(self.samples)
    }

    /// The time after which earlier usage has no effect.
    pub fn retention(self) -> Duration {
        self.length().saturating_add(THROTTLE_MAX)
    }
}

/// A rate over a sliding window (KIP-13).
#[derive(Debug, Default)]
pub struct SampledRate {
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    first: Duration,
    last: Duration,
    amount: f64,
}

impl SampledRate {
    /// Adds `amount`, and returns how long the client must pause for its rate to fall to `limit`.
    pub fn record(&mut self, now: Duration, window: QuotaWindow, limit: f64, amount: f64) -> Duration {
        match self.samples.back_mut() {
            Some(sample) if now.saturating_sub(sample.first) < window.sample_time => {
                sample.last = now;
                sample.amount += amount;
            }
            _ => self.samples.push_back(Sample { first: now, last: now, amount }),
        }
        throttle_time(-self.remaining(now, window, limit) / limit)
    }

    /// How much may be added now without exceeding `limit`; negative if it is exceeded.
    pub fn remaining(&mut self, now: Duration, window: QuotaWindow, limit: f64) -> f64 {
        self.samples.retain(|sample| now.saturating_sub(sample.last) < window.length());
        let measured = self.samples.front().map_or(Duration::ZERO, |oldest| now.saturating_sub(oldest.first));
        // The time before the first sample counts as idle, or the first request would have an infinite rate.
        let least = window.length().saturating_sub(window.sample_time).max(window.sample_time);
        // Only whole samples are added, so that the allowance grows steadily while the window fills.
        let seconds = if measured < least {
            least.as_secs_f64() + measured.as_secs_f64() % window.sample_time.as_secs_f64()
        } else {
            measured.as_secs_f64()
        };
        limit * seconds - self.samples.iter().map(|sample| sample.amount).sum::<f64>()
    }
}

/// A bucket that holds the tokens of one window, and may be overdrawn (KIP-599).
#[derive(Debug, Default)]
pub struct TokenBucket {
    taken: f64,
    updated: Duration,
}

impl TokenBucket {
    /// Takes `amount` tokens, and returns how long the bucket stays overdrawn.
    pub fn take(&mut self, now: Duration, window: QuotaWindow, limit: f64, amount: f64) -> Duration {
        let refilled = limit * now.saturating_sub(self.updated).as_secs_f64();
        self.taken =
            ((self.taken - refilled).max(0.0) + amount).min(limit * window.retention().as_secs_f64());
        self.updated = self.updated.max(now);
        throttle_time(self.taken / limit - window.length().as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const WINDOW: QuotaWindow = QuotaWindow { samples: 11, sample_time: SECOND };

    #[test]
    fn a_burst_beyond_ten_seconds_of_quota_is_throttled() {
        let mut rate = SampledRate::default();
        assert_eq!(rate.record(SECOND, WINDOW, 1e6, 10e6), Duration::ZERO);
        assert_eq!(rate.record(SECOND, WINDOW, 1e6, 5e6), 5 * SECOND);
        assert_eq!(rate.remaining(12 * SECOND, WINDOW, 1e6), 10e6);
        assert_eq!(rate.record(12 * SECOND, WINDOW, f64::MIN_POSITIVE, 1e9), THROTTLE_MAX);
    }

    #[test]
    fn a_client_that_sends_as_fast_as_it_may_gets_its_quota() {
        let (mut rate, mut now, mut sent) = (SampledRate::default(), Duration::ZERO, 0.0);
        while now < 300 * SECOND {
            now += rate.record(now, WINDOW, 1e6, 1e4) + Duration::from_millis(1);
            sent += 1e4;
        }
        assert!((270e6..330e6).contains(&sent), "{sent}");
    }

    #[test]
    fn small_requests_stay_near_the_quota_in_every_window() {
        let (mut rate, mut now, mut sent) = (SampledRate::default(), Duration::ZERO, VecDeque::new());
        while now < 300 * SECOND {
            sent.push_back(now);
            while now - sent[0] >= 11 * SECOND {
                sent.pop_front();
            }
            // In Kafka's formula, samples drift against the window after some minutes, until twelve of them
            // count.
            let bytes_max = if now < 120 * SECOND { 11.5e6 } else { 12e6 };
            assert!(sent.len() as f64 * 1e4 < bytes_max, "{} requests before {now:?}", sent.len());
            now += rate.record(now, WINDOW, 1e6, 1e4) + Duration::from_millis(1);
        }
    }

    #[test]
    fn an_overdrawn_bucket_refills_at_its_rate() {
        let mut bucket = TokenBucket::default();
        assert_eq!(bucket.take(SECOND, WINDOW, 2.0, 22.0), Duration::ZERO);
        assert_eq!(bucket.take(SECOND, WINDOW, 2.0, 10.0), 5 * SECOND);
        assert_eq!(bucket.take(4 * SECOND, WINDOW, 2.0, 0.0), 2 * SECOND);
        assert_eq!(bucket.take(999 * SECOND, WINDOW, 2.0, 24.0), SECOND);
    }
}
