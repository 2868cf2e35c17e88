//! What the metadata stores about a partition, the rules that this state must obey, and its changes.

use klamm_types::{BrokerId, LeaderEpoch, LeaderTransfer, PartitionEpoch, PartitionId, TopicId};

/// Whether a leader's log is known to hold everything that was acknowledged before it led.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LeaderRecovery {
    /// The leader was elected from the ISR or the ELR, or has confirmed its log since.
    Recovered,
    /// The leader was elected uncleanly and has not confirmed its log. Until it does, the ISR cannot grow
    /// (KIP-704).
    Recovering,
}

/// Why the planner moves a partition, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MoveReason {
    /// A broker is being drained.
    Drain,
    /// A broker has been down for too long.
    Rebuild,
    /// The topic's replication factor is being changed.
    Factor,
    /// Replicas share a rack needlessly.
    Rack,
    /// A disk is too full.
    Disk,
    /// Brokers have unequal numbers of replicas, bytes or preferred leaders.
    Balance,
}

/// What the planner stores about a partition. It is the default value while `metadata.version` is below 8.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PlannerFlags {
    /// Whether an operator has chosen the replicas. They then move only if their broker leaves.
    pub is_pinned: bool,
    /// The reason for the reassignment under way, if the planner has started it.
    pub planned_move: Option<MoveReason>,
}

/// The state of one partition: its replicas, its leader, and the replicas that may become leader.
///
/// Invariants (`docs/internals/invariants.md`), checked by [`check`](Self::check):
/// - `replicas` is not empty and names no broker twice; the other sets are duplicate-free parts of it;
/// - `valid-replica-sets`: ISR and ELR are disjoint, and neither meets the last known ELR;
/// - the unverified ELR is a part of the ELR;
/// - a leader is in the ISR, and a partition without ISR has no leader;
/// - epochs are not negative.
///
/// Two more rules depend on `min.insync.replicas`, so `control` asserts them: the ELR and the last known ELR
/// are empty while the ISR has its minimum size (`valid-replica-sets`), and a partition without ISR and ELR
/// has a last known ELR (`last-known-elr-kept`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRegistration {
    /// All replicas; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The replicas that the leader waits for.
    pub isr: Vec<BrokerId>,
    /// Replicas outside the ISR that nevertheless hold everything committed (KIP-966).
    pub elr: Vec<BrokerId>,
    /// Members of the ELR that have restarted after a crash since they were last in the ISR. Damage to the
    /// end of their logs would look like a torn write, so they lead only after a comparison with the other
    /// replicas.
    pub unverified_elr: Vec<BrokerId>,
    /// Replicas that were in the ISR or the ELR when the ISR fell below the minimum, and may have lost
    /// records since.
    pub last_known_elr: Vec<BrokerId>,
    /// Replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// Replicas that a reassignment removes once it completes.
    pub removing: Vec<BrokerId>,
    /// `None` if no replica can lead.
    pub leader: Option<BrokerId>,
    /// Grows with every change of leader and with every removal of a replica; never falls
    /// (`epochs-only-grow`).
    pub leader_epoch: LeaderEpoch,
    /// Grows by one with every change; never falls (`epochs-only-grow`).
    pub partition_epoch: PartitionEpoch,
    /// Whether the leader was elected cleanly.
    pub recovery: LeaderRecovery,
    /// The newest leader epoch that began with an unclean election. Committed records of older epochs may be
    /// lost, and a replica that was down must learn that, so this outlives `recovery`. `None` if there was
    /// none, or if `metadata.version` was below 2 then.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    pub planner_flags: PlannerFlags,
    /// The planned change of leader that is under way.
    pub transfer: Option<LeaderTransfer>,
}

/// Why a registration is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartitionError {
    /// There is no replica.
    #[error("the partition has no replicas")]
    NoReplicas,
    /// A broker id is negative.
    #[error("{broker} is not a valid broker id")]
    BadBroker { broker: BrokerId },
    /// A broker is twice in one set.
    #[error("broker {broker} is named twice in {set}")]
    Duplicate { broker: BrokerId, set: &'static str },
    /// A member of a set is no replica.
    #[error("broker {broker} is in {set} but is not a replica")]
    NotAReplica { broker: BrokerId, set: &'static str },
    /// Two sets that must be disjoint share a broker.
    #[error("broker {broker} is in {first} and in {second}")]
    Overlap { broker: BrokerId, first: &'static str, second: &'static str },
    #[error("broker {broker} is in the unverified elr but not in the elr")]
    UnverifiedNotEligible { broker: BrokerId },
    #[error("leader {leader} is not in the isr")]
    LeaderNotInSync { leader: BrokerId },
    /// The epoch of the last unclean election is negative or after the current one.
    #[error("an unclean election in epoch {last_unclean_epoch} is outside 0 to {leader_epoch}")]
    BadUncleanEpoch { last_unclean_epoch: LeaderEpoch, leader_epoch: LeaderEpoch },
    /// An epoch is negative.
    #[error("epochs {leader_epoch} and {partition_epoch} must not be negative")]
    BadEpoch { leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch },
}

impl PartitionRegistration {
    /// A new partition whose ISR is `isr`, led by its first member.
    pub fn new(replicas: Vec<BrokerId>, isr: Vec<BrokerId>) -> Self {
        Self {
            leader: isr.first().copied(),
            replicas,
            isr,
            elr: Vec::new(),
            unverified_elr: Vec::new(),
            last_known_elr: Vec::new(),
            adding: Vec::new(),
            removing: Vec::new(),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            recovery: LeaderRecovery::Recovered,
            last_unclean_epoch: None,
            planner_flags: PlannerFlags::default(),
            transfer: None,
        }
    }

    /// The preferred leader: the first replica.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// The leader once the transfer under way is complete.
    pub fn target_leader(&self) -> Option<BrokerId> {
        self.transfer.map_or(self.leader, |transfer| transfer.successor)
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether the partition has no leader and no replica known to be complete (KIP-966).
    pub fn is_lost(&self) -> bool {
        self.leader.is_none() && self.isr.is_empty() && self.elr.is_empty()
    }

    /// Whether brokers report their logs of the partition, so that the controller can choose its leader.
    pub fn needs_log_reports(&self) -> bool {
        self.is_lost() || (self.isr.is_empty() && !self.unverified_elr.is_empty())
    }

    /// Whether the partition has had no leader since its metadata was restored. Only a restore sets the epoch
    /// of an unclean election without electing a leader.
    pub fn is_restored_without_leader(&self) -> bool {
        self.is_lost() && self.last_unclean_epoch == Some(self.leader_epoch)
    }

    /// The replicas once the reassignment under way is complete, in order.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|r| !self.removing.contains(r)).collect()
    }

    /// The number of replicas without those that a reassignment is adding.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }

    /// The configured minimum, limited to the number of replicas and at least one. An unset one rises only when a
    /// reassignment is complete, so that writes do not wait for the new replicas.
    pub fn effective_min_isr(&self, configured: crate::MinIsr) -> usize {
        configured.for_factor(self.replication_factor()).min(self.replicas.len()).max(1)
    }

    /// Checks the invariants that do not depend on settings or on other metadata.
    pub fn check(&self) -> Result<(), PartitionError> {
        if self.replicas.is_empty() {
            return Err(PartitionError::NoReplicas);
        }
        let sets = [
            ("replicas", &self.replicas),
            ("isr", &self.isr),
            ("elr", &self.elr),
            ("last known elr", &self.last_known_elr),
            ("adding", &self.adding),
            ("removing", &self.removing),
            ("unverified elr", &self.unverified_elr),
        ];
        for (set, members) in sets {
            self.check_set(set, members)?;
        }
        // These pairs of `sets` must be disjoint: any two of ISR, ELR and last known ELR, and adding and
        // removing.
        for (first, second) in [(1, 2), (1, 3), (2, 3), (4, 5)] {
            let ((first, a), (second, b)) = (sets[first], sets[second]);
            if let Some(&broker) = a.iter().find(|broker| b.contains(broker)) {
                return Err(PartitionError::Overlap { broker, first, second });
            }
        }
        if let Some(&broker) = self.unverified_elr.iter().find(|broker| !self.elr.contains(broker)) {
            return Err(PartitionError::UnverifiedNotEligible { broker });
        }
        if let Some(leader) = self.leader.filter(|leader| !self.isr.contains(leader)) {
            return Err(PartitionError::LeaderNotInSync { leader });
        }
        let (leader_epoch, partition_epoch) = (self.leader_epoch, self.partition_epoch);
        if leader_epoch.0 < 0 || partition_epoch.0 < 0 {
            return Err(PartitionError::BadEpoch { leader_epoch, partition_epoch });
        }
        match self.last_unclean_epoch {
            Some(last_unclean_epoch) if last_unclean_epoch.0 < 0 || last_unclean_epoch > leader_epoch => {
                Err(PartitionError::BadUncleanEpoch { last_unclean_epoch, leader_epoch })
            }
            _ => Ok(()),
        }
    }

    fn check_set(&self, set: &'static str, members: &[BrokerId]) -> Result<(), PartitionError> {
        for (i, &broker) in members.iter().enumerate() {
            if broker.0 < 0 {
                return Err(PartitionError::BadBroker { broker });
            }
            if members.iter().skip(i + 1).any(|&other| other == broker) {
                return Err(PartitionError::Duplicate { broker, set });
            }
            if !self.replicas.contains(&broker) {
                return Err(PartitionError::NotAReplica { broker, set });
            }
        }
        Ok(())
    }
}

/// Changes of a partition; `None` means unchanged. The epochs are the new ones.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionChanged {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// See [`PartitionRegistration::replicas`].
    pub replicas: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::isr`].
    pub isr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::elr`].
    pub elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::unverified_elr`].
    pub unverified_elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::last_known_elr`].
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::adding`].
    pub adding: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::removing`].
    pub removing: Option<Vec<BrokerId>>,
    /// The new leader; `Some(None)` if there is none any more.
    pub leader: Option<Option<BrokerId>>,
    /// The leader epoch from now on: as before, or one more.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch from now on: one more than before.
    pub partition_epoch: PartitionEpoch,
    /// See [`PartitionRegistration::recovery`].
    pub recovery: Option<LeaderRecovery>,
    /// See [`PartitionRegistration::last_unclean_epoch`]; it is never unset.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    /// See [`PartitionRegistration::planner_flags`].
    pub planner_flags: Option<PlannerFlags>,
    /// The transfer from now on; `None` if there is none.
    pub transfer: Option<LeaderTransfer>,
}

impl PartitionChanged {
    /// The change from `old` to `new`: the fields that differ, and the new epochs.
    pub fn between(
        topic: TopicId,
        partition: PartitionId,
        old: &PartitionRegistration,
        new: &PartitionRegistration,
    ) -> Self {
        let changed = |old: &Vec<BrokerId>, new: &Vec<BrokerId>| (old != new).then(|| new.clone());
        Self {
            topic,
            partition,
            replicas: changed(&old.replicas, &new.replicas),
            isr: changed(&old.isr, &new.isr),
            elr: changed(&old.elr, &new.elr),
            unverified_elr: changed(&old.unverified_elr, &new.unverified_elr),
            last_known_elr: changed(&old.last_known_elr, &new.last_known_elr),
            adding: changed(&old.adding, &new.adding),
            removing: changed(&old.removing, &new.removing),
            leader: (old.leader != new.leader).then_some(new.leader),
            leader_epoch: new.leader_epoch,
            partition_epoch: new.partition_epoch,
            recovery: (old.recovery != new.recovery).then_some(new.recovery),
            last_unclean_epoch: new
                .last_unclean_epoch
                .filter(|_| old.last_unclean_epoch != new.last_unclean_epoch),
            planner_flags: (old.planner_flags != new.planner_flags).then_some(new.planner_flags),
            transfer: new.transfer,
        }
    }

    /// The registration that follows `old`; the inverse of [`between`](Self::between).
    pub fn merge_into(&self, old: &PartitionRegistration) -> PartitionRegistration {
        let merged = |new: &Option<Vec<BrokerId>>, old: &Vec<BrokerId>| new.as_ref().unwrap_or(old).clone();
        PartitionRegistration {
            replicas: merged(&self.replicas, &old.replicas),
            isr: merged(&self.isr, &old.isr),
            elr: merged(&self.elr, &old.elr),
            unverified_elr: merged(&self.unverified_elr, &old.unverified_elr),
            last_known_elr: merged(&self.last_known_elr, &old.last_known_elr),
            adding: merged(&self.adding, &old.adding),
            removing: merged(&self.removing, &old.removing),
            leader: self.leader.unwrap_or(old.leader),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            recovery: self.recovery.unwrap_or(old.recovery),
            last_unclean_epoch: self.last_unclean_epoch.or(old.last_unclean_epoch),
            planner_flags: self.planner_flags.unwrap_or(old.planner_flags),
            transfer: self.transfer,
        }
    }
}
