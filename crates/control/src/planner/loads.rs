//! Keeps the sizes of logs and disks that brokers report to the active controller, for the planner's rules.

use std::collections::BTreeMap;

use klamm_metadata::MetadataImage;
use klamm_types::{BrokerId, PartitionId, Timestamp, TopicId};

use super::Key;

/// How long a broker's reported copy rate stays valid. Brokers report every second while replicas move.
const RATE_LIFETIME_MS: i64 = 3_000;

/// A broker's periodic report about its disks and logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadReport {
    pub broker: BrokerId,
    /// The size of the broker's disks, or 0 if it is unknown.
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    /// Whether `sizes` includes every partition that the broker leads.
    pub is_complete: bool,
    /// The sizes of the logs that the broker leads, and of those that it is copying for moves.
    pub sizes: Vec<(TopicId, PartitionId, u64)>,
    /// The time since the broker's last report.
    pub window_ms: u32,
    /// The bytes that the broker has fetched for moves in that time.
    pub copied_bytes: u64,
}

impl LoadReport {
    fn bytes_per_second(&self) -> u64 {
        self.copied_bytes.saturating_mul(1_000) / u64::from(self.window_ms.max(1))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Disk {
    pub(super) capacity: u64,
    pub(super) free: u64,
}

/// How much of a partition a new replica has copied, and when that last changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CopyProgress {
    pub(super) bytes: u64,
    pub(super) changed_at: Timestamp,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Loads {
    /// The disks of the brokers that have sent a complete report.
    disks: BTreeMap<BrokerId, Disk>,
    /// The size of each partition on its leader, indexed by the partition's number.
    sizes: BTreeMap<TopicId, Vec<Option<u64>>>,
    copies: BTreeMap<(Key, BrokerId), CopyProgress>,
    /// Each broker's copy rate in bytes a second, and when the broker reported it.
    rates: BTreeMap<BrokerId, (u64, Timestamp)>,
}

impl Loads {
    pub(super) fn on_report(&mut self, image: &MetadataImage, report: &LoadReport, now: Timestamp) {
        let broker = report.broker;
        if report.is_complete || self.disks.contains_key(&broker) {
            self.disks.insert(broker, Disk { capacity: report.capacity_bytes, free: report.free_bytes });
        }
        self.rates.insert(broker, (report.bytes_per_second(), now));
        for &(topic, partition, bytes) in &report.sizes {
            let Some(known) = image.topics.partition(topic, partition) else { continue };
            if known.adding.contains(&broker) {
                let new = CopyProgress { bytes, changed_at: now };
                let copy = self.copies.entry(((topic, partition), broker)).or_insert(new);
                if copy.bytes != bytes {
                    *copy = new;
                }
            }
            if let (true, Ok(index)) = (known.leader == Some(broker), usize::try_from(partition.0)) {
                let sizes = self.sizes.entry(topic).or_default();
                sizes.resize(sizes.len().max(index + 1), None);
                sizes[index] = Some(bytes);
            }
        }
    }

    /// Forgets the brokers, topics and moves that `image` no longer has.
    pub(super) fn forget_gone(&mut self, image: &MetadataImage) {
        self.disks.retain(|broker, _| image.cluster.broker(*broker).is_some());
        self.rates.retain(|broker, _| image.cluster.broker(*broker).is_some());
        self.sizes.retain(|topic, _| image.topics.topic(*topic).is_some());
        self.copies.retain(|((topic, partition), broker), _| {
            image.topics.partition(*topic, *partition).is_some_and(|known| known.adding.contains(broker))
        });
    }

    pub(super) fn disk(&self, broker: BrokerId) -> Option<Disk> {
        self.disks.get(&broker).copied()
    }

    pub(super) fn sizes(&self, topic: TopicId) -> &[Option<u64>] {
        self.sizes.get(&topic).map_or(&[], Vec::as_slice)
    }

    pub(super) fn copy(&self, key: Key, broker: BrokerId) -> Option<CopyProgress> {
        self.copies.get(&(key, broker)).copied()
    }

    /// Returns how fast all brokers together are copying.
    pub(super) fn bytes_per_second(&self, now: Timestamp) -> u64 {
        let recent = self.rates.values().filter(|(_, at)| now.millis_since(*at) <= RATE_LIFETIME_MS);
        recent.fold(0, |sum, (rate, _)| sum.saturating_add(*rate))
    }
}
