//! Counts durations for metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in microseconds. One more bucket counts longer durations.
const BOUNDS: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000, 30_000_000,
];

/// A histogram of durations. Threads may add at any time.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    buckets: [AtomicU64; BOUNDS.len() + 1],
    micros: AtomicU64,
}

/// What a histogram had counted at one moment.
#[derive(Clone, PartialEq, Debug)]
pub struct DurationCounts {
    /// The sum of all durations, in seconds.
    pub sum: f64,
    pub count: u64,
    /// The upper bound of each bucket in seconds, and how many durations are in it. The last bound is [`f64::INFINITY`].
    pub buckets: Vec<(f64, u64)>,
}

impl DurationHistogram {
    pub fn add(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let place = BOUNDS.partition_point(|bound| *bound < micros);
        if let Some(bucket) = self.buckets.get(place) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    pub fn counts(&self) -> DurationCounts {
        let bounds = BOUNDS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
        let buckets: Vec<_> =
            bounds.zip(self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed))).collect();
        DurationCounts {
            sum: self.micros.load(Ordering::Relaxed) as f64 / 1e6,
            count: buckets.iter().map(|(_, count)| count).sum(),
            buckets,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_by_their_bounds() {
        let histogram = DurationHistogram::default();
        for micros in [0, 500, 501, 30_000_000, 30_000_001] {
            histogram.add(Duration::from_micros(micros));
        }
        let counts = histogram.counts();
        let filled: Vec<_> = counts.buckets.iter().filter(|(_, count)| *count > 0).copied().collect();
        assert_eq!(filled, [(0.0005, 2), (0.001, 1), (30.0, 1), (f64::INFINITY, 1)]);
        assert_eq!((counts.count, (counts.sum * 1e6).round()), (5, 60_001_002.0));
    }
}
