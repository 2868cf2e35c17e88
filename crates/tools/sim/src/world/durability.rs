//! Compares what a leader counts as replicated with its followers' disks. Power cuts alone rarely show a
//! difference, since they must hit all replicas within one flush.

use klamm_types::{BrokerId, PartitionId};

use super::World;
use crate::broker::Broker;

/// Asserts `high-watermark-is-replicated` across brokers: if `leader` leads the partition, each in-sync
/// follower has flushed what it counts with.
pub(super) fn check(brokers: &[Broker], leader: &Broker, partition: PartitionId) {
    let Some(hosted) = leader.process.as_ref().and_then(|process| process.replicas.get(&partition)) else {
        return;
    };
    let (replica, Some(isr)) = (&hosted.replica, hosted.replica.isr()) else { return };
    for broker in brokers.iter().filter(|broker| isr.committed().contains(&broker.id)) {
        if let Some(fetched) = replica.follower(broker.id).and_then(|progress| progress.fetched())
            && let Some(follower) =
                broker.process.as_ref().and_then(|process| process.replicas.get(&partition))
            && follower.replica.broker_epoch() == fetched.broker_epoch
            && follower.replica.leader_epoch() == replica.leader_epoch()
        {
            let (counted, flushed) = (fetched.end_offset, follower.log.flushed_end_offset());
            let id = broker.id;
            assert!(
                counted <= flushed,
                "high-watermark-is-replicated: broker {id} counts with {counted} but has flushed {flushed}"
            );
        }
    }
}

/// Asserts `deleted-stays-deleted`: if the broker leads, it has no record whose deletion it or an earlier leader
/// has acknowledged.
pub(super) fn check_deletions(world: &World, id: BrokerId, partition: PartitionId) {
    let hosted = world.broker(id).process.as_ref().and_then(|process| process.replicas.get(&partition));
    let Some(hosted) = hosted.filter(|hosted| hosted.replica.is_leader()) else { return };
    let unclean = hosted.replica.registration().and_then(|known| known.last_unclean_epoch);
    let start = hosted.log.log_start_offset();
    for (_, epoch, deleted_end) in world.deletions.iter().filter(|(of, ..)| *of == partition) {
        let is_binding = *epoch <= hosted.replica.leader_epoch() && unclean <= Some(*epoch);
        assert!(
            !is_binding || start >= *deleted_end,
            "deleted-stays-deleted: {} starts at {start}, below {deleted_end}",
            hosted.name()
        );
    }
}
