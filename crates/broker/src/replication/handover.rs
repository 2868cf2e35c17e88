//! Keeps the records that a live leader has acknowledged with `acks=1` when its leadership moves.
//!
//! The leader and its successor both keep that partition in its old role until the successor has flushed these records.
//! To the replication protocol that is only late metadata, so safety does not depend on it. Clusters without `acks=1`
//! producers skip this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_metadata::{MetadataDelta, MetadataImage};
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, LeaderEpoch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::blocking::run_blocking;
use crate::metadata::{MetadataPublisher, is_internal_topic};
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;
use crate::replica_manager::{Election, ReplicaManager};
use crate::supervision::essential;

/// A follower of a broker with a slow disk is seconds behind. The partition takes no writes meanwhile.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A successor that has neither called nor fetched for this long leads already, or is down.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until `successor` has all records of at least one partition that were acknowledged with `acks=1`, and
/// acknowledges no more. Returns the positions of those partitions; one without a replica is among them.
pub(crate) async fn until_drained(
    successor: BrokerId,
    elected: Vec<(Option<PartitionHandle>, LeaderEpoch)>,
) -> BTreeSet<u32> {
    let elected = Arc::new(elected);
    loop {
        let elected = Arc::clone(&elected);
        // A partition may be locked by a write that waits for its disk.
        let check = move || {
            let drained = elected.iter().zip(0..).filter(|((partition, epoch), _)| {
                partition.as_ref().is_none_or(|partition| partition.hand_over(successor, *epoch))
            });
            let drained: BTreeSet<_> = drained.map(|(_, position)| position).collect();
            (!drained.is_empty() || elected.is_empty()).then_some(drained)
        };
        if let Ok(Some(drained)) = run_blocking(check).await {
            return drained;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Must get each image before the replicas do.
#[derive(Debug)]
pub(crate) struct Handovers {
    replicas: Arc<ReplicaManager>,
    peers: BrokerPeers,
    running: JoinSet<()>,
}

impl MetadataPublisher for Handovers {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        image: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        while self.running.try_join_next().is_some() {}
        for ((leader, successor), elections) in self.hold(delta, image) {
            let replicas = Arc::clone(&self.replicas);
            let handover = Handover { replicas, peers: self.peers.clone(), leader, successor, elections };
            let unsettled = self.peers.metadata.unsettle_after(delta.base().provenance.last_offset);
            self.running.spawn(essential("a handover", async move {
                handover.run().await;
                drop(unsettled);
            }));
        }
        Box::pin(std::future::ready(()))
    }
}

impl Handovers {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, peers: BrokerPeers) -> Self {
        Self { replicas, peers, running: JoinSet::new() }
    }

    /// Returns the elections whose replicas are held, by leader and successor.
    fn hold(
        &self,
        delta: &MetadataDelta,
        image: &MetadataImage,
    ) -> BTreeMap<(BrokerId, BrokerId), Vec<Election>> {
        let me = self.replicas.node_id();
        let needs_hand_over = |id: BrokerId| {
            let links = &self.peers.links;
            let has_records = self.replicas.needs_hand_over()
                || if id == me { links.has_seen_hand_over_need() } else { links.may_need_hand_over(id) };
            has_records && image.cluster.broker(id).is_some_and(|broker| !broker.fenced)
        };
        let election = |(topic, index)| {
            let new = image.topics.partition(topic, index)?;
            let leader = delta.base().topics.partition(topic, index)?.leader?;
            let successor = new.leader.filter(|id| *id != leader && [leader, *id].contains(&me))?;
            let topic_name = image.topics.topic(topic)?.name.clone();
            // Coordinators write with `acks=all`, and load their partitions as soon as the image is applied.
            let is_needed = needs_hand_over(leader) && !is_internal_topic(topic_name.as_str());
            is_needed.then_some(Election {
                key: (topic, index),
                topic_name,
                leader,
                successor,
                epoch: new.leader_epoch,
            })
        };
        let changes = delta.local_changes(me);
        let kept = changes.leaders.iter().chain(&changes.followers).map(|one| (one.topic, one.partition));
        let changed = kept.chain(changes.deletes.iter().map(|one| (one.topic, one.partition)));
        let mut held: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for election in changed.filter_map(election).filter(|election| self.replicas.hold(election)) {
            held.entry((election.leader, election.successor)).or_default().push(election);
        }
        held
    }
}

/// The partitions that one step of the metadata moves between this broker and another.
struct Handover {
    replicas: Arc<ReplicaManager>,
    peers: BrokerPeers,
    leader: BrokerId,
    successor: BrokerId,
    /// Those that are still held.
    elections: Vec<Election>,
}

impl Handover {
    async fn run(mut self) {
        let links = self.peers.links.clone();
        let peer = if self.is_leader() { self.successor } else { self.leader };
        let silent = self.until_successor_is_silent();
        let is_complete = tokio::select! {
            biased;
            released = timeout(TIMEOUT, self.release_drained()) => released.is_ok(),
            () = links.died(peer) => false,
            () = silent => false,
        };
        if !is_complete && self.is_leader() {
            tracing::warn!("leadership moves before the new leader has fsynced all records with acks=1");
        }
        self.replicas.release(self.elections).await;
    }

    fn is_leader(&self) -> bool {
        self.leader == self.replicas.node_id()
    }

    /// Never completes on the successor, or once it has called.
    fn until_successor_is_silent(&self) -> impl Future<Output = ()> + use<> {
        let is_leader = self.is_leader();
        let successor = self.successor;
        let elected = self.elected();
        let is_heard = Arc::new(move || {
            let mut replicas =
                elected.iter().filter_map(|(replica, epoch)| Some((replica.as_ref()?, *epoch)));
            !is_leader
                || replicas.any(|(replica, epoch)| {
                    replica.has_hand_over_request(epoch) || replica.has_fetch_within(successor, SILENCE_MAX)
                })
        });
        async move {
            sleep(SILENCE_MAX).await;
            loop {
                let is_heard = Arc::clone(&is_heard);
                if !run_blocking(move || is_heard()).await.unwrap_or(false) {
                    return;
                }
                sleep(SILENCE_MAX / 10).await;
            }
        }
    }

    /// Releases each partition as soon as it is drained. After an error, the successor leads with the records that it
    /// has.
    async fn release_drained(&mut self) {
        while !self.elections.is_empty() {
            let drained = match self.is_leader() {
                true => Some(until_drained(self.successor, self.elected()).await),
                false => self.call().await,
            };
            let Some(drained) = drained.filter(|drained| !drained.is_empty()) else { return };
            let mut positions = 0..;
            let is_drained = |_: &mut Election| positions.next().is_some_and(|at| drained.contains(&at));
            let released = self.elections.extract_if(.., is_drained).collect();
            self.replicas.release(released).await;
        }
    }

    fn elected(&self) -> Vec<(Option<PartitionHandle>, LeaderEpoch)> {
        let replica = |one: &Election| (self.replicas.partition(one.key.0, one.key.1).ok(), one.epoch);
        self.elections.iter().map(replica).collect()
    }

    async fn call(&self) -> Option<BTreeSet<u32>> {
        let BrokerPeers { identity, channels, .. } = &self.peers;
        let channel = channels.channel(&self.peers.address(self.leader)?, TrafficClass::Control).ok()?;
        let partitions = self.elections.iter().map(|one| pb::ElectedPartition {
            topic_id: Bytes::copy_from_slice(&one.key.0.0),
            partition: one.key.1.0,
            leader_epoch: one.epoch.0,
        });
        let request = pb::HandOverRequest {
            cluster_id: identity.cluster_id().to_owned(),
            from_broker: identity.node_id().0,
            partitions: partitions.collect(),
        };
        let response = Deadline::after(TIMEOUT).run(ReplicationClient::new(channel).hand_over(request)).await;
        Some(response.ok()?.drained.into_iter().collect())
    }
}

#[cfg(test)]
#[path = "handover_test.rs"]
mod tests;
