//! Metrics of a controller and of the cluster.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use klamm_metadata::{LeaderRecovery, MetadataImage, MetadataRecord, PartitionChanged};
use klamm_types::{BrokerId, PartitionId, Timestamp, TopicName};
use tokio::sync::watch;

use crate::clock::wall_clock;

/// Elections of partition leaders committed since this controller had caught up. Every controller counts
/// them, except those that it received in a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Elections {
    /// All elections, including planned ones (`LeaderElectionRateAndTimeMs`).
    pub all: u64,
    /// Elections of a replica that was not in sync but eligible (`ElectionFromEligibleLeaderReplicasPerSec`,
    /// KIP-966).
    pub from_eligible: u64,
    /// Elections of a replica that may lack committed records (`UncleanLeaderElectionsPerSec`).
    pub unclean: u64,
}

/// Learns of the unclean elections that [`Elections`] counts. Called while metadata is applied, so it must
/// not block.
pub trait ElectionObserver: fmt::Debug + Send + Sync {
    fn on_unclean_election(&self, topic: &TopicName, partition: PartitionId, leader: BrokerId, at: Timestamp);
}

/// Metrics of the cluster according to the committed metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClusterGauges {
    /// Topics (`GlobalTopicCount`).
    pub topics: usize,
    /// Partitions of all topics (`GlobalPartitionCount`).
    pub partitions: usize,
    /// Partitions without a leader (`OfflinePartitionsCount`).
    pub offline_partitions: usize,
    /// Replicas that brokers cannot serve because their log directories have failed.
    pub offline_replicas: usize,
    /// Partitions whose leader is not the preferred replica (`PreferredReplicaImbalanceCount`).
    pub not_led_by_preferred: usize,
    /// Brokers that are not fenced (`ActiveBrokerCount`).
    pub active_brokers: usize,
    /// Brokers that are registered and fenced (`FencedBrokerCount`).
    pub fenced_brokers: usize,
}

impl ClusterGauges {
    fn of(image: &MetadataImage) -> Self {
        let (topics, partitions) = (image.topics.topic_count(), image.topics.partition_count());
        let mut gauges = Self { topics, partitions, ..Self::default() };
        gauges.offline_partitions = image.topics.counts().leaderless;
        gauges.not_led_by_preferred = image.topics.counts().not_led_by_preferred;
        gauges.offline_replicas = image.offline.len();
        let fenced = image.cluster.brokers().filter(|broker| broker.fenced).count();
        gauges.fenced_brokers = fenced;
        gauges.active_brokers = image.cluster.broker_count() - fenced;
        gauges
    }
}

/// The metrics of a controller. Clones refer to the same controller.
#[derive(Clone)]
pub struct ControllerMetrics {
    pub(crate) committed: watch::Receiver<MetadataImage>,
    pub(crate) elections: Arc<ElectionCounter>,
}

impl fmt::Debug for ControllerMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerMetrics").field("elections", &self.elections()).finish_non_exhaustive()
    }
}

impl ControllerMetrics {
    /// The elections so far.
    pub fn elections(&self) -> Elections {
        let counted = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let ElectionCounter { all, from_eligible, unclean, .. } = self.elections.as_ref();
        Elections { all: counted(all), from_eligible: counted(from_eligible), unclean: counted(unclean) }
    }

    /// The cluster according to the metadata committed here.
    pub fn gauges(&self) -> ClusterGauges {
        ClusterGauges::of(&self.committed.borrow())
    }
}

/// Counts elections in committed records.
#[derive(Debug, Default)]
pub(crate) struct ElectionCounter {
    has_begun: AtomicBool,
    all: AtomicU64,
    from_eligible: AtomicU64,
    unclean: AtomicU64,
    observer: Option<Arc<dyn ElectionObserver>>,
}

impl ElectionCounter {
    pub(crate) fn new(observer: Option<Arc<dyn ElectionObserver>>) -> Self {
        Self { observer, ..Self::default() }
    }

    /// Starts counting. Entries before this are old ones that are read again after a start.
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    /// Counts the elections in committed records that change `before`.
    pub(crate) fn count(&self, before: &MetadataImage, records: &[MetadataRecord]) {
        if !self.has_begun.load(Ordering::Relaxed) {
            return;
        }
        for record in records {
            if let MetadataRecord::PartitionChanged(change) = record
                && let Some(Some(leader)) = change.leader
            {
                self.count_election(before, change, leader);
            }
        }
    }

    fn count_election(&self, before: &MetadataImage, change: &PartitionChanged, leader: BrokerId) {
        self.all.fetch_add(1, Ordering::Relaxed);
        let known = before.topics.partition(change.topic, change.partition);
        // Below `metadata.version` 2, an unclean election shows only in the recovery state.
        if change.last_unclean_epoch.is_some() || change.recovery == Some(LeaderRecovery::Recovering) {
            self.unclean.fetch_add(1, Ordering::Relaxed);
            let Some(topic) = before.topics.topic(change.topic) else { return };
            // An election after a restore is logged elsewhere.
            if known.is_none_or(|known| !known.is_restored_without_leader()) {
                let partition = format_args!("{}-{}", topic.name, change.partition);
                tracing::warn!(%partition, %leader, "unclean election: the leader may lack acknowledged records");
            }
            if let Some(observer) = &self.observer {
                observer.on_unclean_election(&topic.name, change.partition, leader, wall_clock());
            }
            return;
        }
        // A partition created by the same change has no eligible replicas out of sync.
        if known.is_some_and(|known| known.elr.contains(&leader) && !known.isr.contains(&leader)) {
            self.from_eligible.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{
        BrokerRegistration, DirectoryId, IncarnationId, MetadataDelta, MetadataProvenance,
        PartitionRegistration, ReplicasOffline,
    };
    use klamm_types::{BrokerEpoch, LeaderEpoch, PartitionId, TopicId, TopicName};

    use super::*;

    const TOPIC: TopicId = TopicId([7; 16]);

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().map(|id| BrokerId(*id)).collect()
    }

    fn broker(id: i32, fenced: bool) -> MetadataRecord {
        MetadataRecord::BrokerRegistered(BrokerRegistration {
            id: BrokerId(id),
            epoch: BrokerEpoch(i64::from(id)),
            incarnation: IncarnationId([id.to_be_bytes()[3]; 16]),
            directory: DirectoryId([1; 16]),
            endpoints: Vec::new(),
            rack: None,
            features: Vec::new(),
            fenced,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        })
    }

    fn replayed(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
        let mut delta = MetadataDelta::new(image.clone());
        records.iter().for_each(|record| delta.replay(record).unwrap());
        delta.apply(MetadataProvenance::default())
    }

    /// Three brokers, the last one fenced, and a topic with two partitions that broker 1 leads.
    fn image() -> MetadataImage {
        let partition = |number: i32, replicas: &[i32]| MetadataRecord::PartitionCreated {
            topic: TOPIC,
            partition: PartitionId(number),
            registration: PartitionRegistration::new(ids(replicas), ids(&[1, 2])),
        };
        let topic = MetadataRecord::TopicCreated { id: TOPIC, name: TopicName::new("t").unwrap() };
        let records = [
            broker(1, false),
            broker(2, false),
            broker(3, true),
            topic,
            partition(0, &[1, 2, 3]),
            partition(1, &[2, 1, 3]),
        ];
        replayed(&MetadataImage::empty(), &records)
    }

    fn changed(
        image: &MetadataImage,
        partition: i32,
        change: impl FnOnce(&mut PartitionRegistration),
    ) -> MetadataRecord {
        let partition = PartitionId(partition);
        let old = image.topics.partition(TOPIC, partition).unwrap();
        let mut new = PartitionRegistration::clone(old);
        change(&mut new);
        new.partition_epoch = old.partition_epoch.next().unwrap();
        if new.leader != old.leader {
            new.leader_epoch = old.leader_epoch.next().unwrap();
        }
        if new.last_unclean_epoch.is_some() {
            new.last_unclean_epoch = Some(new.leader_epoch);
        }
        MetadataRecord::PartitionChanged(PartitionChanged::between(TOPIC, partition, old, &new))
    }

    #[test]
    fn the_cluster_is_counted() {
        let image = image();
        let gauges = ClusterGauges::of(&image);
        let expected = ClusterGauges {
            topics: 1,
            partitions: 2,
            offline_partitions: 0,
            offline_replicas: 0,
            not_led_by_preferred: 1,
            active_brokers: 2,
            fenced_brokers: 1,
        };
        assert_eq!(gauges, expected);
        let leaderless = changed(&image, 0, |partition| partition.leader = None);
        let gauges = ClusterGauges::of(&replayed(&image, &[leaderless]));
        assert_eq!((gauges.offline_partitions, gauges.not_led_by_preferred), (1, 2));
        let replicas = vec![(TOPIC, PartitionId(0)), (TOPIC, PartitionId(1))];
        let offline = ReplicasOffline { broker: BrokerId(2), epoch: BrokerEpoch(2), replicas };
        let gauges = ClusterGauges::of(&replayed(&image, &[MetadataRecord::ReplicasOffline(offline)]));
        assert_eq!((gauges.offline_replicas, gauges.active_brokers), (2, 2));
    }

    impl ElectionObserver for std::sync::mpsc::Sender<String> {
        fn on_unclean_election(
            &self,
            topic: &TopicName,
            partition: PartitionId,
            leader: BrokerId,
            _: Timestamp,
        ) {
            self.send(format!("{topic}-{partition}: {leader}")).unwrap();
        }
    }

    #[test]
    fn elections_are_counted_by_kind_from_the_beginning_on() {
        let (observer, observed) = std::sync::mpsc::channel::<String>();
        let metrics = {
            let (_, committed) = watch::channel(MetadataImage::empty());
            ControllerMetrics {
                committed,
                elections: Arc::new(ElectionCounter::new(Some(Arc::new(observer)))),
            }
        };
        let mut image = image();
        let mut commit = |records: &[MetadataRecord]| {
            metrics.elections.count(&image, records);
            image = replayed(&image, records);
            image.clone()
        };
        let before = commit(&[]);
        let before = commit(&[changed(&before, 1, |partition| partition.leader = Some(BrokerId(2)))]);
        assert_eq!(metrics.elections(), Elections::default());
        metrics.elections.begin();
        let before = commit(&[
            changed(&before, 0, |partition| partition.leader = Some(BrokerId(2))),
            changed(&before, 1, |partition| partition.isr = ids(&[2])),
        ]);
        assert_eq!(metrics.elections(), Elections { all: 1, ..Elections::default() });
        let before = commit(&[changed(&before, 0, |partition| {
            (partition.leader, partition.isr, partition.elr) = (None, Vec::new(), ids(&[1]));
        })]);
        assert_eq!(metrics.elections().all, 1, "losing the leader is no election");
        let before = commit(&[changed(&before, 0, |partition| {
            (partition.leader, partition.isr, partition.elr) = (Some(BrokerId(1)), ids(&[1]), Vec::new());
        })]);
        assert_eq!(metrics.elections(), Elections { all: 2, from_eligible: 1, unclean: 0 });
        commit(&[changed(&before, 1, |partition| {
            (partition.leader, partition.isr) = (Some(BrokerId(3)), ids(&[3]));
            partition.last_unclean_epoch = Some(LeaderEpoch(0));
        })]);
        assert_eq!(metrics.elections(), Elections { all: 3, from_eligible: 1, unclean: 1 });
        assert_eq!(observed.try_iter().collect::<Vec<_>>(), ["t-1: 3"]);
    }
}
