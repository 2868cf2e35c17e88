//! Notices that the syncs or the throughput of a disk limit the rate of producers. That is no fault, so it is not a finding.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::BrokerId;
use tokio::time::{Instant, sleep, timeout};

use crate::activity::{ActivityReader, BrokerActivity, FlushCounts};
use crate::cluster::Cluster;

/// How long the brokers' counters are watched.
const WATCH_TIME: Duration = Duration::from_millis(400);
/// How long that may take with both readings.
const PATIENCE: Duration = Duration::from_secs(1);
/// A disk that flushes for a smaller share of the time has room for more flushes.
const BUSY_SHARE_MIN: f64 = 0.6;
/// With shorter flushes, the processors and the network count as much as the disk.
const FLUSH_TIME_MIN: Duration = Duration::from_millis(1);
/// A larger flush spends its time on the bytes, so larger batches would not help.
const FLUSH_BYTES_MAX: u64 = 256 << 10;
/// The usual number of disks that store each byte.
const REPLICAS: u64 = 3;

type Reading = BTreeMap<BrokerId, BrokerActivity>;

/// The disks that limit producers.
#[derive(Debug, Default, PartialEq)]
pub struct DiskLimits {
    /// The brokers with a disk at its throughput cap, which is given in bytes per second.
    pub caps: BTreeMap<BrokerId, u64>,
    /// This leaves out the brokers in `caps`, whose syncs are slow for that reason.
    pub syncs: Vec<SyncBound>,
}

/// A broker whose disk is busy with small flushes, for which producers wait.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SyncBound {
    pub broker: BrokerId,
    /// The share of the time in which the disk was flushing, from 0 to 1.
    pub busy_share: f64,
    /// The mean duration of its flushes.
    pub flush_time: Duration,
    /// The mean duration of the Produce requests of all brokers, since a leader also waits for its followers.
    pub write_time: Duration,
}

impl DiskLimits {
    /// The name of the section about `caps` in the manual.
    pub const CAP_CODE: &str = "volume-bound";

    /// Watches the brokers for a moment. Returns nothing if one of them is late, or if the counters are denied.
    pub async fn watch(cluster: Cluster) -> Self {
        let watched = async {
            // The reader takes the brokers from the last metadata.
            cluster.metadata(Some(&[])).await.ok()?;
            let mut reader = ActivityReader::new(cluster);
            reader.begin_round();
            let before = read(&mut reader).await;
            let begun = Instant::now();
            sleep(WATCH_TIME).await;
            let after = read(&mut reader).await;
            Some(Self::between(&before, &after, begun.elapsed()))
        };
        timeout(PATIENCE, watched).await.ok().flatten().unwrap_or_default()
    }

    fn between(before: &Reading, after: &Reading, elapsed: Duration) -> Self {
        let caps: BTreeMap<_, _> =
            after.iter().filter_map(|(id, broker)| Some((*id, broker.reached_cap?))).collect();
        let mut syncs = SyncBound::between(before, after, elapsed);
        syncs.retain(|bound| !caps.contains_key(&bound.broker));
        Self { caps, syncs }
    }

    pub fn retain_brokers(&mut self, is_wanted: impl Fn(BrokerId) -> bool) {
        self.caps.retain(|broker, _| is_wanted(*broker));
        self.syncs.retain(|bound| is_wanted(bound.broker));
    }
}

impl SyncBound {
    /// The name of its section in the manual.
    pub const CODE: &str = "sync-bound";

    fn between(before: &Reading, after: &Reading, elapsed: Duration) -> Vec<Self> {
        let pairs: Vec<_> = after
            .iter()
            .filter_map(|(id, after)| Some((*id, before.get(id)?, after)))
            .filter(|(_, before, after)| before.traffic.origin == after.traffic.origin)
            .collect();
        let growth = |value: fn(&BrokerActivity) -> u64| -> u64 {
            pairs.iter().map(|(_, before, after)| value(after).saturating_sub(value(before))).sum()
        };
        let writes = growth(|broker| broker.latencies.values.iter().skip(1).sum());
        let write_micros = growth(|broker| broker.latencies.values.first().copied().unwrap_or(0));
        let bytes = growth(|broker| broker.traffic.values.get(1).copied().unwrap_or(0));
        // The brokers do not report the bytes of each disk, so these are taken to be spread evenly.
        let disks = pairs.iter().map(|(_, _, after)| after.flushes.len() as u64).sum::<u64>();
        let bytes = bytes.saturating_mul(REPLICAS) / disks.max(REPLICAS);
        let Some(write_time) = write_micros.checked_div(writes).map(Duration::from_micros) else {
            return Vec::new();
        };
        let of_disk = |broker: BrokerId, before: &FlushCounts, after: &FlushCounts| {
            let flushes = after.count.checked_sub(before.count)?;
            let micros = after.micros.checked_sub(before.micros)?;
            let flush_time = Duration::from_micros(micros.checked_div(flushes)?);
            // Several threads may flush at a time.
            let busy_share = Duration::from_micros(micros).div_duration_f64(elapsed).min(1.0);
            // A write that is quicker than a flush has not waited for one.
            let is_bound = busy_share >= BUSY_SHARE_MIN
                && (FLUSH_TIME_MIN..=write_time).contains(&flush_time)
                && bytes / flushes <= FLUSH_BYTES_MAX;
            is_bound.then_some(Self { broker, busy_share, flush_time, write_time })
        };
        let of_broker = |(id, before, after): &(BrokerId, &BrokerActivity, &BrokerActivity)| {
            before.flushes.iter().zip(&after.flushes).find_map(|(before, after)| of_disk(*id, before, after))
        };
        pairs.iter().filter_map(of_broker).collect()
    }
}

async fn read(reader: &mut ActivityReader) -> Reading {
    reader.brokers().await.into_iter().filter_map(|(id, activity)| Some((id, activity?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::activity::Counters;

    /// What a broker has counted in a second: its writes and its flushes as a number and the microseconds of each.
    fn broker(writes: (u64, u64), bytes: u64, flushes: (u64, u64)) -> BrokerActivity {
        BrokerActivity {
            traffic: Counters { origin: 1, values: vec![0, bytes, 0] },
            latencies: Counters { origin: 1, values: vec![writes.0 * writes.1, writes.0] },
            latency_bounds: vec![f64::INFINITY],
            flushes: vec![
                FlushCounts::default(),
                FlushCounts { count: flushes.0, micros: flushes.0 * flushes.1 },
            ],
            reached_cap: None,
            on_disk: 0,
        }
    }

    fn bound(brokers: &[BrokerActivity]) -> Vec<i32> {
        let after: Reading = (1..).map(BrokerId).zip(brokers.iter().cloned()).collect();
        let before = after.keys().map(|id| (*id, broker((0, 0), 0, (0, 0)))).collect();
        SyncBound::between(&before, &after, Duration::from_secs(1)).iter().map(|one| one.broker.0).collect()
    }

    #[test]
    fn the_slow_disk_of_a_follower_is_named() {
        let leader = broker((700, 7_000), 10 << 20, (700, 300));
        assert_eq!(bound(&[leader, broker((0, 0), 0, (280, 3_400))]), [2]);
    }

    #[test]
    fn a_disk_at_its_cap_is_not_blamed_for_its_syncs() {
        let busy = broker((700, 7_000), 10 << 20, (280, 3_400));
        let capped = BrokerActivity { reached_cap: Some(25 << 20), ..busy.clone() };
        let after = Reading::from([(BrokerId(1), capped), (BrokerId(2), busy)]);
        let before = after.keys().map(|id| (*id, broker((0, 0), 0, (0, 0)))).collect();
        let limits = DiskLimits::between(&before, &after, Duration::from_secs(1));
        assert_eq!(limits.caps, BTreeMap::from([(BrokerId(1), 25 << 20)]));
        assert_eq!(limits.syncs.iter().map(|bound| bound.broker).collect::<Vec<_>>(), [BrokerId(2)]);
    }

    #[test]
    fn the_bytes_of_a_large_cluster_are_not_taken_for_those_of_one_disk() {
        assert_eq!(bound(&vec![broker((700, 7_000), 10 << 20, (280, 3_400)); 12]).len(), 12);
    }

    #[test]
    fn other_limits_are_not_taken_for_syncs() {
        assert_eq!(bound(&[broker((700, 7_000), 10 << 20, (280, 3_400))]), [1]);
        for (why, broker) in [
            ("nothing is written", broker((0, 0), 0, (280, 3_400))),
            ("the disk is mostly idle", broker((100, 4_000), 1 << 20, (100, 3_400))),
            ("the syncs are quick", broker((7_000, 900), 10 << 20, (3_000, 300))),
            ("the writes do not wait", broker((700, 200), 10 << 20, (280, 3_400))),
            ("the flushes are large", broker((200, 25_000), 200 << 20, (80, 12_000))),
            ("it has restarted", {
                let mut restarted = broker((700, 7_000), 10 << 20, (280, 3_400));
                restarted.traffic.origin = 2;
                restarted
            }),
        ] {
            assert!(bound(&[broker]).is_empty(), "{why}");
        }
    }
}
