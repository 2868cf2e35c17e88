//! Limits the replication rate of the replicas in a topic's `*.replication.throttled.replicas` (KIP-73), so
//! that moves do not crowd out clients. Replicas in sync are never delayed.

use std::ops::RangeInclusive;
use std::time::Duration;

use klamm_log::ThrottledReplicas;
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_types::{BrokerId, PartitionId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The broker setting of the rate at which followers fetch, in bytes a second.
pub(crate) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// The broker setting of the rate at which leaders serve followers, in bytes a second.
pub(crate) const LEADER_RATE: &str = "leader.replication.throttled.rate";

/// An unused allowance is kept for this long.
const BURST: Duration = Duration::from_secs(1);

/// The decision of the throttles on a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Free,
    /// The fetch may be sent, and may ask for this many bytes.
    Granted(u32),
    Held,
}

impl Admission {
    pub(crate) fn granted_bytes(self) -> Option<u32> {
        match self {
            Self::Granted(bytes) => Some(bytes),
            Self::Free | Self::Held => None,
        }
    }
}

/// A token bucket. A caller may take more bytes than the bucket has, and later callers then wait until that
/// debt is paid.
#[derive(Debug)]
pub(crate) struct Throttle(Mutex<Bucket>);

#[derive(Debug)]
struct Bucket {
    /// The bytes that may be taken; a negative number is a debt.
    bytes: i64,
    filled_at: Instant,
}

impl Bucket {
    /// Adds what was earned since the last call, and keeps at most the bytes of `burst`.
    fn fill(&mut self, rate: u64, burst: Duration, now: Instant) {
        let bytes_in = |time: Duration| {
            i64::try_from(u128::from(rate) * time.as_micros() / 1_000_000).unwrap_or(i64::MAX)
        };
        let earned = bytes_in(now.saturating_duration_since(self.filled_at));
        if earned > 0 {
            self.bytes = self.bytes.saturating_add(earned).min(bytes_in(burst));
            self.filled_at = now;
        }
    }
}

impl Throttle {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Bucket { bytes: 0, filled_at: Instant::now() }))
    }

    /// Whether no bytes may be sent now, at `rate` bytes a second.
    pub(crate) fn is_exhausted(&self, rate: u64, now: Instant) -> bool {
        let mut bucket = self.0.lock();
        bucket.fill(rate, BURST, now);
        bucket.bytes <= 0
    }

    /// Takes all bytes in the bucket, within the limits of `bytes`. Returns `None` during a debt.
    pub(crate) fn take_all(
        &self,
        rate: u64,
        burst: Duration,
        bytes: RangeInclusive<u32>,
        now: Instant,
    ) -> Option<u32> {
        let mut bucket = self.0.lock();
        bucket.fill(rate, burst, now);
        if bucket.bytes <= 0 {
            return None;
        }
        let taken = u32::try_from(bucket.bytes).unwrap_or(u32::MAX).clamp(*bytes.start(), *bytes.end());
        bucket.bytes -= i64::from(taken);
        Some(taken)
    }

    pub(crate) fn give_back(&self, bytes: u32) {
        let mut bucket = self.0.lock();
        bucket.bytes = bucket.bytes.saturating_add(bytes.into());
    }

    /// Takes `bytes` that have been sent from the bucket.
    pub(crate) fn take(&self, bytes: usize) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let mut bucket = self.0.lock();
        bucket.bytes = bucket.bytes.saturating_sub(bytes);
    }
}

/// The rate that the metadata sets for `node`, if it limits anything.
pub(crate) fn rate(image: &MetadataImage, node: BrokerId, setting: &str) -> Option<u64> {
    let own = [ConfigResource::Broker(node), ConfigResource::BrokerDefault];
    let set = own.iter().find_map(|resource| image.configs.resource(resource)?.get(setting));
    let rate: i64 = set?.parse().ok()?;
    u64::try_from(rate).ok().filter(|_| rate < i64::MAX)
}

/// Whether the setting names the replica of `partition` on `broker`.
pub(crate) fn names(throttled: &ThrottledReplicas, partition: PartitionId, broker: BrokerId) -> bool {
    match throttled {
        ThrottledReplicas::None => false,
        ThrottledReplicas::All => true,
        ThrottledReplicas::Some(replicas) => replicas.contains(&(partition, broker)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_is_waited_for_and_leisure_is_kept_for_a_second() {
        let throttle = Throttle::new();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        assert!(!throttle.is_exhausted(1000, at(100)));
        throttle.take(1100);
        assert!(throttle.is_exhausted(1000, at(1000)));
        assert!(!throttle.is_exhausted(1000, at(1200)));
        assert!(!throttle.is_exhausted(1000, at(60_000)));
        throttle.take(1000);
        assert!(throttle.is_exhausted(1000, at(60_000)));
        assert!(throttle.is_exhausted(0, at(90_000)));
    }

    #[test]
    fn a_setting_names_replicas() {
        let (one, two) = ((PartitionId(0), BrokerId(1)), (PartitionId(0), BrokerId(2)));
        let some = ThrottledReplicas::Some([one].into());
        assert!(names(&some, one.0, one.1) && !names(&some, two.0, two.1));
        assert!(names(&ThrottledReplicas::All, two.0, two.1));
        assert!(!names(&ThrottledReplicas::None, one.0, one.1));
    }
}
