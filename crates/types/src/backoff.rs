//! Growing pauses between attempts.

use std::time::Duration;

use crate::SplitMix64;

/// Beyond its limit, a pause is the sum of the earlier ones divided by this. So it adds at most 5 % to an outage.
const OUTAGE_DIVISOR: u32 = 20;

/// The pauses between attempts. They double up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    /// See [`slowing_to`](Self::slowing_to).
    ceiling: Duration,
    next: Duration,
    /// The sum of the pauses since the last success.
    waited: Duration,
    jitter: Option<SplitMix64>,
}

impl Backoff {
    /// Pauses from `first` up to `limit`.
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit, ceiling: limit, next: first, waited: Duration::ZERO, jitter: None }
    }

    /// 5 ms up to 200 ms, and up to 1 s in a long outage. The first pauses are short because a failover waits for
    /// them.
    pub const fn between_nodes() -> Self {
        Self::new(Duration::from_millis(5), Duration::from_millis(200)).slowing_to(Duration::from_secs(1))
    }

    /// Allows about twenty attempts at the limit. After them, the pauses grow slowly up to `ceiling`.
    #[must_use]
    pub const fn slowing_to(self, ceiling: Duration) -> Self {
        Self { ceiling, ..self }
    }

    /// Shortens each pause by up to half, so that callers that have failed together do not return together.
    #[must_use]
    pub const fn with_jitter(self, seed: u64) -> Self {
        Self { jitter: Some(SplitMix64::new(seed)), ..self }
    }

    /// The pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        let full = self.next.min(self.limit).max((self.waited / OUTAGE_DIVISOR).min(self.ceiling));
        self.next = full.saturating_mul(2);
        let jitter = self.jitter.as_mut().map(|random| random.duration_below(full / 2));
        let pause = full.saturating_sub(jitter.unwrap_or_default());
        self.waited = self.waited.saturating_add(pause);
        pause
    }

    /// An attempt has succeeded: the next pause is the first again.
    pub fn reset(&mut self) {
        self.next = self.first;
        self.waited = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_outage_slows_the_attempts_and_jitter_spreads_them() {
        let pauses = |seed| {
            let mut backoff = Backoff::between_nodes().with_jitter(seed);
            (0..200).map(|_| backoff.next_pause().as_millis()).collect::<Vec<_>>()
        };
        assert!(pauses(1)[6..20].iter().all(|pause| (100..=200).contains(pause)));
        assert!(pauses(1)[100..].iter().all(|pause| (500..=1_000).contains(pause)));
        assert_ne!(pauses(1), pauses(2));
    }

    #[test]
    fn pauses_double_up_to_the_limit_and_start_again() {
        let mut backoff = Backoff::between_nodes();
        let pauses: Vec<_> = (0..8).map(|_| backoff.next_pause().as_millis()).collect();
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 200, 200]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 5);
    }
}
