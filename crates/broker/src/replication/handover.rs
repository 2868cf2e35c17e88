//! Keeps the records that were acknowledged with `acks=1` where no transfer does, by waiting until a follower has them.
//!
//! - A broker that stops can stay eligible, and the quorum may be gone before a leader can change that.
//! - Until the upgrade is finalized, the controller replaces a live leader at once. So that leader and its successor both
//!   hold back the metadata. To the replication protocol that is only late metadata, so safety does not depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use klamm_metadata::{MetadataDelta, MetadataImage};
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, LeaderEpoch};
use tokio::time::{sleep, timeout};

use crate::blocking::run_blocking;
use crate::metadata::{MetadataPublisher, is_internal_topic};
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;

/// Followers are at most about three seconds of writing behind.
const TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Replicas, each with the epoch in which its next leader is elected, or none before a stop.
type Elected = Vec<(PartitionHandle, LeaderEpoch)>;

/// Waits until `successor` has the records that were acknowledged with `acks=1`.
pub(crate) async fn until_drained(successor: BrokerId, mut elected: Elected) {
    loop {
        // A partition may be locked by a write that waits for its disk.
        let check = move || {
            elected.retain(|(partition, epoch)| !partition.hand_over(successor, *epoch));
            elected
        };
        elected = run_blocking(check).await.unwrap_or_default();
        if elected.is_empty() {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Must get each image before the replicas do.
#[derive(Debug)]
pub(crate) struct Handovers {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) peers: BrokerPeers,
}

impl MetadataPublisher for Handovers {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        _: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {
            if delta.base().features.is_finalized_for_0_7() {
                return;
            }
            self.wait_for_all(self.elections(delta), TIMEOUT).await;
        })
    }
}

impl Handovers {
    /// Waits until this broker and the others that stay eligible have their leaders' records.
    pub(crate) async fn before_stop(&self, deadline: Deadline) {
        let me = self.replicas.node_id();
        let image = self.replicas.image();
        let mut eligible: BTreeMap<_, Elected> = BTreeMap::new();
        for (topic, id, partition) in image.topics.partitions() {
            let Some(leader) = partition.leader else { continue };
            let Ok(replica) = self.replicas.partition(topic.id, id) else { continue };
            let followers = partition.isr.iter().chain(&partition.elr).filter(|broker| **broker != leader);
            for &follower in followers.filter(|follower| [leader, **follower].contains(&me)) {
                eligible.entry((leader, follower)).or_default().push((replica.clone(), LeaderEpoch::NONE));
            }
        }
        self.wait_for_all(eligible, TIMEOUT.min(deadline.remaining())).await;
    }

    async fn wait_for_all(&self, pairs: BTreeMap<(BrokerId, BrokerId), Elected>, time: Duration) {
        let waits = pairs.into_iter().map(|(pair, elected)| self.wait(pair, elected));
        if timeout(time, join_all(waits)).await.is_err() && !time.is_zero() {
            tracing::warn!("a replica that can become the leader still lacks records with acks=1");
        }
    }

    /// The replicas whose leadership moves between this broker and another live one, by leader and successor.
    fn elections(&self, delta: &MetadataDelta) -> BTreeMap<(BrokerId, BrokerId), Elected> {
        let me = self.replicas.node_id();
        let is_live = |id: &BrokerId| delta.image().cluster.broker(*id).is_some_and(|broker| !broker.fenced);
        let mut elections: BTreeMap<_, Elected> = BTreeMap::new();
        for step in delta.changed_partitions() {
            if let Some(leader) = step.old.and_then(|old| old.leader).filter(is_live)
                && let Some(successor) = step.new.leader.filter(|id| *id != leader && [leader, *id].contains(&me))
                // Coordinators write with `acks=all`.
                && !is_internal_topic(step.topic.name.as_str())
                && let Ok(replica) = self.replicas.partition(step.topic.id, step.partition)
            {
                elections.entry((leader, successor)).or_default().push((replica, step.new.leader_epoch));
            }
        }
        elections
    }

    async fn wait(&self, (leader, successor): (BrokerId, BrokerId), elected: Elected) {
        let is_leader = leader == self.replicas.node_id();
        let drained = async {
            match is_leader {
                true => until_drained(successor, elected).await,
                false => _ = self.call(leader, elected).await,
            }
        };
        tokio::select! {
            biased;
            () = drained => {}
            () = self.peers.links.died(if is_leader { successor } else { leader }) => {}
        }
    }

    /// After an error, the successor leads with the records that it has.
    async fn call(&self, leader: BrokerId, mut elected: Elected) -> Option<()> {
        let BrokerPeers { identity, channels, .. } = &self.peers;
        let channel = channels.channel(&self.peers.address(leader)?, TrafficClass::Control).ok()?;
        let mut client = ReplicationClient::new(channel);
        while !elected.is_empty() {
            let partitions = elected.iter().map(|(replica, epoch)| pb::ElectedPartition {
                topic_id: Bytes::copy_from_slice(&replica.topic_id().0),
                partition: replica.partition().partition.0,
                leader_epoch: epoch.0,
            });
            let request = pb::HandOverRequest {
                cluster_id: identity.cluster_id().to_owned(),
                from_broker: identity.node_id().0,
                partitions: partitions.collect(),
            };
            let drained = Deadline::after(TIMEOUT).run(client.hand_over(request)).await.ok()?.drained;
            let mut positions = 0..;
            elected.retain(|_| positions.next().is_some_and(|at| !drained.contains(&at)));
        }
        Some(())
    }
}

#[cfg(test)]
#[path = "handover_test.rs"]
mod tests;
