//! Choosing brokers for new replicas.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use klamm_metadata::{BrokerLoad, MetadataImage, TopicImage};
use klamm_types::{BrokerId, SplitMix64};

use crate::Randomness;
use crate::decision::randomness::shuffle;

/// A broker that may get new replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UsableBroker {
    pub id: BrokerId,
    /// Brokers without a rack are treated as one rack.
    pub rack: Option<String>,
    pub active: bool,
    pub load: BrokerLoad,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlacementError {
    /// Each replica needs a separate broker.
    #[error("replication factor {replication_factor} exceeds the number of usable brokers ({usable})")]
    TooFewBrokers {
        replication_factor: usize,
        /// The number of brokers that accept replicas.
        usable: usize,
    },
    /// No active broker could lead the new partition.
    #[error("all brokers are fenced or shutting down")]
    NoActiveBroker,
}

/// Places the replicas of new partitions, one topic after the other.
///
/// The rules, in order of precedence:
/// 1. A broker has at most one replica of a partition.
/// 2. The preferred leader is active.
/// 3. The replicas of a partition are spread evenly over the racks.
/// 4. Active brokers are chosen before those that are fenced or shutting down.
/// 5. The topic's preferred leaders, and then its replicas, are spread evenly over the brokers.
/// 6. What remains of an even division goes to the brokers that have the least of all topics.
///
/// Between equal brokers the choice is random, so that the partitions of one leader get different followers, which
/// share its load when it fails.
#[derive(Clone, Debug)]
pub struct ReplicaPlacer {
    brokers: Vec<Candidate>,
    chance: SplitMix64,
}

#[derive(Clone, Debug)]
struct Candidate {
    broker: UsableBroker,
    /// The index of its rack.
    rack: usize,
    /// What it has of the current topic.
    share: Share,
}

#[derive(Clone, Copy, Debug, Default)]
struct Share {
    leaders: usize,
    /// The replicas in the partitions that are placed so far.
    placed: usize,
    /// Those, and the leaders that are chosen for later partitions.
    replicas: usize,
    /// The replicas that it should have in the end.
    target: usize,
}

impl ReplicaPlacer {
    #[must_use]
    pub fn new(brokers: Vec<UsableBroker>, randomness: &mut dyn Randomness) -> Self {
        let racks: Vec<_> =
            BTreeSet::from_iter(brokers.iter().map(|it| it.rack.clone())).into_iter().collect();
        let candidate = |broker: UsableBroker| Candidate {
            rack: racks.partition_point(|rack| *rack < broker.rack),
            broker,
            share: Share::default(),
        };
        Self {
            brokers: brokers.into_iter().map(candidate).collect(),
            chance: SplitMix64::new(randomness.next_u64()),
        }
    }

    /// A placer for the brokers of `image` that take replicas, also for those that are stopped or stopping.
    #[must_use]
    pub fn of_image(image: &MetadataImage, randomness: &mut dyn Randomness) -> Self {
        let usable = image.cluster.brokers().filter(|broker| image.takes_replicas(broker.id));
        let usable = usable.map(|broker| UsableBroker {
            id: broker.id,
            rack: broker.rack.clone(),
            active: broker.is_active(),
            load: image.topics.load(broker.id),
        });
        Self::new(usable.collect(), randomness)
    }

    /// Returns the replicas of `count` new partitions, each with its preferred leader first, and adds them to the load
    /// of their brokers. `existing` is the topic, if it has partitions already.
    ///
    /// # Errors
    /// [`PlacementError`]. The load has then not changed.
    pub fn place(
        &mut self,
        existing: Option<&TopicImage>,
        count: usize,
        replication_factor: usize,
    ) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
        let usable = self.brokers.len();
        if replication_factor > usable || replication_factor == 0 {
            return Err(PlacementError::TooFewBrokers { replication_factor, usable });
        }
        if !self.brokers.iter().any(|candidate| candidate.broker.active) {
            return Err(PlacementError::NoActiveBroker);
        }
        self.begin_topic(existing);
        let leaders = self.choose_leaders(count);
        self.set_targets(count, replication_factor);
        Ok(leaders.into_iter().map(|leader| self.place_partition(leader, replication_factor)).collect())
    }

    fn begin_topic(&mut self, existing: Option<&TopicImage>) {
        shuffle(&mut self.brokers, &mut self.chance);
        for Candidate { broker, share, .. } in &mut self.brokers {
            *share = Share::default();
            for (_, partition) in existing.into_iter().flat_map(TopicImage::partitions) {
                share.leaders += usize::from(partition.preferred_leader() == Some(broker.id));
                share.placed += usize::from(partition.replicas.contains(&broker.id));
            }
            share.replicas = share.placed;
        }
    }

    /// Returns indexes of `brokers`.
    fn choose_leaders(&mut self, count: usize) -> Vec<usize> {
        let mut by_rack = vec![0_usize; self.brokers.len()];
        let mut leaders = Vec::with_capacity(count);
        while leaders.len() < count {
            let active = self.brokers.iter_mut().enumerate().filter(|(_, it)| it.broker.active);
            let best = active.min_by_key(|(_, it)| {
                (it.share.leaders, it.broker.load.preferred, by_rack[it.rack], it.broker.load.replicas)
            });
            let Some((index, leader)) = best else { break };
            by_rack[leader.rack] += 1;
            leader.share.leaders += 1;
            leader.broker.load.preferred += 1;
            leader.add_replica();
            leaders.push(index);
        }
        leaders
    }

    /// Divides the followers among the active brokers, without regard to racks.
    fn set_targets(&mut self, count: usize, replication_factor: usize) {
        self.brokers.iter_mut().for_each(|it| it.share.target = it.share.replicas);
        let active = self.brokers.iter().enumerate().filter(|(_, it)| it.broker.active);
        let mut emptiest: BinaryHeap<_> =
            active.map(|(index, it)| Reverse((it.share.target, it.broker.load.replicas, index))).collect();
        let mut followers = count * (replication_factor - 1);
        while followers > 0
            && let Some(Reverse((target, load, index))) = emptiest.pop()
        {
            let share = &mut self.brokers[index].share;
            if target < share.placed + count {
                share.target += 1;
                followers -= 1;
                emptiest.push(Reverse((target + 1, load + 1, index)));
            }
        }
    }

    fn place_partition(&mut self, leader: usize, replication_factor: usize) -> Vec<BrokerId> {
        let mut chosen = vec![leader];
        while chosen.len() < replication_factor {
            let racks: Vec<_> = chosen.iter().map(|index| self.brokers[*index].rack).collect();
            let free = self.brokers.iter_mut().enumerate().filter(|(index, _)| !chosen.contains(index));
            let best = free.min_by_key(|(_, it)| {
                let on_rack = racks.iter().filter(|rack| **rack == it.rack).count();
                (on_rack, !it.broker.active, it.urgency(), self.chance.next_u64())
            });
            let Some((index, follower)) = best else { break };
            follower.add_replica();
            chosen.push(index);
        }
        chosen.iter().for_each(|index| self.brokers[*index].share.placed += 1);
        chosen.into_iter().map(|index| self.brokers[index].broker.id).collect()
    }
}

impl Candidate {
    fn add_replica(&mut self) {
        self.share.replicas += 1;
        self.broker.load.replicas += 1;
    }

    /// The lowest is chosen as a follower. That is the broker which must be in the most of the remaining partitions to
    /// reach its target. Racks can force the choice of one that has reached it.
    fn urgency(&self) -> (bool, Reverse<usize>, usize, u32) {
        let Share { placed, replicas, target, .. } = self.share;
        match replicas < target {
            true => (false, Reverse(target - placed), placed, 0),
            false => (true, Reverse(0), replicas, self.broker.load.replicas),
        }
    }
}
