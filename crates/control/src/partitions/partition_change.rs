//! Computes the record that changes a partition from one state to another.

use klamm_metadata::{
    LeaderRecovery, MetadataRecord, MinIsr, PartitionChanged, PartitionRegistration, TopicsImage,
};
use klamm_types::{BrokerId, LeaderEpoch, LeaderTransfer, PartitionId, TopicId, mutant};

use crate::partitions::invariants::check_partition;

/// Leader epochs come in blocks of this size. The upper half of each block is reserved.
const EPOCH_BLOCK: i32 = 128;

/// Which leader the builder may elect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Election {
    /// Keeps the leader if it can stay; otherwise elects a replica in sync or none.
    Clean,
    /// Elects the preferred leader if it is in sync and active; otherwise like `Clean`.
    Preferred,
    /// Like `Preferred`, but for this replica.
    Chosen(BrokerId),
    /// Like `Clean`, but elects an incomplete replica if there is no other.
    Unclean,
    /// Elects this replica, which has all committed records according to a comparison of the logs.
    Compared(BrokerId),
}

/// What happens if a decision wants to replace the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Replacement {
    /// The leader has failed or has drained, or the upgrade is not finalized.
    Immediate,
    /// The leader stays, and gets a [`LeaderTransfer`] if there is a successor.
    AfterDrain,
    /// The leader stops. So it drains even without a successor, to show which replicas may be elected while it is down.
    BeforeStop,
}

/// Computes one change of one partition: completes a reassignment if possible, elects a leader, updates the
/// eligible leader replicas (ELR, KIP-966) and increases the epochs. `m` is the effective
/// `min.insync.replicas`:
///
/// ```text
///   |ISR| >= m        ELR = last known ELR = {}
///   |ISR| <  m        ELR            = (old ISR + old ELR) - ISR - those that may have lost something
///                     last known ELR = (old ISR + old ELR + old last known ELR) - ISR - ELR
/// ```
/// While `|ISR| < m`, the leader does not advance its high watermark, so former members of the ISR still have
/// all committed records. Together the sets therefore keep at least `m` members, whatever fails, until the
/// ISR is large enough again (`last-known-elr-kept`).
pub(crate) struct PartitionChangeBuilder<'a> {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) old: &'a PartitionRegistration,
    /// The new state of the partition. `new` copies it from `old`, and callers then change the sets.
    pub(crate) target: PartitionRegistration,
    /// `min.insync.replicas` as configured.
    pub(crate) min_isr: MinIsr,
    pub(crate) election: Election,
    pub(crate) replacement: Replacement,
    /// Brokers that may lack acknowledged records.
    pub(crate) lossy: Vec<BrokerId>,
    /// A broker that has restarted after a crash. If it stays eligible, it is unverified.
    pub(crate) crashed: Option<BrokerId>,
    /// A proposal was accepted: write the record and increase the partition epoch even if nothing else
    /// changes. The leader recognises the result of its proposal by the epoch alone.
    pub(crate) always: bool,
    /// `min.insync.replicas` changed: clear the ELR, which was chosen under the old minimum (KIP-966).
    pub(crate) forget_elr: bool,
    /// Brokers that serve already, but that clients may not reach for a moment. They are elected only if no
    /// other replica can lead.
    pub(crate) newcomers: &'a [BrokerId],
    /// Brokers that cannot read the partition's records in the object store. They come after the newcomers.
    pub(crate) without_store: Vec<BrokerId>,
    /// Tells how many partitions each broker leads. `None` if the replica order alone decides between replicas
    /// that are equally fit to lead.
    pub(crate) loads: Option<&'a TopicsImage>,
    /// Replicas that are offline, whatever the state of their brokers.
    pub(crate) offline: Vec<BrokerId>,
    /// Whether a broker may be elected.
    pub(crate) may_lead: &'a dyn Fn(BrokerId) -> bool,
    /// Whether the current leader may stay: also during its shutdown, unless it is fenced.
    pub(crate) may_stay: &'a dyn Fn(BrokerId) -> bool,
}

impl PartitionChangeBuilder<'_> {
    /// The record; `None` if nothing changes.
    pub(crate) fn build(mut self) -> Option<MetadataRecord> {
        let draining = self.old.leader.filter(|_| self.replacement != Replacement::Immediate);
        let before = draining.map(|leader| (leader, self.target.clone()));
        self.maybe_complete_reassignment();
        let mut unclean = self.elect();
        if self.target.leader != self.old.leader {
            self.target.transfer = None;
            if let Some((leader, before)) = before {
                self.defer_election(leader, before);
                unclean = false;
            }
        }
        let has_left = |broker| self.old.isr.contains(&broker) && !self.target.isr.contains(&broker);
        if self.target.transfer.and_then(|transfer| transfer.successor).is_some_and(has_left) {
            self.target.transfer = None;
        }
        if !unclean {
            self.keep_eligible_replicas();
        }
        self.count_epochs()?;
        if unclean {
            self.target.last_unclean_epoch = Some(self.target.leader_epoch);
        }
        check_partition(&self.target, self.min_isr);
        let change = PartitionChanged::between(self.topic, self.partition, self.old, &self.target);
        Some(MetadataRecord::PartitionChanged(change))
    }

    /// Returns to the state `before` the election, and makes its result the transfer. A transfer that the leader needs
    /// keeps its successor for as long as that can lead.
    fn defer_election(&mut self, leader: BrokerId, mut before: PartitionRegistration) {
        let wanted =
            LeaderTransfer { successor: self.target.leader, leaves_isr: !self.target.isr.contains(&leader) };
        if !before.isr.contains(&leader) {
            before.isr.clone_from(&self.old.isr);
        }
        self.target = before;
        let is_kept = |known: &LeaderTransfer| {
            known.leaves_isr
                && (!wanted.leaves_isr || known.successor.is_some_and(|broker| self.is_electable(broker)))
        };
        let has_rivals = self.old.isr.len() + self.old.elr.len() > 1;
        let is_needed =
            wanted.successor.is_some() || self.replacement == Replacement::BeforeStop && has_rivals;
        self.target.transfer = self.target.transfer.filter(is_kept).or(is_needed.then_some(wanted));
    }

    /// A reassignment is complete when all added replicas are in sync and the ISR without the removed ones is
    /// large enough for writes. So the replication factor never falls below its target in between.
    fn maybe_complete_reassignment(&mut self) {
        let target = &mut self.target;
        if !target.is_reassigning() {
            return;
        }
        let replicas = target.target_replicas();
        let isr: Vec<_> =
            target.isr.iter().copied().filter(|member| !target.removing.contains(member)).collect();
        let enough = self.min_isr.for_factor(replicas.len()).min(replicas.len()).max(1);
        if isr.len() < enough || !target.adding.iter().all(|added| isr.contains(added)) {
            return;
        }
        target.isr = isr;
        target.replicas = replicas;
        target.adding.clear();
        target.removing.clear();
        target.planner_flags.planned_move = None;
        if target.leader.is_some_and(|leader| !target.isr.contains(&leader)) {
            target.leader = None;
        }
    }

    /// Chooses the leader. Returns whether the election was unclean, which resets the sets.
    fn elect(&mut self) -> bool {
        if mutant!("last-replica-stays-in-isr") && self.target.isr.is_empty() {
            self.target.isr.clone_from(&self.old.isr);
        }
        if let Election::Compared(leader) = self.election {
            self.target.leader = Some(leader);
            self.target.isr = vec![leader];
            return false;
        }
        let lacks_store = |broker: &BrokerId| self.without_store.contains(broker);
        // If the store is down for the current leader too, the wanted one is no worse.
        let is_no_worse =
            |broker: &BrokerId| !lacks_store(broker) || self.old.leader.as_ref().is_some_and(lacks_store);
        let wanted = match self.election {
            Election::Preferred => self.target.preferred_leader(),
            Election::Chosen(broker) => Some(broker),
            _ => None,
        };
        if wanted.filter(is_no_worse).is_some_and(|broker| self.is_electable(broker)) {
            self.target.leader = wanted;
            return false;
        }
        let stays = |leader: &BrokerId| {
            self.target.isr.contains(leader) && self.serves(*leader) && (self.may_stay)(*leader)
        };
        if self.target.leader.as_ref().is_some_and(stays) {
            return false;
        }
        let electable = self.target.replicas.iter().copied().filter(|broker| self.is_electable(*broker));
        self.target.leader = electable.min_by_key(|broker| {
            let is_other = self.old.target_leader() != Some(*broker);
            (lacks_store(broker), is_other, self.newcomers.contains(broker), self.burden(*broker))
        });
        if self.target.leader.is_none() && self.target.isr.is_empty() {
            self.elect_eligible_replica();
        }
        self.target.leader.is_none() && self.election == Election::Unclean && self.elect_uncleanly()
    }

    /// How many partitions `broker` leads, as far as this counts against it. Nothing counts against the
    /// preferred leader, to which the leadership would move later anyway.
    fn burden(&self, broker: BrokerId) -> u32 {
        let loads = self.loads.filter(|_| self.target.preferred_leader() != Some(broker));
        loads.map_or(0, |topics| topics.load(broker).leaders)
    }

    fn is_electable(&self, broker: BrokerId) -> bool {
        self.target.isr.contains(&broker) && self.may_be_elected(broker)
    }

    fn may_be_elected(&self, broker: BrokerId) -> bool {
        self.serves(broker) && (self.may_lead)(broker)
    }

    fn serves(&self, broker: BrokerId) -> bool {
        !self.offline.contains(&broker)
    }

    /// If the ISR is empty, a member of the ELR may lead, and becomes the ISR. An unverified one waits for
    /// the comparison of the logs, unless even an incomplete replica may lead.
    fn elect_eligible_replica(&mut self) {
        let mut eligible = self.eligible_replicas();
        eligible.retain(|broker| self.may_be_elected(*broker));
        eligible.sort_by_key(|broker| self.without_store.contains(broker));
        let verified = eligible.iter().find(|broker| !self.is_unverified(**broker));
        let leader = verified.or(eligible.first().filter(|_| self.election == Election::Unclean)).copied();
        self.target.leader = leader;
        self.target.isr.extend(leader);
    }

    fn is_unverified(&self, broker: BrokerId) -> bool {
        self.old.unverified_elr.contains(&broker) || self.crashed == Some(broker)
    }

    /// The replicas that have all committed records: members of the ISR or the ELR that have lost nothing. In
    /// replica order.
    fn eligible_replicas(&self) -> Vec<BrokerId> {
        let complete = |broker: &BrokerId| self.old.isr.contains(broker) || self.old.elr.contains(broker);
        let kept = |broker: &BrokerId| complete(broker) && !self.lossy.contains(broker);
        self.target.replicas.iter().copied().filter(kept).collect()
    }

    /// Prefers one of the last known replicas. The log of the elected replica then defines the partition's
    /// content.
    fn elect_uncleanly(&mut self) -> bool {
        let remembered = |broker: &BrokerId| {
            self.old.last_known_elr.contains(broker)
                || self.old.isr.contains(broker)
                || self.old.elr.contains(broker)
        };
        let active = || self.target.replicas.iter().copied().filter(|broker| self.may_be_elected(*broker));
        let leader = active().find(remembered).or_else(|| active().next());
        let Some(leader) = leader else { return false };
        self.become_recovering(leader);
        true
    }

    /// Makes `leader` the only member of the ISR until it has confirmed its log.
    pub(crate) fn become_recovering(&mut self, leader: BrokerId) {
        self.target.leader = Some(leader);
        self.target.isr = vec![leader];
        self.target.elr.clear();
        self.target.unverified_elr.clear();
        self.target.last_known_elr.clear();
        self.target.recovery = LeaderRecovery::Recovering;
    }

    fn keep_eligible_replicas(&mut self) {
        let full = self.target.isr.len() >= self.target.effective_min_isr(self.min_isr);
        let forget = self.forget_elr && !self.target.isr.is_empty();
        if full || forget {
            self.target.elr.clear();
            self.target.unverified_elr.clear();
            self.target.last_known_elr.clear();
            return;
        }
        let mut elr = self.eligible_replicas();
        elr.retain(|broker| !self.target.isr.contains(broker));
        let remembered = |broker: &BrokerId| {
            let old = self.old;
            old.isr.contains(broker) || old.elr.contains(broker) || old.last_known_elr.contains(broker)
        };
        let lost = |broker: &BrokerId| {
            remembered(broker) && !self.target.isr.contains(broker) && !elr.contains(broker)
        };
        self.target.last_known_elr = self.target.replicas.iter().copied().filter(lost).collect();
        self.target.unverified_elr =
            elr.iter().copied().filter(|broker| self.is_unverified(*broker)).collect();
        self.target.elr = elr;
    }

    /// Increases the epochs (`epochs-only-grow`). `None` if nothing else would change and no proposal
    /// requires it.
    pub(crate) fn count_epochs(&mut self) -> Option<()> {
        let (old, target) = (self.old, &mut self.target);
        target.leader_epoch = old.leader_epoch;
        target.partition_epoch = old.partition_epoch;
        if target == old && !self.always {
            return None;
        }
        let removed = old.replicas.iter().any(|replica| !target.replicas.contains(replica));
        if target.leader != old.leader || removed {
            let is_alone = target.isr.len() < target.effective_min_isr(self.min_isr);
            let next = next_leader_epoch(old.leader_epoch, target.leader.filter(|_| is_alone));
            target.leader_epoch = next.expect("epochs-only-grow: leader epochs are used up");
        }
        target.partition_epoch =
            old.partition_epoch.next().expect("epochs-only-grow: partition epochs are used up");
        assert!(target.leader_epoch >= old.leader_epoch, "epochs-only-grow: a leader epoch falls");
        assert!(target.partition_epoch > old.partition_epoch, "epochs-only-grow: a partition epoch stays");
        Some(())
    }
}

/// Returns the leader epoch after `old`. `alone` is the leader if its ISR is below `min.insync.replicas`.
/// Such a leader gets an epoch that is reserved for its broker id.
///
/// A controller that runs from an older copy of its disk may elect such a leader, which then takes `acks=1`
/// writes. If another broker had led in the same epoch in the lost history, replication could not tell their
/// records apart.
pub(crate) fn next_leader_epoch(old: LeaderEpoch, alone: Option<BrokerId>) -> Option<LeaderEpoch> {
    let half = EPOCH_BLOCK / 2;
    let next = old.next()?.0;
    let wanted = match alone {
        Some(leader) => half + leader.0.rem_euclid(half),
        None if next % EPOCH_BLOCK < half => next % EPOCH_BLOCK,
        None => 0,
    };
    next.checked_add((wanted - next).rem_euclid(EPOCH_BLOCK)).map(LeaderEpoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_alone_shares_its_epoch_with_no_other() {
        let epochs = |alone: Option<i32>| -> Vec<_> {
            let next = |old| next_leader_epoch(LeaderEpoch(old), alone.map(BrokerId)).unwrap().0;
            (0..400).map(next).collect()
        };
        let kinds = [epochs(None), epochs(Some(0)), epochs(Some(1)), epochs(Some(1_003))];
        for (i, kind) in kinds.iter().enumerate() {
            assert!(kind.iter().zip(0..).all(|(next, old)| (old + 1..=old + EPOCH_BLOCK).contains(next)));
            assert!(kinds[..i].iter().flatten().all(|other| !kind.contains(other)));
        }
        assert_eq!(kinds[0][..3], [1, 2, 3]);
        assert_eq!(next_leader_epoch(LeaderEpoch(i32::MAX - 1), None), None);
    }
}
