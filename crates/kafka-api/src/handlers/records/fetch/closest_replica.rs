//! Selects the replica that a consumer with a rack should read from (`client.rack`, KIP-392).
//!
//! The leader redirects such a consumer to an in-sync follower in the consumer's rack that has the offset, but never
//! if the leader is in that rack itself. The follower serves the records that it knows to be committed. For other
//! offsets it returns OFFSET_OUT_OF_RANGE, and clients then return to the leader.

use klamm_broker::PartitionHandle;
use klamm_config::{ServerSettings, keys};
use klamm_metadata::MetadataImage;
use klamm_types::{BrokerId, Offset};

/// Kafka's class with the same behaviour.
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Which replica serves consumers (`replica.selector.class`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaSelector {
    /// Always the leader.
    Leader,
    /// A follower in the consumer's rack, if the leader is in another one.
    SameRack,
}

impl ReplicaSelector {
    pub(crate) fn of(settings: &ServerSettings) -> Self {
        match settings.get(keys::REPLICA_SELECTOR_CLASS).as_deref() {
            Some(RACK_AWARE) => Self::SameRack,
            _ => Self::Leader,
        }
    }

    /// The follower that the consumer should read from, starting at `offset`, instead of this leader.
    pub(crate) fn select(
        self,
        consumer: &Consumer<'_>,
        image: &MetadataImage,
        partition: &PartitionHandle,
        offset: Offset,
    ) -> Option<BrokerId> {
        if self == Self::Leader || consumer.rack.is_empty() {
            return None;
        }
        let role = partition.role();
        let leader = role.leader.filter(|_| role.is_leader)?;
        let is_near = |id: BrokerId| {
            let broker = image.cluster.broker(id);
            let broker =
                broker.filter(|broker| broker.is_active() && broker.endpoint(consumer.listener).is_some());
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(consumer.rack))
        };
        if is_near(leader) {
            return None;
        }
        let near: Vec<_> = role.in_sync_replicas.iter().copied().filter(|id| is_near(*id)).collect();
        // Take the partition's lock only if there is a candidate.
        if near.is_empty() { None } else { partition.furthest_follower(offset, &near) }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Consumer<'a> {
    /// The consumer's `client.rack`; empty if it is not set.
    pub(crate) rack: &'a str,
    /// The listener that the consumer is connected to.
    pub(crate) listener: &'a str,
}
