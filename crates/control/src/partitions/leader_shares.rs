//! Keeps each broker near its even share of the leaderships while another broker is away.
//!
//! Only the followers of a failed leader can take its partitions, and they may be few. So a broker that then
//! leads too many passes other partitions on to their followers. This copies no data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{MetadataImage, MetadataRecord};
use klamm_types::BrokerId;

use crate::ReplicationControl;
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::Located;

/// How far each broker is from its limit of leaderships.
///
/// The limit is the even share plus a tenth, or plus one if that is more, since every move interrupts clients
/// for a moment. A broker may always lead as many partitions as prefer it.
pub(crate) struct LeaderShares {
    /// The leaderships above the limit; negative for a broker that has room.
    excess: BTreeMap<BrokerId, i64>,
}

impl LeaderShares {
    /// Computes each broker's limit. The leaderships are divided among the brokers that lead some, and the
    /// `settled` ones that have replicas. A broker is *settled* once it has been active for
    /// `rebalance_settle_ms`.
    pub(crate) fn new(image: &MetadataImage, settled: &BTreeSet<BrokerId>) -> Self {
        let loads = image.cluster.brokers().map(|broker| (broker.id, image.topics.load(broker.id)));
        let loads: Vec<_> = loads
            .filter(|(id, load)| load.leaders > 0 || (load.replicas > 0 && settled.contains(id)))
            .collect();
        let total: i64 = loads.iter().map(|(_, load)| i64::from(load.leaders)).sum();
        let brokers = loads.len().max(1) as i64;
        let limit = (total * 11 / (brokers * 10)).max(total / brokers + 1);
        let excess = loads
            .iter()
            .map(|(id, load)| (*id, i64::from(load.leaders) - limit.max(i64::from(load.preferred))));
        Self { excess: excess.collect() }
    }

    pub(crate) fn has_room(&self, broker: BrokerId) -> bool {
        self.excess(broker) < 0
    }

    pub(crate) fn on_moved(&mut self, from: BrokerId, to: BrokerId) {
        *self.excess.entry(from).or_default() -= 1;
        *self.excess.entry(to).or_default() += 1;
    }

    fn excess(&self, broker: BrokerId) -> i64 {
        self.excess.get(&broker).copied().unwrap_or(0)
    }

    /// Moves leaderships from the brokers above their limit to `settled` ones. It starts no chain of
    /// handovers after `moves_max` moves.
    ///
    /// Each chain lowers the sum of the squares of the positive excesses. The balancer also returns
    /// leaderships to preferred leaders that have room, which never raises that sum. So leaderships never go
    /// back and forth.
    pub(crate) fn level(
        mut self,
        control: ReplicationControl<'_>,
        settled: &BTreeSet<BrokerId>,
        moves_max: usize,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let mut sources: BTreeSet<_> =
            self.excess.keys().copied().filter(|id| self.excess(*id) > 0).collect();
        if sources.is_empty() {
            return records;
        }
        let mut handovers = Handovers::new(control, settled);
        while records.len() < moves_max
            && let Some(source) = sources.iter().copied().min_by_key(|id| Reverse(self.excess(*id)))
            && self.excess(source) > 0
        {
            let Some(chain) = self.chain(&mut handovers, source) else {
                sources.remove(&source);
                continue;
            };
            for (from, to) in chain {
                let located = handovers.take(from, to).expect("each broker of a chain hands over once");
                records.extend(control.hold(located, Election::Chosen(to)));
                self.on_moved(from, to);
            }
        }
        records
    }

    /// Finds a shortest chain of handovers from `source` to a broker whose excess is smaller by two or more.
    /// The brokers in between keep their counts.
    fn chain(&self, handovers: &mut Handovers<'_>, source: BrokerId) -> Option<Vec<(BrokerId, BrokerId)>> {
        let mut reached_from = BTreeMap::new();
        let mut frontier = vec![source];
        loop {
            let mut next = Vec::new();
            for from in frontier {
                for to in handovers.takers(from) {
                    if to != source && !reached_from.contains_key(&to) {
                        reached_from.insert(to, from);
                        next.push(to);
                    }
                }
            }
            let emptiest = next.iter().copied().min_by_key(|id| self.excess(*id))?;
            if self.excess(emptiest) + 2 <= self.excess(source) {
                let link = |to: BrokerId| Some((*reached_from.get(&to)?, to));
                return Some(std::iter::successors(link(emptiest), |(from, _)| link(*from)).collect());
            }
            frontier = next;
        }
    }
}

/// The partitions whose leadership may move, each of them once.
struct Handovers<'a> {
    /// `None` for a partition that has moved.
    partitions: Vec<Option<Located<'a>>>,
    /// For each leader and each follower that may take over, the indexes of the partitions, the best last.
    by_leader: BTreeMap<BrokerId, BTreeMap<BrokerId, Vec<usize>>>,
}

impl<'a> Handovers<'a> {
    fn new(control: ReplicationControl<'a>, settled: &BTreeSet<BrokerId>) -> Self {
        // While the ISR is below `min.insync.replicas`, a new leader could not raise its high watermark to
        // that of the old one.
        let may_move = |located: &Located<'_>| {
            let known = located.registration;
            !located.keeps_replica_order() && known.isr.len() >= known.effective_min_isr(located.min_isr)
        };
        let mut partitions: Vec<_> = control.partitions().filter(may_move).collect();
        // A partition that is not on its preferred leader is taken first, since it must move again anyway.
        // Within both kinds, the order by partition number spreads the moves evenly over the topics.
        partitions.sort_by_cached_key(|located| {
            let known = located.registration;
            Reverse((known.leader == known.preferred_leader(), located.partition))
        });
        let mut by_leader: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
        for (index, located) in partitions.iter().enumerate() {
            let Some(leader) = located.registration.leader else { continue };
            // A broker that cannot read the object store must not take over a tiered partition.
            let without_store = control.without_store(*located);
            let may_take =
                |id: &&BrokerId| **id != leader && settled.contains(id) && !without_store.contains(id);
            for follower in located.registration.isr.iter().filter(may_take) {
                by_leader.entry(leader).or_default().entry(*follower).or_default().push(index);
            }
        }
        Self { partitions: partitions.into_iter().map(Some).collect(), by_leader }
    }

    /// The brokers that can take a partition from `leader`.
    fn takers(&mut self, leader: BrokerId) -> Vec<BrokerId> {
        let Some(followers) = self.by_leader.get_mut(&leader) else { return Vec::new() };
        followers.retain(|_, indexes| {
            while indexes.pop_if(|index| self.partitions[*index].is_none()).is_some() {}
            !indexes.is_empty()
        });
        followers.keys().copied().collect()
    }

    /// Takes the best partition for a `follower` that [`Self::takers`] has just returned.
    fn take(&mut self, leader: BrokerId, follower: BrokerId) -> Option<Located<'a>> {
        let index = self.by_leader.get_mut(&leader)?.get_mut(&follower)?.pop()?;
        self.partitions[index].take()
    }
}
