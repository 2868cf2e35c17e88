//! The start and end offsets of partitions, and the reasons why some are missing.

use std::collections::BTreeMap;

use klamm_client::status::LogRange;
use klamm_client::{
    ApiError, ClientError, Cluster, CommittedOffset, Isolation, OffsetSpec, PartitionOffset, TopicView,
};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};

use crate::html::text::count;
use crate::state::loader::{Pace, SLICE_PARTITIONS};

/// How many failed partitions a page names.
const NOTES_MAX: usize = 5;

type OffsetResults = BTreeMap<TopicPartition, Result<PartitionOffset, ClientError>>;

/// Each requested partition is in one of the two maps.
#[derive(Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) found: BTreeMap<TopicPartition, (Offset, Offset)>,
    pub(crate) failed: BTreeMap<TopicPartition, ClientError>,
}

/// The number of records in some partitions, and notes on those that were not counted.
#[derive(Debug)]
pub(crate) struct RecordCount {
    pub(crate) records: String,
    pub(crate) notes: Vec<String>,
}

/// All partitions of a topic.
pub(crate) fn partitions_of(topic: &TopicView) -> Vec<TopicPartition> {
    let Ok(name) = TopicName::new(&topic.name) else { return Vec::new() };
    topic.partitions.iter().map(|one| TopicPartition::new(name.clone(), one.partition)).collect()
}

impl Bounds {
    /// Requests the offsets from the leaders. Does not wait for partitions without a leader.
    pub(crate) async fn of(cluster: &Cluster, partitions: &[TopicPartition]) -> Self {
        let mut bounds = Self::default();
        for slice in partitions.chunks(SLICE_PARTITIONS) {
            bounds.add(cluster, slice).await;
        }
        bounds
    }

    /// Like [`Self::of`], for a load in the background.
    pub(crate) async fn paced(cluster: &Cluster, partitions: &[TopicPartition], pace: &Pace) -> Self {
        let mut bounds = Self::default();
        for slice in partitions.chunks(SLICE_PARTITIONS) {
            bounds.add(cluster, slice).await;
            pace.pause_after(slice.len()).await;
        }
        bounds
    }

    /// Like [`Self::paced`], but only good for [`Self::lag`] of these commits or later ones: where a commit has reached
    /// the end, the start is not requested.
    pub(crate) async fn for_lag(
        cluster: &Cluster,
        commits: &[(TopicPartition, Offset)],
        pace: &Pace,
    ) -> Self {
        let mut bounds = Self::default();
        for slice in commits.chunks(SLICE_PARTITIONS) {
            let partitions: Vec<_> = slice.iter().map(|(at, _)| at.clone()).collect();
            bounds.fail_leaderless(cluster, &partitions).await;
            let ends = bounds.request(cluster, &partitions, OffsetSpec::Latest).await;
            let ends = bounds.keep_errors(ends);
            let behind =
                slice.iter().filter(|(at, committed)| ends.get(at).is_some_and(|end| committed < end));
            let behind: Vec<_> = behind.map(|(at, _)| at.clone()).collect();
            let starts = bounds.request(cluster, &behind, OffsetSpec::Earliest).await;
            bounds.insert(starts, ends);
            pace.pause_after(slice.len()).await;
        }
        bounds
    }

    async fn add(&mut self, cluster: &Cluster, partitions: &[TopicPartition]) {
        self.fail_leaderless(cluster, partitions).await;
        let (starts, ends) = tokio::join!(
            self.request(cluster, partitions, OffsetSpec::Earliest),
            self.request(cluster, partitions, OffsetSpec::Latest),
        );
        let ends = self.keep_errors(ends);
        self.insert(starts, ends);
    }

    async fn fail_leaderless(&mut self, cluster: &Cluster, partitions: &[TopicPartition]) {
        let suspects = leaderless(cluster, partitions).await;
        if !suspects.is_empty() {
            // The client's metadata may be older than the election.
            suspects.iter().for_each(|(at, _)| cluster.mark_stale(at));
            self.failed.extend(leaderless(cluster, partitions).await);
        }
    }

    /// Requests an offset of each partition that has not failed yet.
    async fn request(
        &self,
        cluster: &Cluster,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> OffsetResults {
        let queries: Vec<_> = partitions
            .iter()
            .filter(|at| !self.failed.contains_key(at))
            .map(|at| (at.clone(), spec))
            .collect();
        cluster.offsets(&queries, Isolation::ReadUncommitted).await
    }

    /// Stores the errors, and returns the offsets.
    fn keep_errors(&mut self, results: OffsetResults) -> BTreeMap<TopicPartition, Offset> {
        let mut offsets = BTreeMap::new();
        for (at, result) in results {
            match result {
                Ok(found) => offsets.extend([(at, found.offset.unwrap_or_default())]),
                Err(error) => self.failed.extend([(at, error)]),
            }
        }
        offsets
    }

    fn insert(&mut self, starts: OffsetResults, ends: BTreeMap<TopicPartition, Offset>) {
        let starts = self.keep_errors(starts);
        for (at, end) in ends.into_iter().filter(|(at, _)| !self.failed.contains_key(at)) {
            let start = starts.get(&at).copied().unwrap_or_default();
            self.found.insert(at, (start, end));
        }
    }

    /// Moves each end back to where a consumer with this isolation stops: the first open transaction.
    pub(crate) async fn end_for(&mut self, cluster: &Cluster, isolation: Isolation) {
        if isolation == Isolation::ReadUncommitted {
            return;
        }
        let queries: Vec<_> = self.found.keys().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
        let results = cluster.offsets(&queries, isolation).await;
        let stable = self.keep_errors(results);
        self.found.retain(|at, _| stable.contains_key(at));
        for (at, stable) in stable {
            self.found.entry(at).and_modify(|(start, end)| *end = stable.min(*end).max(*start));
        }
    }

    /// Moves each start to the first record at or after `time`, or to the end if there is none.
    pub(crate) async fn start_at(&mut self, cluster: &Cluster, time: Timestamp) {
        let queries: Vec<_> = self.found.keys().map(|at| (at.clone(), OffsetSpec::since(time))).collect();
        for (at, result) in cluster.offsets(&queries, Isolation::ReadUncommitted).await {
            match result {
                Ok(first) => {
                    self.found.entry(at).and_modify(|(start, end)| *start = first.offset.unwrap_or(*end));
                }
                Err(error) => {
                    self.found.remove(&at);
                    self.failed.insert(at, error);
                }
            }
        }
    }

    /// Like [`Self::lag`], without the records that a share group has finished.
    pub(crate) fn group_lag(&self, at: &TopicPartition, committed: &CommittedOffset) -> Option<u64> {
        Some(committed.lag(self.lag(at, committed.offset)?))
    }

    /// The number of offsets in all partitions that responded.
    pub(crate) fn records(&self) -> u64 {
        self.found.values().map(|(start, end)| start.distance_to(*end)).sum()
    }

    pub(crate) fn record_count(&self) -> RecordCount {
        RecordCount { records: count(self.records()), notes: self.notes() }
    }

    /// The number of records after a committed offset that were deleted.
    pub(crate) fn deleted_unread(&self, at: &TopicPartition, committed: Offset) -> Option<u64> {
        self.found.get(at).map(|&(start, end)| LogRange { start, end }.deleted_unread(committed))
    }

    /// The lag of a committed offset. Deleted records do not count.
    pub(crate) fn lag(&self, at: &TopicPartition, committed: Offset) -> Option<u64> {
        self.found.get(at).map(|&(start, end)| LogRange { start, end }.lag(committed))
    }

    /// A few lines about the partitions that failed.
    pub(crate) fn notes(&self) -> Vec<String> {
        let note = |(at, error): (&TopicPartition, &ClientError)| match error {
            ClientError::Api(ApiError { code: ErrorCode::LeaderNotAvailable, .. }) => {
                format!("partition {at} has no leader")
            }
            _ => format!("partition {at} does not answer: {error}"),
        };
        let mut notes: Vec<_> = self.failed.iter().take(NOTES_MAX).map(note).collect();
        if self.failed.len() > NOTES_MAX {
            notes.push(format!("{} more partitions do not answer", self.failed.len() - NOTES_MAX));
        }
        notes
    }
}

/// The partitions for which the client knows no leader, with the reason.
async fn leaderless(cluster: &Cluster, partitions: &[TopicPartition]) -> Vec<(TopicPartition, ClientError)> {
    let names = partitions.iter().map(|at| at.topic.clone()).collect();
    let topics = cluster.topics(&names).await;
    let error = |at: &TopicPartition| match topics.get(&at.topic)? {
        Ok(topic) if topic.partition(at.partition).is_some_and(|one| !one.is_offline()) => None,
        Ok(_) => Some(ClientError::from(ApiError { code: ErrorCode::LeaderNotAvailable, message: None })),
        Err(error) => Some(error.clone()),
    };
    partitions.iter().filter_map(|at| error(at).map(|error| (at.clone(), error))).collect()
}
