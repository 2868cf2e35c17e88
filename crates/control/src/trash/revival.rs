//! Decides the first state of a partition that leaves the trash.
//!
//! `undelete-elects-complete`: a partition comes back without a leader. Its complete replicas form an
//! unverified ELR, because their files were closed and unwatched, so the first leader is elected by a
//! comparison of the logs. If the active brokers cannot elect one, the partition comes back as a lost one, and
//! only if the request accepts that.

use klamm_metadata::{LeaderRecovery, MetadataImage, MinIsr, PartitionRegistration, TrashedTopic};
use klamm_types::{BrokerId, LeaderEpoch, PartitionId};

use super::TrashError;

/// What happens to a partition for which the active brokers cannot elect a complete replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum IfLeaderless {
    Refuse,
    AcceptLoss,
    /// It waits for its brokers, as it would have under its old name.
    Wait,
}

/// What the partitions of one topic have in common.
pub(super) struct Revival<'a> {
    pub(super) trashed: &'a TrashedTopic,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) min_isr: MinIsr,
    pub(super) if_leaderless: IfLeaderless,
}

impl Revival<'_> {
    /// The state that follows `old`. Its epochs are higher, so that nothing of the time before the deletion counts
    /// as current.
    pub(super) fn partition(
        &self,
        image: &MetadataImage,
        number: PartitionId,
        old: &PartitionRegistration,
    ) -> Result<PartitionRegistration, TrashError> {
        let complete = self.trashed.complete_replicas(old);
        let mut new = PartitionRegistration {
            leader: None,
            isr: Vec::new(),
            elr: Vec::new(),
            unverified_elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader_epoch: self.leader_epoch,
            partition_epoch: old
                .partition_epoch
                .next()
                .expect("epochs-only-grow: partition epochs are used up"),
            transfer: None,
            ..old.clone()
        };
        match (self.if_leaderless, self.awaited_broker(image, old, &complete)) {
            (IfLeaderless::Refuse, _) if complete.is_empty() => {
                let count = self.trashed.incomplete_partitions().count();
                return Err(TrashError::Incomplete { first: number, count });
            }
            (IfLeaderless::Refuse, Some(broker)) => {
                return Err(TrashError::BrokerDown { partition: number, broker });
            }
            (IfLeaderless::AcceptLoss, awaited) if complete.is_empty() || awaited.is_some() => {
                make_lost(image, &mut new, &complete);
            }
            _ if old.is_restored_without_leader() => {
                new.last_known_elr = complete;
                new.last_unclean_epoch = Some(new.leader_epoch);
            }
            _ if complete.is_empty() => new.last_known_elr.clone_from(&old.last_known_elr),
            _ => {
                new.unverified_elr.clone_from(&complete);
                new.elr = complete;
            }
        }
        Ok(new)
    }

    /// A broker that is down, and for which the election would wait without a limit. This follows the rules of
    /// `partitions/comparison.rs` and `restore/election.rs`.
    fn awaited_broker(
        &self,
        image: &MetadataImage,
        old: &PartitionRegistration,
        complete: &[BrokerId],
    ) -> Option<BrokerId> {
        let is_active = |broker: &&BrokerId| image.cluster.is_active(**broker);
        let active = old.replicas.iter().filter(is_active).count();
        let active_complete = complete.iter().filter(is_active).count();
        let min_isr = old.effective_min_isr(self.min_isr);
        let are_enough = match old.is_restored_without_leader() {
            true => active_complete == complete.len() || active + min_isr > old.replicas.len(),
            false => active >= min_isr || active_complete * 2 > old.replicas.len(),
        };
        if active_complete > 0 && are_enough {
            return None;
        }
        let may_return =
            |broker: &&BrokerId| image.cluster.broker(**broker).is_some_and(|one| !one.shutting_down);
        complete
            .iter()
            .chain(old.replicas.iter().filter(may_return))
            .find(|broker| !is_active(broker))
            .copied()
    }
}

/// Lets the partition elect the best log that is left on an active broker. If it has no such broker, it gets empty
/// replicas on others, which can still serve its tiered records.
fn make_lost(image: &MetadataImage, partition: &mut PartitionRegistration, complete: &[BrokerId]) {
    let is_active = |broker: &BrokerId| image.cluster.is_active(*broker);
    let mut others: Vec<_> = image.cluster.brokers().map(|broker| broker.id).filter(is_active).collect();
    if !partition.replicas.iter().any(is_active) && !others.is_empty() {
        // A broker that is drained or cordoned gets a replica only if no other can.
        if others.iter().any(|broker| image.takes_replicas(*broker)) {
            others.retain(|broker| image.takes_replicas(*broker));
        }
        others.sort_by_key(|broker| image.topics.load(*broker).replicas);
        others.truncate(partition.target_replicas().len().max(1));
        partition.replicas = others;
        partition.adding.clear();
        partition.removing.clear();
        partition.planner_flags = Default::default();
    }
    // The election waits for the last known ELR without a limit, and prefers its logs.
    let choices: [Vec<_>; 3] = [
        complete.iter().copied().filter(is_active).collect(),
        partition.replicas.iter().copied().filter(is_active).collect(),
        partition.replicas.clone(),
    ];
    partition.last_known_elr = choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_default();
    partition.recovery = LeaderRecovery::Recovered;
    // The loss is accepted, so even an empty log may lead, as after a restore.
    partition.last_unclean_epoch = Some(partition.leader_epoch);
}
