//! The registration of a partition.

use klamm_types::{BrokerId, LeaderEpoch, PartitionEpoch};

/// Whether a leader's log is known to hold everything that was acknowledged before it led.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LeaderRecovery {
    /// It was elected from the ISR or the ELR, or has confirmed its log since.
    Recovered,
    /// It was elected uncleanly and has not confirmed its log. Until then the ISR cannot grow (KIP-704).
    Recovering,
}

/// Why the planner moves a partition, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MoveReason {
    /// A broker is to have no replicas.
    Drain,
    /// A broker has been down for too long.
    Rebuild,
    /// The topic is to have another replication factor.
    Factor,
    /// Replicas share a rack needlessly.
    Rack,
    /// A disk is too full.
    Disk,
    /// Brokers have unequal shares.
    Balance,
}

/// What the planner remembers about a partition. The default while `metadata.version` is below 8.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PlannerMarks {
    /// An operator has chosen its replicas, which stay unless their broker leaves.
    pub is_pinned: bool,
    /// Set while a reassignment is under way that the planner has begun.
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
/// The second half of `valid-replica-sets` (no ELR beside a full ISR) and `last-known-elr-kept` need
/// `min.insync.replicas`: `control` asserts them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRegistration {
    /// All replicas; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The replicas that the leader waits for.
    pub isr: Vec<BrokerId>,
    /// Replicas outside the ISR that nevertheless hold everything committed (KIP-966).
    pub elr: Vec<BrokerId>,
    /// Members of the ELR that have restarted after a crash since they were last in the ISR. Damage to the end of
    /// their logs would look like a torn write, so they lead only after a comparison with the other replicas.
    pub unverified_elr: Vec<BrokerId>,
    /// Replicas that were in one of the two above when the ISR fell below the minimum, and may have lost something.
    pub last_known_elr: Vec<BrokerId>,
    /// Replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// Replicas that a reassignment removes once it completes.
    pub removing: Vec<BrokerId>,
    /// `None` if no replica can lead.
    pub leader: Option<BrokerId>,
    /// Grows with every change of leader and with every removal of a replica; never falls (`epochs-only-grow`).
    pub leader_epoch: LeaderEpoch,
    /// Grows by one with every change; never falls (`epochs-only-grow`).
    pub partition_epoch: PartitionEpoch,
    /// Whether the leader was elected cleanly.
    pub recovery: LeaderRecovery,
    /// The newest leader epoch that began with an unclean election. Committed records of older epochs may be lost,
    /// and a replica that was down must learn that, so this outlives `recovery`. `None` if there was none, or if
    /// `metadata.version` was below 2 then.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    pub marks: PlannerMarks,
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
    Duplicate {
        broker: BrokerId,
        /// The set's name.
        set: &'static str,
    },
    /// A member of a set is no replica.
    #[error("broker {broker} is in {set} but is not a replica")]
    NotAReplica {
        broker: BrokerId,
        /// The set's name.
        set: &'static str,
    },
    /// Two sets that must be disjoint share a broker.
    #[error("broker {broker} is in {first} and in {second}")]
    Overlap {
        broker: BrokerId,
        /// One set's name.
        first: &'static str,
        /// The other's.
        second: &'static str,
    },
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
            marks: PlannerMarks::default(),
        }
    }

    /// The preferred leader: the first replica.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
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

    /// Whether the partition has had no leader since its metadata was restored. Only a restore sets the epoch of an
    /// unclean election without electing a leader.
    pub fn is_restored_without_leader(&self) -> bool {
        self.is_lost() && self.last_unclean_epoch == Some(self.leader_epoch)
    }

    /// The replicas once the reassignment under way is complete, in order.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|r| !self.removing.contains(r)).collect()
    }

    /// The configured minimum, limited to the number of replicas and at least one.
    pub fn effective_min_isr(&self, configured: usize) -> usize {
        configured.min(self.replicas.len()).max(1)
    }

    /// Checks everything that needs no other knowledge.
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
