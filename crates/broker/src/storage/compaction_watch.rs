//! Asks the other replicas of compacted partitions how far they have compacted their logs, so that the
//! cleaner here knows which tombstones and transaction markers it may remove.
//!
//! A replica that has missed a tombstone keeps the deleted value forever. A replica that has missed a marker
//! takes the transaction for a part of the producer's next one. So a tombstone or a marker is removed only
//! once every assigned replica has compacted its log past it. It is not enough that they have copied it: a
//! new replica could copy the value from one leader, and continue with another that no longer has the
//! tombstone.
//!
//! A replica that is copied from the start can still miss a marker, if one leader has the batches of a
//! transaction and the next has removed them together with their marker. So the replicas also compare their
//! last stable offsets, and a log that lacks a marker is repaired like a damaged one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_log::StableOffsets;
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, LeaderEpoch, Offset};

use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::wire::PartitionKey;
use crate::scan_pause::rare_scan_pause;

/// How long another broker may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The limits of the time between two rounds, which is otherwise `log.cleaner.backoff.ms`.
const PAUSE_MS: (u64, u64) = (super::cleaner::BACKOFF_MIN_MS, 15_000);

/// What another replica has reported.
#[derive(Clone, Copy, Debug)]
struct Report {
    /// The offset up to which that replica has compacted its log.
    cleaned: Offset,
    /// That replica's stable offsets, and the leader epoch in which it was in sync. `None` if it was not in
    /// sync.
    stable: Option<(LeaderEpoch, StableOffsets)>,
}

type Reports = HashMap<(BrokerId, PartitionKey), Report>;

/// Keeps each compacted log informed of how far its other replicas are compacted. Never completes.
pub(crate) async fn follow_other_replicas(replicas: Arc<ReplicaManager>, peers: BrokerPeers) {
    let mut reports = Reports::new();
    let mut scanned = 0;
    loop {
        let pause_ms = replicas.cleaner_config().backoff_ms.clamp(PAUSE_MS.0, PAUSE_MS.1);
        tokio::time::sleep(Duration::from_millis(pause_ms).max(rare_scan_pause(scanned))).await;
        // The reports are checked after the pause, because a busy follower never has the high watermark that
        // its leader has just reported.
        check_markers(&replicas, &reports).await;
        let mut partitions = replicas.partitions();
        scanned = partitions.len();
        // Nothing expires in a log before its first cleaning. A log with an open transaction is included
        // nevertheless, because a missed marker may prevent that cleaning.
        partitions.retain(|partition| {
            let log = partition.log();
            log.config().cleanup_policy.compact
                && (log.cleaned_offset() > log.log_start_offset()
                    || log.last_stable_offset() < log.high_watermark())
        });
        reports = collect_reports(&replicas, &peers, &partitions).await;
        let mut held_back = BTreeMap::new();
        for partition in &partitions {
            // Look the replicas up again: one that was added meanwhile has not responded.
            let Some(others) = other_replicas(&replicas, partition) else { continue };
            let key = PartitionKey::of(partition);
            let retained = replicas.log_cleaner().first_retained(partition.partition());
            // A change of a broker default can make a topic with tiered records compacted. Those records are
            // never cleaned, so all tombstones must stay.
            let is_tiered =
                partition.tier_pointer().is_some_and(|tiered| !tiered.is_empty() && !tiered.is_copy);
            let mut lowest = if is_tiered { Offset::ZERO } else { Offset(i64::MAX) };
            for broker in others {
                let cleaned = reports.get(&(broker, key)).map_or(Offset::ZERO, |report| report.cleaned);
                lowest = lowest.min(cleaned);
                *held_back.entry(broker).or_default() +=
                    usize::from(retained.is_some_and(|at| cleaned <= at));
            }
            partition.log().set_cleaned_by_others(lowest);
        }
        replicas.log_cleaner().set_held_back(held_back);
    }
}

async fn collect_reports(
    replicas: &ReplicaManager,
    peers: &BrokerPeers,
    partitions: &[PartitionHandle],
) -> Reports {
    let image = replicas.image();
    let mut questions: BTreeMap<BrokerId, Vec<PartitionKey>> = BTreeMap::new();
    for partition in partitions {
        for broker in other_replicas(replicas, partition).unwrap_or_default() {
            questions.entry(broker).or_default().push(PartitionKey::of(partition));
        }
    }
    let responses = join_all(questions.iter().map(|(broker, keys)| ask(peers, *broker, keys))).await;
    let mut reports = Reports::new();
    for ((broker, keys), response) in questions.iter().zip(responses) {
        let response = response.unwrap_or_default();
        for (i, (key, cleaned)) in keys.iter().zip(&response.offsets).enumerate() {
            let registration = image.topics.partition(key.topic, key.partition);
            let epoch =
                registration.filter(|known| known.isr.contains(broker)).map(|known| known.leader_epoch);
            let stable = response.stable.get(i).map(|stable| StableOffsets {
                log_start_offset: Offset(stable.log_start_offset),
                last_stable_offset: Offset(stable.last_stable_offset),
                high_watermark: Offset(stable.high_watermark),
            });
            let report = Report { cleaned: Offset(*cleaned), stable: epoch.zip(stable) };
            reports.insert((*broker, *key), report);
        }
    }
    reports
}

/// Marks a log for repair if a transaction is open in it that has ended on another replica.
async fn check_markers(replicas: &ReplicaManager, reports: &Reports) {
    for ((broker, key), report) in reports {
        let Some((epoch, stable)) = report.stable else { continue };
        let Ok(replica) = replicas.partition(key.topic, key.partition) else { continue };
        // A report from another leader epoch may describe other records, after an unclean election.
        if replica.role().leader_epoch != epoch || !replica.log().may_lack_marker(stable) {
            continue;
        }
        let broker = *broker;
        let check = run_blocking(move || {
            if let Some(offset) = replica.log().check_markers(stable) {
                tracing::warn!(
                    partition = %replica.partition(), %offset, %broker,
                    "a transaction is open here and has ended on another replica; copying the log again"
                );
            }
        });
        if let Err(error) = check.await {
            tracing::error!(%error, "the check of a log's markers panicked");
        }
    }
}

/// The other brokers to which the partition is assigned; `None` if it no longer exists.
fn other_replicas(replicas: &ReplicaManager, partition: &PartitionHandle) -> Option<Vec<BrokerId>> {
    let image = replicas.image();
    let registration =
        image.topics.topic(partition.topic_id())?.partition(partition.partition().partition)?;
    Some(registration.replicas.iter().copied().filter(|broker| *broker != replicas.node_id()).collect())
}

/// The offsets up to which `broker` has compacted these partitions. `None` if it does not respond, or is of a
/// version without this call.
pub(crate) async fn ask(
    peers: &BrokerPeers,
    broker: BrokerId,
    keys: &[PartitionKey],
) -> Option<pb::CleanedOffsetsResponse> {
    let channel = peers.channels.channel(&peers.address(broker)?, TrafficClass::Control).ok()?;
    let partition = |key: &PartitionKey| pb::CompactedPartition {
        topic_id: Bytes::copy_from_slice(&key.topic.0),
        partition: key.partition.0,
    };
    let request = pb::CleanedOffsetsRequest {
        cluster_id: peers.identity.cluster_id().to_owned(),
        from_broker: peers.identity.node_id().0,
        to_broker: broker.0,
        partitions: keys.iter().map(partition).collect(),
    };
    let deadline = Deadline::after(TIMEOUT);
    let answer =
        deadline.run(ReplicationClient::new(channel).cleaned_offsets(deadline.request(request))).await;
    let answer = answer.inspect_err(|error| tracing::debug!(%broker, %error, "cannot get cleaned offsets"));
    answer.ok()
}
