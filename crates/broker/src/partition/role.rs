//! The role of a replica, which the partition publishes after a step so that readers need no lock.

use klamm_replica::{IsrState, Registration, Replica, Witnesses};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Timestamp};

use super::{NotServing, PartitionHandle, State};

/// Which replicas may serve a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadFrom {
    /// Only the leader may.
    Leader,
    /// A follower may too (KIP-392).
    AnyReplica,
}

/// The role of a replica as of its last step. While the partition is suspended, it shows no leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Role {
    /// The leader, as far as this replica knows; `None` if there is none.
    pub leader: Option<BrokerId>,
    /// The leader epoch; [`LeaderEpoch::NONE`] before the first registration.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, accepted proposals included.
    pub partition_epoch: PartitionEpoch,
    /// Whether this replica takes writes.
    pub is_leader: bool,
    /// The log end when this epoch began, if this replica leads.
    pub epoch_start_offset: Offset,
    /// Whether the log is out of service.
    pub is_failed: bool,
    /// Whether this replica refuses to follow a leader that lacks committed records.
    pub is_halted: bool,
    /// Whether this replica is elected, but must first take over the records in the object store. `leader` is
    /// `None` meanwhile.
    pub awaits_tiered_records: bool,
    /// Whether this broker has a replica at all.
    pub is_assigned: bool,
    /// How many replicas there are.
    pub replicas: usize,
    /// The committed in-sync set, in the order of broker ids.
    pub in_sync_replicas: Vec<BrokerId>,
    /// The effective `min.insync.replicas`.
    pub min_in_sync_replicas: usize,
    /// The followers that can confirm this leader while the broker has no session.
    pub witnesses: Option<Witnesses>,
    /// When this replica took its role in this leader epoch, on the broker's clock.
    pub since: Timestamp,
}

impl Role {
    pub(super) fn unassigned() -> Self {
        Self {
            leader: None,
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: PartitionEpoch::NONE,
            is_leader: false,
            epoch_start_offset: Offset::ZERO,
            is_failed: false,
            is_halted: false,
            awaits_tiered_records: false,
            is_assigned: false,
            replicas: 0,
            in_sync_replicas: Vec::new(),
            min_in_sync_replicas: 0,
            witnesses: None,
            since: Timestamp::NONE,
        }
    }

    fn of(replica: &Replica, node: BrokerId, min_in_sync_replicas: usize) -> Self {
        let Some(registration) = replica.registration() else {
            return Self { is_failed: replica.is_failed(), ..Self::unassigned() };
        };
        let in_sync = replica.isr().map_or(&registration.in_sync_replicas, IsrState::committed);
        Self {
            leader: registration.leader.filter(|_| !replica.awaits_tiered_records()),
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            is_leader: replica.is_leader(),
            epoch_start_offset: epoch_start(replica, registration),
            is_failed: replica.is_failed(),
            is_halted: replica.is_halted(),
            awaits_tiered_records: replica.awaits_tiered_records(),
            is_assigned: registration.replicas.contains(&node),
            replicas: registration.replicas.len(),
            in_sync_replicas: in_sync.iter().copied().collect(),
            min_in_sync_replicas,
            witnesses: replica.witnesses(),
            since: Timestamp::NONE,
        }
    }

    /// Whether the role and the leader epoch are the same.
    fn continues(&self, earlier: &Self) -> bool {
        let part = |role: &Self| (role.leader_epoch, role.is_leader, role.is_failed, role.is_assigned);
        part(self) == part(earlier)
    }

    /// Fails if the caller has another leader epoch, or if this replica may not serve it.
    pub fn check(&self, leader_epoch: Option<LeaderEpoch>, from: ReadFrom) -> Result<(), NotServing> {
        let current = self.leader_epoch;
        if self.is_failed {
            return Err(NotServing::LogFailed);
        }
        match leader_epoch {
            Some(requested) if requested < current => {
                return Err(NotServing::FencedLeaderEpoch { requested, current });
            }
            Some(requested) if requested > current => {
                return Err(NotServing::UnknownLeaderEpoch { requested, current });
            }
            _ => {}
        }
        let serves = match from {
            ReadFrom::Leader => self.is_leader,
            ReadFrom::AnyReplica => self.is_assigned && self.leader.is_some(),
        };
        match serves {
            true => Ok(()),
            false => Err(NotServing::NotLeader { leader: self.leader, leader_epoch: current }),
        }
    }
}

/// The offset at which the replica's leader epoch began.
fn epoch_start(replica: &Replica, registration: &Registration) -> Offset {
    let latest = replica.log().epochs().latest();
    latest.filter(|latest| latest.epoch == registration.leader_epoch).map_or(Offset::ZERO, |e| e.start_offset)
}

impl PartitionHandle {
    /// Publishes the role if it has changed, and wakes the waiters concerned.
    pub(super) fn publish_role(&self, state: &State) {
        let config = state.replica.config();
        let effective = |known: &Registration| known.effective_min_in_sync_replicas(config);
        let config_minimum = state.replica.registration().map_or(config.min_in_sync_replicas, effective);
        let node = self.context.node;
        let mut new = Role::of(&state.replica, node, config_minimum);
        let old = self.role.load();
        let is_new_role = !new.continues(&old);
        new.since = if is_new_role { self.now() } else { old.since };
        if **old == new {
            return;
        }
        if is_new_role {
            let Role { leader, leader_epoch, in_sync_replicas: isr, is_failed, .. } = &new;
            tracing::debug!(partition = %self.partition, ?leader, %leader_epoch, ?isr, is_failed, "role changed");
        }
        self.count_isr_change(&old, &new);
        self.role.store(std::sync::Arc::new(new));
        if is_new_role {
            self.waiters.wake(super::Interest::Committed);
        }
    }

    fn count_isr_change(&self, old: &Role, new: &Role) {
        if !old.is_leader || !new.is_leader {
            return;
        }
        let metrics = &self.context.metrics;
        match new.in_sync_replicas.len().cmp(&old.in_sync_replicas.len()) {
            std::cmp::Ordering::Less => metrics.isr_shrinks.add(1),
            std::cmp::Ordering::Greater => metrics.isr_expands.add(1),
            std::cmp::Ordering::Equal => {}
        }
    }
}
