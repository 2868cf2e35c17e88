//! Choosing brokers for new replicas.

use std::collections::BTreeMap;

use klamm_metadata::{BrokerLoad, MetadataImage};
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

/// The replicas of a new partition, the preferred leader first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    /// At least one, without duplicates.
    pub replicas: Vec<BrokerId>,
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

/// Places the replicas of new partitions, one partition after the other.
///
/// The rules, in order of precedence:
/// 1. A broker has at most one replica of a partition.
/// 2. The preferred leader is active.
/// 3. The replicas of a partition are spread evenly over the racks.
/// 4. Active brokers are chosen before those that are fenced or shutting down.
/// 5. The preferred leader is a broker with the fewest preferred leaders.
/// 6. Brokers with the fewest replicas are chosen first.
///
/// Between equal brokers, the order is random.
#[derive(Clone, Debug)]
pub struct ReplicaPlacer {
    brokers: Vec<UsableBroker>,
    /// The indexes of `brokers`, in the order in which equal ones are chosen.
    order: Vec<usize>,
    chance: SplitMix64,
}

impl ReplicaPlacer {
    /// A placer that prefers equal brokers in a random order.
    #[must_use]
    pub fn new(mut brokers: Vec<UsableBroker>, randomness: &mut dyn Randomness) -> Self {
        shuffle(&mut brokers, randomness);
        Self { order: (0..brokers.len()).collect(), brokers, chance: SplitMix64::new(randomness.next_u64()) }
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

    /// Like [`Self::place`], for the partition at `index` of the `count` that a topic gets.
    ///
    /// With one order, all partitions of a leader would have the same followers, and these alone would take
    /// its load when it fails. So each round, in which every active broker gets one leadership, has its own
    /// order. A topic's incomplete last round takes the order of `brokers`, in which the next topic completes
    /// it, so that the numbers of replicas stay even.
    ///
    /// # Errors
    /// [`PlacementError`]. The load has then not changed.
    pub fn place_in_topic(
        &mut self,
        index: usize,
        count: usize,
        replication_factor: usize,
    ) -> Result<Placement, PlacementError> {
        let preferred =
            || self.brokers.iter().filter(|broker| broker.active).map(|broker| broker.load.preferred);
        let is_whole_round = index + preferred().count() <= count;
        if preferred().min() == preferred().max() {
            if index == 0 {
                shuffle(&mut self.brokers, &mut self.chance);
            }
            match is_whole_round {
                true => shuffle(&mut self.order, &mut self.chance),
                false => self.order.sort_unstable(),
            }
        }
        self.place(replication_factor)
    }

    /// Places one partition and adds it to the load of the chosen brokers.
    ///
    /// # Errors
    /// [`PlacementError`]. The load has then not changed.
    pub fn place(&mut self, replication_factor: usize) -> Result<Placement, PlacementError> {
        let usable = self.brokers.len();
        if replication_factor > usable || replication_factor == 0 {
            return Err(PlacementError::TooFewBrokers { replication_factor, usable });
        }
        if !self.brokers.iter().any(|broker| broker.active) {
            return Err(PlacementError::NoActiveBroker);
        }
        let mut chosen: Vec<usize> = Vec::with_capacity(replication_factor);
        let mut replicas_by_rack: BTreeMap<Option<String>, usize> = BTreeMap::new();
        while chosen.len() < replication_factor {
            let free = self.order.iter().filter(|i| !chosen.contains(i)).map(|i| (*i, &self.brokers[*i]));
            let next = free.min_by_key(|(_, broker)| {
                let on_rack = replicas_by_rack.get(&broker.rack).copied().unwrap_or(0);
                let preferred = if chosen.is_empty() { broker.load.preferred } else { 0 };
                let cannot_lead = chosen.is_empty() && !broker.active;
                (cannot_lead, on_rack, !broker.active, preferred, broker.load.replicas)
            });
            let Some((next, broker)) = next else { break };
            *replicas_by_rack.entry(broker.rack.clone()).or_default() += 1;
            chosen.push(next);
        }
        Ok(self.add_load(&chosen))
    }

    /// Adds a partition to the load of the brokers at the indexes `chosen`, the preferred leader first.
    fn add_load(&mut self, chosen: &[usize]) -> Placement {
        let mut replicas = Vec::with_capacity(chosen.len());
        for &index in chosen {
            let broker = &mut self.brokers[index];
            broker.load.replicas += 1;
            broker.load.preferred += u32::from(replicas.is_empty());
            replicas.push(broker.id);
        }
        Placement { replicas }
    }
}
