//! What is wrong with a partition.

use std::cmp::Ordering;
use std::collections::HashMap;

use klamm_types::{BrokerId, PartitionId};

use crate::admin::{ConfigEntry, Reassignment};
use crate::view::{PartitionView, TopicView};

/// The topic setting that [`min_isr`] reads.
pub const MIN_ISR_SETTING: &str = "min.insync.replicas";

/// The minimum of in-sync replicas among the settings of a topic.
pub fn min_isr(settings: &[ConfigEntry]) -> Option<usize> {
    settings.iter().find(|setting| setting.name == MIN_ISR_SETTING)?.value.as_deref()?.parse().ok()
}

impl PartitionView {
    pub fn is_offline(&self) -> bool {
        self.leader.is_none()
    }

    pub fn is_under_replicated(&self) -> bool {
        self.is_under_replicated_except(0)
    }

    /// Like [`Self::is_under_replicated`], but does not expect the replicas that a reassignment is `adding`.
    pub fn is_under_replicated_except(&self, adding: usize) -> bool {
        self.in_sync_replicas.len() + adding < self.replicas.len()
    }

    /// Whether too few replicas are in sync for `acks=all`. Brokers require no more replicas than the partition has.
    pub fn is_under_min_isr(&self, min_isr: usize) -> bool {
        self.compare_isr_with(min_isr.min(self.replicas.len()).max(1)).is_lt()
    }

    /// Compares the number of in-sync replicas with the minimum as it is configured, as `kafka-topics.sh` does.
    pub fn compare_isr_with(&self, min_isr: usize) -> Ordering {
        self.in_sync_replicas.len().cmp(&min_isr)
    }

    pub fn is_led_by_preferred(&self) -> bool {
        self.leader.is_some() && self.leader.as_ref() == self.replicas.first()
    }
}

/// The worst that applies to a partition. The worst state comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionState {
    Offline,
    UnderMinIsr,
    UnderReplicated,
    NotPreferred,
    InSync,
}

impl PartitionState {
    pub const ALL: [Self; 5] =
        [Self::Offline, Self::UnderMinIsr, Self::UnderReplicated, Self::NotPreferred, Self::InSync];

    /// `min_isr` is the topic's `min.insync.replicas`, if it is known.
    pub fn new(partition: &PartitionView, min_isr: Option<usize>) -> Self {
        if partition.is_offline() {
            Self::Offline
        } else if min_isr.is_some_and(|min_isr| partition.is_under_min_isr(min_isr)) {
            Self::UnderMinIsr
        } else if partition.is_under_replicated() {
            Self::UnderReplicated
        } else if partition.is_led_by_preferred() {
            Self::InSync
        } else {
            Self::NotPreferred
        }
    }
}

/// How many partitions have a problem. An offline partition may also count as under-replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    pub total: usize,
    pub offline: usize,
    pub under_replicated: usize,
}

impl PartitionCounts {
    /// Counts the partitions of `topics`. A replica that is being added is not missing.
    pub fn new<'a>(topics: impl IntoIterator<Item = &'a TopicView>, adding: &AddingReplicas) -> Self {
        let mut counts = Self::default();
        for topic in topics {
            for partition in &topic.partitions {
                let behind =
                    adding.of(&topic.name, partition).filter(|id| !partition.in_sync_replicas.contains(id));
                counts.total += 1;
                counts.offline += usize::from(partition.is_offline());
                counts.under_replicated += usize::from(partition.is_under_replicated_except(behind.count()));
            }
        }
        counts
    }
}

/// The replicas that reassignments are adding. Metadata lists them like the others.
#[derive(Clone, Debug, Default)]
pub struct AddingReplicas(HashMap<String, HashMap<PartitionId, Vec<BrokerId>>>);

impl AddingReplicas {
    pub fn new(reassignments: &[Reassignment]) -> Self {
        let mut adding = Self::default();
        for one in reassignments {
            let of_topic = adding.0.entry(one.partition.topic.to_string()).or_default();
            of_topic.insert(one.partition.partition, one.adding.clone());
        }
        adding
    }

    /// The number of a partition's replicas, without those that are being added.
    pub fn replication_factor(&self, topic: &str, partition: &PartitionView) -> usize {
        partition.replicas.len() - self.of(topic, partition).count()
    }

    /// The reassignments may be newer than `partition`, so only the replicas that it lists count.
    fn of<'a>(&'a self, topic: &str, partition: &'a PartitionView) -> impl Iterator<Item = &'a BrokerId> {
        let adding = self.0.get(topic).and_then(|of_topic| of_topic.get(&partition.partition));
        partition.replicas.iter().filter(move |id| adding.is_some_and(|adding| adding.contains(id)))
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{LeaderEpoch, TopicPartition};

    use super::*;

    /// A partition with the replicas 1, 2 and 3.
    fn partition(leader: Option<i32>, in_sync: &[i32]) -> PartitionView {
        PartitionView {
            partition: PartitionId(0),
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(0),
            replicas: [1, 2, 3].map(BrokerId).into(),
            in_sync_replicas: in_sync.iter().copied().map(BrokerId).collect(),
            offline_replicas: Vec::new(),
        }
    }

    #[test]
    fn the_state_is_the_worst_that_applies() {
        for (leader, in_sync, min_isr, expected) in [
            (None, &[1][..], Some(2), PartitionState::Offline),
            (Some(2), &[2], Some(2), PartitionState::UnderMinIsr),
            (Some(2), &[2], None, PartitionState::UnderReplicated),
            (Some(2), &[2, 3], Some(2), PartitionState::UnderReplicated),
            (Some(2), &[1, 2, 3], Some(2), PartitionState::NotPreferred),
            (Some(1), &[1, 2, 3], Some(2), PartitionState::InSync),
        ] {
            assert_eq!(PartitionState::new(&partition(leader, in_sync), min_isr), expected);
        }
    }

    #[test]
    fn the_minimum_is_at_most_the_number_of_replicas() {
        let complete = partition(Some(1), &[1, 2, 3]);
        assert!(!complete.is_under_min_isr(5));
        assert_eq!(complete.compare_isr_with(5), Ordering::Less);
        assert!(partition(Some(1), &[1, 2]).is_under_min_isr(5));
        assert!(partition(None, &[]).is_under_min_isr(0));
    }

    #[test]
    fn a_replica_that_is_being_added_need_not_be_in_sync() {
        assert!(!partition(Some(1), &[1, 2]).is_under_replicated_except(1));
        assert!(partition(Some(1), &[1]).is_under_replicated_except(1));
        assert!(!partition(Some(1), &[1]).is_under_replicated_except(4));
    }

    #[test]
    fn a_partition_is_counted_for_each_of_its_problems() {
        let partitions = vec![partition(Some(1), &[1, 2, 3]), partition(Some(1), &[1]), partition(None, &[])];
        let topic = TopicView {
            name: "t".to_owned(),
            topic_id: klamm_protocol::Uuid::ZERO,
            is_internal: false,
            partitions,
        };
        assert_eq!(
            PartitionCounts::new([&topic], &AddingReplicas::default()),
            PartitionCounts { total: 3, offline: 1, under_replicated: 2 }
        );
    }

    #[test]
    fn a_replica_that_is_being_added_is_neither_counted_nor_missed() {
        for (added, in_sync, expected) in
            [(3, &[1, 2][..], (2, 0)), (3, &[1, 3], (2, 1)), (4, &[1, 2], (3, 1))]
        {
            let adding = AddingReplicas::new(&[Reassignment {
                partition: TopicPartition::parse_dir_name("t-0").unwrap(),
                replicas: Vec::new(),
                adding: vec![BrokerId(added)],
                removing: Vec::new(),
            }]);
            let topic = TopicView {
                name: "t".to_owned(),
                topic_id: klamm_protocol::Uuid::ZERO,
                is_internal: false,
                partitions: vec![partition(Some(1), in_sync)],
            };
            let factor = adding.replication_factor("t", &topic.partitions[0]);
            assert_eq!((factor, PartitionCounts::new([&topic], &adding).under_replicated), expected);
        }
    }
}
