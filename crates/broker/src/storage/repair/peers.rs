//! Gets the batches for a repair from other brokers (`ReadRange`), and asks them whether their logs are sound
//! (`CheckLogs`). The other broker responds in `replication/service/logs.rs`.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_log::{DamagedRange, RangeRead, RepairSource};
use klamm_pb::replication::v1 as pb;
use klamm_pb::replication::v1::LogCondition;
use klamm_pb::replication::v1::read_range_response::Outcome;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::RepairSettings;
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// This timeout is shorter, because a broker responds to `CheckLogs` from memory.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition to check, and the leader epoch since which its log must have been scrubbed (read completely in
/// search of damage), if any.
pub(super) type Question = ((TopicId, PartitionId), Option<LeaderEpoch>);

/// Makes the calls to other brokers. Repairs run on blocking threads, and wait for these calls there.
#[derive(Debug)]
pub(super) struct ReplicaCalls {
    peers: BrokerPeers,
    runtime: Handle,
    stop: CancellationToken,
}

impl ReplicaCalls {
    pub(super) fn new(peers: BrokerPeers, stop: CancellationToken) -> Self {
        Self { peers, runtime: Handle::current(), stop }
    }

    /// Returns the condition of the logs of `partitions` on `broker`. The list is empty if that broker does
    /// not respond, and the conditions are unspecified if its version lacks the call.
    pub(super) async fn check(&self, broker: BrokerId, partitions: &[Question]) -> Vec<LogCondition> {
        let channel = |address| self.peers.channels.channel(&address, TrafficClass::Control).ok();
        let Some(channel) = self.peers.address(broker).and_then(channel) else { return Vec::new() };
        let asked = |((topic, partition), scrub_epoch): &Question| pb::CheckedPartition {
            topic_id: Bytes::copy_from_slice(&topic.0),
            partition: partition.0,
            scrub_epoch: scrub_epoch.map(|epoch| epoch.0),
        };
        let request = pb::CheckLogsRequest {
            cluster_id: self.peers.identity.cluster_id().to_owned(),
            from_broker: self.peers.identity.node_id().0,
            to_broker: broker.0,
            partitions: partitions.iter().map(asked).collect(),
        };
        let deadline = Deadline::after(CHECK_TIMEOUT);
        match deadline.run(ReplicationClient::new(channel).check_logs(deadline.request(request))).await {
            Ok(response) => response.conditions().collect(),
            Err(error) => {
                tracing::debug!(%broker, %error, "cannot check the logs of another broker");
                Vec::new()
            }
        }
    }

    /// Returns the active brokers outside `replicas` that still have a log of the partition. Blocks until
    /// they have responded.
    fn former_replicas(&self, partition: (TopicId, PartitionId), replicas: &[BrokerId]) -> Vec<BrokerId> {
        let others = self.peers.other_active().into_iter().map(|(broker, _)| broker);
        let checks = others.filter(|broker| !replicas.contains(broker)).map(|broker| async move {
            let condition = self.check(broker, &[(partition, None)]).await.pop()?;
            (!matches!(condition, LogCondition::Absent | LogCondition::Unspecified)).then_some(broker)
        });
        let found = self.runtime.block_on(self.stop.run_until_cancelled(join_all(checks)));
        found.into_iter().flatten().flatten().collect()
    }

    /// Reads batches from `offset` on from the log on `broker`. Returns `None` if the call fails.
    pub(super) async fn read(
        &self,
        broker: BrokerId,
        partition: &PartitionHandle,
        offset: Offset,
    ) -> Option<RangeRead> {
        let channel = self.peers.channels.channel(&self.peers.address(broker)?, TrafficClass::Bulk).ok()?;
        let limit = TrafficClass::Bulk.limits().message_bytes_max;
        let mut client = ReplicationClient::new(channel).max_decoding_message_size(limit);
        let request = pb::ReadRangeRequest {
            cluster_id: self.peers.identity.cluster_id().to_owned(),
            from_broker: self.peers.identity.node_id().0,
            topic_id: Bytes::copy_from_slice(&partition.topic_id().0),
            partition: partition.partition().partition.0,
            offset: offset.0,
        };
        let deadline = Deadline::after(CALL_TIMEOUT);
        let response = deadline.run(client.read_range(deadline.request(request))).await;
        let response =
            response.inspect_err(|error| tracing::debug!(%broker, %error, "cannot read for a repair"));
        Some(match response.ok()?.outcome? {
            Outcome::Batches(batches) => RangeRead::Batches(batches),
            Outcome::LacksUntil(until) => RangeRead::Lacks { until: Offset(until) },
        })
    }
}

/// The brokers from which one partition can be repaired. `Log::repair` addresses them by their index.
pub(super) struct PeerReplicas<'a> {
    calls: &'a ReplicaCalls,
    partition: &'a PartitionHandle,
    /// The replicas in sync come first, and brokers that only keep a removed replica come last.
    brokers: Vec<BrokerId>,
    /// The number of in-sync replicas at the start of `brokers`.
    in_sync: usize,
    accepted_losses: Vec<DamagedRange>,
}

impl<'a> PeerReplicas<'a> {
    pub(super) fn new(
        calls: &'a ReplicaCalls,
        partition: &'a PartitionHandle,
        settings: &RepairSettings,
    ) -> Self {
        let image = calls.peers.metadata.image();
        let (topic, number) = super::key(partition);
        let accepted_losses = settings.accepted_losses(topic, number);
        let registration = image.topics.partition(topic, number);
        let is_in_sync = |broker: &BrokerId| registration.is_some_and(|known| known.isr.contains(broker));
        let mut brokers = registration.map(|known| known.replicas.clone()).unwrap_or_default();
        // An operator who accepts a loss does not wait for brokers that are down.
        let is_asked = |broker| accepted_losses.is_empty() || image.cluster.is_active(broker);
        brokers.retain(|broker| *broker != calls.peers.identity.node_id() && is_asked(*broker));
        brokers.sort_by_key(|broker| !is_in_sync(broker));
        let in_sync = brokers.partition_point(is_in_sync);
        brokers.extend(calls.former_replicas((topic, number), &brokers));
        Self { calls, partition, brokers, in_sync, accepted_losses }
    }
}

impl RepairSource for PeerReplicas<'_> {
    fn peers(&self) -> usize {
        self.brokers.len()
    }

    fn read(&mut self, peer: usize, offset: Offset) -> RangeRead {
        let ReplicaCalls { runtime, stop, .. } = self.calls;
        let read = stop.run_until_cancelled(self.calls.read(self.brokers[peer], self.partition, offset));
        runtime.block_on(read).flatten().unwrap_or(RangeRead::Unavailable)
    }

    fn is_in_sync(&self, peer: usize) -> bool {
        peer < self.in_sync
    }

    fn is_loss_accepted(&self, range: DamagedRange) -> bool {
        // A segment may end within the accepted offsets, so `range` can be a part of them.
        self.accepted_losses.iter().any(|accepted| accepted.start <= range.start && range.end <= accepted.end)
    }

    fn is_cancelled(&self) -> bool {
        self.calls.stop.is_cancelled()
    }
}
