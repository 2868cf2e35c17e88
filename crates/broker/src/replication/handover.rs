//! Keeps the records that a live leader has acknowledged with `acks=1` when its leadership moves.
//!
//! The leader and its successor both delay the metadata with the election until the successor has flushed these records.
//! To the replication protocol that is only late metadata, so safety does not depend on it. Brokers without `acks=1`
//! producers skip this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join, join_all};
use klamm_metadata::{MetadataDelta, MetadataImage};
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use tokio::time::{sleep, timeout};

use crate::blocking::run_blocking;
use crate::metadata::{MetadataCache, MetadataPublisher};
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;

/// A follower of a broker with a slow disk is seconds behind. Later metadata waits too, unless it reports a failure.
const TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A partition that this broker leads, and for which another leader is elected.
pub(crate) struct Outgoing {
    pub(crate) partition: PartitionHandle,
    pub(crate) successor: BrokerId,
    pub(crate) epoch: LeaderEpoch,
}

/// Waits until the successors have all records that were acknowledged with `acks=1`, and acknowledges no more.
pub(crate) async fn drain(mut left: Vec<Outgoing>) {
    let draining = async {
        while !left.is_empty() {
            // A partition may be locked by a write that waits for its disk.
            let check = move || {
                left.retain(|one| !one.partition.hand_over(one.successor, one.epoch));
                left
            };
            left = run_blocking(check).await.unwrap_or_default();
            if !left.is_empty() {
                sleep(CHECK_INTERVAL).await;
            }
        }
    };
    if timeout(TIMEOUT, draining).await.is_err() {
        tracing::warn!("leadership moves before the new leader has fsynced all records with acks=1");
    }
}

/// Must get each image before the replicas do.
#[derive(Debug)]
pub(crate) struct Handovers {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) peers: BrokerPeers,
    pub(crate) metadata: Arc<MetadataCache>,
}

impl MetadataPublisher for Handovers {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        image: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.wait(delta, image))
    }
}

impl Handovers {
    async fn wait(&self, delta: &MetadataDelta, image: &MetadataImage) {
        let me = self.replicas.node_id();
        let needs_hand_over = |id: &BrokerId| {
            let has_records = match *id == me {
                true => self.replicas.needs_hand_over(),
                false => self.peers.links.may_need_hand_over(*id),
            };
            has_records && image.cluster.broker(*id).is_some_and(|broker| !broker.fenced)
        };
        let changes = delta.local_changes(me);
        let kept = changes.leaders.iter().chain(&changes.followers).map(|one| (one.topic, one.partition));
        let mut outgoing: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut incoming: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut moved = Vec::new();
        for (topic, index) in kept.chain(changes.deletes.iter().map(|one| (one.topic, one.partition))) {
            let Some(new) = image.topics.partition(topic, index) else { continue };
            let old = delta.base().topics.partition(topic, index).and_then(|old| old.leader);
            match (old.filter(|id| old != new.leader && needs_hand_over(id)), new.leader) {
                (Some(leader), Some(successor)) if leader == me => {
                    let partition = self.replicas.partition(topic, index);
                    outgoing.entry(successor).or_default().extend(partition.map(|partition| Outgoing {
                        partition,
                        successor,
                        epoch: new.leader_epoch,
                    }));
                }
                (Some(leader), Some(successor)) if successor == me => {
                    incoming.entry(leader).or_default().push(pb::ElectedPartition {
                        topic_id: Bytes::copy_from_slice(&topic.0),
                        partition: index.0,
                        leader_epoch: new.leader_epoch.0,
                    });
                }
                _ => continue,
            }
            moved.push((topic, index));
        }
        let drains = outgoing.into_iter().map(|(successor, left)| self.while_linked(successor, drain(left)));
        let calls = incoming
            .into_iter()
            .map(|(leader, elected)| self.while_linked(leader, self.call(leader, elected)));
        let has_failure = |newer: &MetadataImage| has_failure(image, newer, &moved);
        tokio::select! {
            biased;
            _ = join(join_all(drains), join_all(calls)) => {}
            () = self.metadata.until_received(has_failure) => {}
            () = self.until_unfit_to_lead(image, &moved) => {}
        }
    }

    /// A successor that cannot flush must apply its election, or the controller would ignore its report of that.
    async fn until_unfit_to_lead(&self, image: &MetadataImage, moved: &[(TopicId, PartitionId)]) {
        let is_unfit = |&(topic, index): &(TopicId, PartitionId)| {
            leader(image, (topic, index)) == Some(self.replicas.node_id())
                && self.replicas.partition(topic, index).is_ok_and(|replica| replica.is_disk_hung())
        };
        while !moved.iter().any(is_unfit) {
            sleep(DISK_CHECK_INTERVAL).await;
        }
    }

    /// No record can pass a dead link.
    async fn while_linked<T>(&self, peer: BrokerId, work: impl Future<Output = T>) {
        tokio::select! {
            biased;
            _ = work => {}
            () = self.peers.links.died(peer) => {}
        }
    }

    /// After an error, the successor leads with the records that it has.
    async fn call(
        &self,
        leader: BrokerId,
        partitions: Vec<pb::ElectedPartition>,
    ) -> Option<pb::HandOverResponse> {
        let BrokerPeers { identity, channels, .. } = &self.peers;
        let channel = channels.channel(&self.peers.address(leader)?, TrafficClass::Control).ok()?;
        let cluster_id = identity.cluster_id().to_owned();
        let request = pb::HandOverRequest { cluster_id, from_broker: identity.node_id().0, partitions };
        Deadline::after(TIMEOUT).run(ReplicationClient::new(channel).hand_over(request)).await.ok()
    }
}

/// Whether `newer` has fenced a broker, or has replaced the successor that `image` elects for a `moved` partition.
fn has_failure(image: &MetadataImage, newer: &MetadataImage, moved: &[(TopicId, PartitionId)]) -> bool {
    let is_fenced = |id| newer.cluster.broker(id).is_none_or(|broker| broker.fenced);
    image.cluster.brokers().any(|broker| !broker.fenced && is_fenced(broker.id))
        || moved.iter().any(|key| leader(image, *key) != leader(newer, *key))
}

fn leader(image: &MetadataImage, (topic, index): (TopicId, PartitionId)) -> Option<BrokerId> {
    image.topics.partition(topic, index)?.leader
}
