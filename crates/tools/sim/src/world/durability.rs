//! Compares what a leader counts as replicated with its followers' disks. Power cuts alone rarely show a
//! difference, since they must hit all replicas within one flush.

use klamm_types::PartitionId;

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
