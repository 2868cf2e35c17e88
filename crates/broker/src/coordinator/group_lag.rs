//! Metrics of the groups that a broker coordinates.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_coordinator::group::{Caller, GroupQuery, GroupResponse};
use klamm_log::{FetchIsolation, Log};
use klamm_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use klamm_record::BatchHeader;
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};

use super::group_coordinator::{GroupCoordinator, Groups as _};
use crate::clock::Clock;
use crate::partition::PartitionHandle;

/// How long logs may be read for one overview. The remaining partitions have a lag in records only.
const READ_TIME_MAX: Duration = Duration::from_millis(500);
/// How many markers and empty batches are skipped in the search for the next unread record.
const SKIPPED_BATCHES_MAX: usize = 100;

/// The groups of a broker at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupOverview {
    /// How many groups there are, by their state as ListGroups names it.
    pub by_state: BTreeMap<String, usize>,
    /// The lags of groups; limited in number, groups with members first.
    pub lags: Vec<GroupLag>,
}

/// How far a group is behind in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupLag {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    /// Records between what the group has committed and what is committed in the partition.
    pub records: u64,
    /// The age of the next unread batch; 0 if there is none, `None` if it is not known.
    pub millis: Option<u64>,
}

/// An offset that a group has committed.
struct Position {
    group: String,
    at: TopicPartition,
    offset: Offset,
}

impl Position {
    fn with_lag(self, (records, millis): (u64, Option<u64>)) -> GroupLag {
        let (topic, partition) = (self.at.topic.to_string(), self.at.partition.0);
        GroupLag { group: self.group, topic, partition, records, millis }
    }
}

impl GroupCoordinator {
    /// Counts the groups, and determines the lag in up to `lags_max` of their partitions. Includes only partitions
    /// that have a replica on this broker.
    pub async fn overview(&self, lags_max: usize) -> GroupOverview {
        // Groups of a partition that is loading are left out.
        let groups = self.list(Vec::new(), Vec::new()).await.unwrap_or_default();
        let mut overview = GroupOverview::default();
        for group in &groups {
            *overview.by_state.entry(group.group_state.clone()).or_default() += 1;
        }
        let (empty, active): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| group.group_state == "Empty");
        let (mut positions, mut replicas) = (Vec::new(), Vec::new());
        'groups: for group in active.into_iter().chain(empty) {
            for position in self.positions_of(group.group_id).await {
                if positions.len() >= lags_max {
                    break 'groups;
                }
                if let Ok(replica) =
                    self.replicas().partition_by_name(&position.at.topic, position.at.partition)
                {
                    replicas.push((replica, position.offset));
                    positions.push(position);
                }
            }
        }
        let lags = positions.into_iter().zip(measure_lags(replicas).await);
        overview.lags.extend(lags.map(|(position, lag)| position.with_lag(lag)));
        overview
    }

    async fn positions_of(&self, group: String) -> Vec<Position> {
        let all = OffsetFetchRequestGroup { group_id: group.clone(), topics: None, ..Default::default() };
        let fetched = self.query(&group, GroupQuery::FetchOffsets(Caller::default(), all)).await;
        let Ok(GroupResponse::FetchOffsets(fetched)) = fetched else { return Vec::new() };
        let mut positions = Vec::new();
        for topic in fetched.topics {
            let Ok(name) = TopicName::new(&topic.name) else { continue };
            positions.extend(topic.partitions.iter().map(|partition| Position {
                group: group.clone(),
                at: TopicPartition::new(name.clone(), PartitionId(partition.partition_index)),
                offset: Offset(partition.committed_offset),
            }));
        }
        positions
    }
}

/// The lag of each offset in its replica, in records and in milliseconds.
async fn measure_lags(offsets: Vec<(PartitionHandle, Offset)>) -> Vec<(u64, Option<u64>)> {
    let clock = Clock::start();
    let deadline = clock.after(READ_TIME_MAX);
    let measure = move |(replica, offset): (PartitionHandle, Offset)| {
        let bounds = replica.bounds();
        // Deleted records are not left to read.
        let next = offset.max(bounds.log_start_offset).min(bounds.high_watermark);
        match next.distance_to(bounds.high_watermark) {
            0 => (0, Some(0)),
            records if clock.now() < deadline => (records, age_ms(replica.log(), next, clock.wall())),
            records => (records, None),
        }
    };
    tokio::task::spawn_blocking(move || offsets.into_iter().map(measure).collect()).await.unwrap_or_default()
}

/// The age of the first batch with records from `next` on. Its header is enough, so nothing is decompressed.
fn age_ms(log: &Log, mut next: Offset, now: Timestamp) -> Option<u64> {
    for _ in 0..=SKIPPED_BATCHES_MAX {
        let Some(slice) = log.read(next, 1, FetchIsolation::HighWatermark).ok()?.slice else {
            return Some(0);
        };
        let bytes = slice.to_vec().ok()?;
        let batch = BatchHeader::parse(&bytes).ok()?;
        if !batch.attributes().is_control() && batch.record_count() > 0 {
            let written = Some(batch.max_timestamp()).filter(|written| written.0 >= 0)?;
            return Some(u64::try_from(now.millis_since(written)).unwrap_or(0));
        }
        next = batch.next_offset();
    }
    None
}
