//! Asks the leaders of partitions for the offsets and sizes from which a loss is counted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, Offset, TopicName, TopicPartition};
use tokio::time::Instant;

use super::policy::Cause;
use super::{Loss, TopicLoss};
use crate::admin::{Admin, TierAdmin};
use crate::cluster::Cluster;
use crate::error::ClientError;
use crate::offsets::{Isolation, OffsetSpec};
use crate::retries::Retries;
use crate::status::LogRange;

/// How long failed requests are repeated. This outlasts an election, and a partition that is offline delays
/// the change by no more.
const PATIENCE: Duration = Duration::from_secs(2);

/// A partition of a topic that loses records.
struct Affected<'a> {
    at: TopicPartition,
    leader: Option<BrokerId>,
    causes: &'a [Cause],
}

/// The responses of the leaders. An offset is `None` if no record is as new as the requested time.
struct Facts {
    starts: Offsets,
    ends: Offsets,
    unexpired: Offsets,
    local_starts: Offsets,
    bytes: BTreeMap<TopicPartition, u64>,
}

type Offsets = BTreeMap<TopicPartition, Option<Offset>>;

/// Counts the records that each topic loses for its causes.
pub(super) async fn count(admin: &Admin, causes: BTreeMap<String, Vec<Cause>>) -> Loss {
    let names: BTreeSet<_> = causes.keys().filter_map(|name| TopicName::new(name).ok()).collect();
    let views = admin.cluster().topics(&names).await;
    let mut affected = Vec::new();
    let mut topics = BTreeMap::new();
    for (name, view) in &views {
        let causes = &causes[name.as_str()];
        let uncounted = usize::from(view.as_ref().is_err_and(|error| !is_unknown_topic(error)));
        let loss = TopicLoss { topic: name.to_string(), causes: causes.clone(), records: 0, uncounted };
        topics.insert(name, loss);
        for partition in view.iter().flat_map(|view| &view.partitions) {
            let at = TopicPartition::new(name.clone(), partition.partition);
            affected.push(Affected { at, leader: partition.leader, causes });
        }
    }
    let facts = Facts::request(admin, &affected).await;
    for partition in &affected {
        let Some(topic) = topics.get_mut(&partition.at.topic) else { continue };
        match facts.lost_records(partition) {
            Some(records) => topic.records += records,
            None => topic.uncounted += 1,
        }
    }
    let mut topics: Vec<_> =
        topics.into_values().filter(|topic| topic.records > 0 || topic.uncounted > 0).collect();
    topics.sort_by_key(|topic| Reverse(topic.records));
    Loss { topics }
}

fn is_unknown_topic(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(error) if error.code == ErrorCode::UnknownTopicOrPartition)
}

impl Facts {
    async fn request(admin: &Admin, affected: &[Affected<'_>]) -> Self {
        let deadline = Instant::now() + PATIENCE;
        let ask = |spec_of: fn(Cause) -> Option<OffsetSpec>| {
            let query =
                |one: &Affected<'_>| Some((one.at.clone(), one.causes.iter().copied().find_map(spec_of)?));
            offsets(admin.cluster(), affected.iter().filter_map(query).collect(), deadline)
        };
        let starts = ask(|_| Some(OffsetSpec::Earliest)).await;
        let ends = ask(|_| Some(OffsetSpec::Latest)).await;
        let local_starts =
            ask(|cause| (cause == Cause::TieringOff).then_some(OffsetSpec::EarliestLocal)).await;
        let unexpired = ask(|cause| match cause {
            Cause::TooOld(before) => Some(OffsetSpec::At(before)),
            _ => None,
        });
        Self { starts, ends, unexpired: unexpired.await, local_starts, bytes: bytes(admin, affected).await }
    }

    /// Returns how many records a partition loses. Each cause deletes the oldest records or counts as
    /// deleting all, so the largest count covers the others.
    fn lost_records(&self, Affected { at, causes, .. }: &Affected<'_>) -> Option<u64> {
        let log = LogRange { start: (*self.starts.get(at)?)?, end: (*self.ends.get(at)?)? };
        let all = log.start.distance_to(log.end);
        let before = |kept: Option<Offset>| log.start.distance_to(log.clamp(kept.unwrap_or(log.end)));
        let lost = |cause: &Cause| match *cause {
            _ if all == 0 => Some(0),
            Cause::TopicDeleted | Cause::Compacted => Some(all),
            Cause::TooOld(_) => self.unexpired.get(at).copied().map(before),
            Cause::TieringOff => self.local_starts.get(at).copied().map(before),
            Cause::TooLarge(limit) => {
                self.bytes.get(at).map(|size| share(all, size.saturating_sub(limit), *size))
            }
        };
        causes.iter().try_fold(0, |most, cause| Some(lost(cause)?.max(most)))
    }
}

/// Returns `part / whole` of `count`, rounded up. `part` is at most `whole`.
fn share(count: u64, part: u64, whole: u64) -> u64 {
    let share = (u128::from(count) * u128::from(part)).div_ceil(u128::from(whole.max(1)));
    u64::try_from(share).unwrap_or(count)
}

/// Leaves out the partitions whose requests still fail at `deadline`.
async fn offsets(
    cluster: &Cluster,
    mut open: Vec<(TopicPartition, OffsetSpec)>,
    deadline: Instant,
) -> Offsets {
    let mut retries = Retries::new(cluster.options(), deadline);
    let mut found = Offsets::new();
    while !open.is_empty() {
        let mut results = cluster.offsets_once(open.clone(), Isolation::ReadUncommitted).await;
        found.extend(
            results.iter().filter_map(|(at, result)| Some((at.clone(), result.as_ref().ok()?.offset))),
        );
        results.retain(|_, result| result.as_ref().is_err_and(ClientError::is_retryable));
        open.retain(|(at, _)| results.contains_key(at));
        let Some(cause) = results.into_values().find_map(Result::err) else { break };
        if retries.pause(cause).await.is_err() {
            break;
        }
    }
    found
}

/// Returns the size of each partition that has a limit on it, in both tiers together.
async fn bytes(admin: &Admin, affected: &[Affected<'_>]) -> BTreeMap<TopicPartition, u64> {
    let limited =
        affected.iter().filter(|one| one.causes.iter().any(|cause| matches!(cause, Cause::TooLarge(_))));
    let mut partitions = Vec::new();
    let mut topics: BTreeMap<BrokerId, BTreeSet<String>> = BTreeMap::new();
    for (leader, at) in limited.filter_map(|one| Some((one.leader?, &one.at))) {
        partitions.push(at.clone());
        topics.entry(leader).or_default().insert(at.topic.to_string());
    }
    let leaders: Vec<_> = topics.keys().copied().collect();
    let mut sizes = BTreeMap::new();
    let dirs = admin.describe_log_dirs(&leaders, Some(&partitions)).await;
    for replica in dirs.into_iter().flat_map(|(_, dirs)| dirs).flatten().flat_map(|dir| dir.replicas) {
        let Ok(topic) = TopicName::new(&replica.topic) else { continue };
        let size: &mut u64 = sizes.entry(TopicPartition::new(topic, replica.partition)).or_default();
        *size = replica.size.max(*size);
    }
    let status = TierAdmin::new(admin.clone()).status(&topics, PATIENCE).await;
    for (at, tiers) in status.partitions {
        sizes.insert(at, tiers.whole_bytes());
    }
    // Without the status of its leader, a partition may have more in the store than on the disk.
    let is_missing = |one: &&Affected<'_>| status.failures.iter().any(|(id, _)| Some(*id) == one.leader);
    for one in affected.iter().filter(is_missing) {
        sizes.remove(&one.at);
    }
    sizes
}
