//! The metrics of the share partitions that a broker serves.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_broker::metrics::Counter;
use klamm_coordinator::share::partition::{Acknowledgement, AcquiredRange, Now, PartitionStats};
use klamm_types::TopicPartition;

use super::served::{Active, ServedPartition};

/// Counts since the start of the broker. Offsets without a record that lie inside a batch count as records.
#[derive(Debug, Default)]
pub struct ShareMetrics {
    /// Records that members have acquired.
    pub deliveries: Counter,
    /// Acquired records that had been delivered before.
    pub redeliveries: Counter,
    /// Acknowledged records, by the number of the type: gap, accept, release, reject, renew.
    pub acknowledgements: [Counter; 5],
    /// Records whose lock has expired, as of the last [overview](super::SharePartitions::overview).
    pub expired: Counter,
    /// Records that were rejected or delivered too often, as of the last overview.
    pub given_up: Counter,
    pub loads: Counter,
    pub state_writes: Counter,
    /// Reads and writes to which no share coordinator has responded in time.
    pub state_timeouts: Counter,
    pub(super) sessions: AtomicUsize,
}

impl ShareMetrics {
    /// The share sessions that are open now.
    pub fn sessions(&self) -> usize {
        self.sessions.load(Ordering::Relaxed)
    }

    pub(super) fn count_deliveries(&self, acquired: &[AcquiredRange]) {
        let length = |range: &AcquiredRange| range.first.distance_to(range.last) + 1;
        self.deliveries.add(acquired.iter().map(length).sum());
        self.redeliveries.add(acquired.iter().filter(|range| range.delivery_count > 1).map(length).sum());
    }

    /// Counts the records of acknowledgements, which must have been validated.
    pub(super) fn count_acknowledgements(&self, acknowledgements: &[Acknowledgement<'_>]) {
        let mut counts = [0_u64; 5];
        for range in acknowledgements {
            let each = if range.types.len() == 1 { range.first.distance_to(range.last) + 1 } else { 1 };
            for code in range.types {
                counts[usize::from(code.unsigned_abs())] += each;
            }
        }
        for (counter, count) in self.acknowledgements.iter().zip(counts).filter(|(_, count)| *count > 0) {
            counter.add(count);
        }
    }

    /// Adds the records that a share partition has expired or given up since the last call. Returns the share
    /// partition's current numbers.
    pub(super) fn count_totals(&self, active: &mut Active, now: Now) -> PartitionStats {
        let stats = active.machine.stats(now);
        let [expired, given_up] =
            std::mem::replace(&mut active.counted, [stats.expired_total, stats.given_up_total]);
        self.expired.add(stats.expired_total - expired);
        self.given_up.add(stats.given_up_total - given_up);
        stats
    }
}

/// The share partitions of a broker at one moment.
#[derive(Clone, Debug, Default)]
pub struct ShareOverview {
    pub loading: usize,
    pub active: usize,
    /// A limited number of the active share partitions, sorted by group, topic id and partition.
    pub listed: Vec<SharePartitionView>,
}

#[derive(Clone, Debug)]
pub struct SharePartitionView {
    pub group: Arc<str>,
    pub partition: TopicPartition,
    pub stats: PartitionStats,
}

impl ShareOverview {
    pub(super) fn new(mut all: Vec<Arc<ServedPartition>>, listed_max: usize) -> Self {
        all.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let mut overview = Self::default();
        for served in all {
            let stats = match served.lock().active() {
                Ok(Some(active)) => served.service.metrics.count_totals(active, served.service.now()),
                Ok(None) => {
                    overview.loading += 1;
                    continue;
                }
                Err(_) => continue,
            };
            overview.active += 1;
            if overview.listed.len() < listed_max {
                let group = Arc::clone(&served.key.group);
                overview.listed.push(SharePartitionView {
                    group,
                    partition: served.replica.partition().clone(),
                    stats,
                });
            }
        }
        overview
    }
}
