//! Limits how fast this broker copies for replicas that moves add. The controller sends the rate.
//!
//! Producers feel bursts more than the rate. So a fetch gets its bytes before it is sent, and only what has
//! been earned since the last one: many small responses on a short link, and larger ones on a long link.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::HashMap;
use klamm_types::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::throttle::{Admission, Throttle};
use super::wire::PartitionKey;
use crate::partition::PartitionHandle;

/// The bounds of the size of a response. Each response costs a sync.
const GRANT_BYTES: RangeInclusive<u32> = 128 << 10..=1 << 20;
/// An unused allowance is kept for this long.
const BURST: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct MoveThrottle {
    /// The rate in bytes a second. It is 0, which means no limit, until a controller has sent one.
    rate: AtomicU64,
    bucket: Throttle,
    copied_bytes: AtomicU64,
    /// The log end of each partition's leader in its last response.
    leader_ends: Mutex<HashMap<PartitionKey, Offset>>,
}

impl MoveThrottle {
    pub(super) fn new() -> Self {
        Self {
            rate: AtomicU64::new(0),
            bucket: Throttle::new(),
            copied_bytes: AtomicU64::new(0),
            leader_ends: Mutex::default(),
        }
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.rate.store(bytes_per_second, Ordering::Relaxed);
    }

    /// The bytes that moves have copied since the start of the broker.
    pub(crate) fn copied_bytes(&self) -> u64 {
        self.copied_bytes.load(Ordering::Relaxed)
    }

    /// Forgets the log ends of the leaders. The load reporter calls this when no replica moves.
    pub(crate) fn forget_partitions(&self) {
        self.leader_ends.lock().clear();
    }

    pub(super) fn admit(&self, now: Instant) -> Admission {
        match self.rate.load(Ordering::Relaxed) {
            0 => Admission::Free,
            rate => match self.bucket.take_all(rate, BURST, GRANT_BYTES, now) {
                // The rate is so high that only `replica.fetch.max.bytes` needs to limit the response.
                Some(bytes) if bytes == *GRANT_BYTES.end() => {
                    self.bucket.give_back(bytes);
                    Admission::Free
                }
                Some(bytes) => Admission::Granted(bytes),
                None => Admission::Held,
            },
        }
    }

    /// Charges what a response has copied in place of what its fetch was granted.
    pub(super) fn settle(&self, granted_bytes: Option<u32>, copied_bytes: usize) {
        if self.rate.load(Ordering::Relaxed) > 0 {
            self.bucket.take(copied_bytes);
            self.bucket.give_back(granted_bytes.unwrap_or(0));
        }
    }

    /// Counts a response of `bytes`, and returns how many of them count against the rate. What producers have
    /// added since the last response does not count, so that the replica catches up at any rate.
    pub(super) fn count(
        &self,
        partition: &PartitionHandle,
        bytes: usize,
        leader_end: Option<Offset>,
    ) -> usize {
        let before =
            leader_end.and_then(|end| self.leader_ends.lock().insert(PartitionKey::of(partition), end));
        let grown =
            before.zip(leader_end).map_or(0, |(before, end)| (end.0 - before.0).max(0).unsigned_abs());
        let log = partition.log();
        let offsets = log.local_start_offset().distance_to(log.log_end_offset());
        let produced =
            (u128::from(log.size_bytes()) * u128::from(grown)).checked_div(offsets.into()).unwrap_or(0);
        let backlog = bytes.saturating_sub(usize::try_from(produced).unwrap_or(usize::MAX));
        self.copied_bytes.fetch_add(backlog as u64, Ordering::Relaxed);
        backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the responses in ten seconds, for one partition whose fetches take `round_trip`.
    fn responses(rate: u64, round_trip: Duration) -> Vec<u32> {
        let throttle = MoveThrottle::new();
        throttle.set_rate(rate);
        let start = Instant::now();
        let mut now = start;
        let mut sizes = Vec::new();
        while now < start + Duration::from_secs(10) {
            now += round_trip;
            let admission = throttle.admit(now);
            if admission != Admission::Held {
                let size = admission.granted_bytes().unwrap_or(4 << 20);
                throttle.settle(admission.granted_bytes(), size as usize);
                sizes.push(size);
            }
        }
        sizes
    }

    #[test]
    fn responses_are_as_small_as_the_link_allows_at_the_rate() {
        for (round_trip_ms, size_max) in [(1, 128 << 10), (80, 700 << 10)] {
            let sizes = responses(8 << 20, Duration::from_millis(round_trip_ms));
            assert!(sizes.iter().all(|size| *size <= size_max), "{sizes:?}");
            assert!((79 << 20..81 << 20).contains(&sizes.iter().sum::<u32>()), "{sizes:?}");
        }
    }

    #[test]
    fn a_high_rate_leaves_the_size_to_the_settings() {
        let sizes = responses(40 << 20, Duration::from_millis(80));
        assert!((380 << 20..420 << 20).contains(&sizes.iter().sum::<u32>()), "{sizes:?}");
    }
}
