//! The start and end offsets of partitions, and the reasons why some are missing.

use std::collections::BTreeMap;

use klamm_client::{ApiError, ClientError, Cluster, Isolation, OffsetSpec, TopicView};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};

/// Partitions in one round of requests. Small requests do not delay the other clients of a broker.
const PARTITIONS_PER_REQUEST: usize = 500;
/// How many failed partitions a page names.
const NOTES_MAX: usize = 5;

/// Each requested partition is in one of the two maps.
#[derive(Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) found: BTreeMap<TopicPartition, (Offset, Offset)>,
    pub(crate) failed: BTreeMap<TopicPartition, ClientError>,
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
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
            bounds.add(cluster, chunk).await;
        }
        bounds
    }

    async fn add(&mut self, cluster: &Cluster, partitions: &[TopicPartition]) {
        let suspects = leaderless(cluster, partitions).await;
        if !suspects.is_empty() {
            // The client's metadata may be older than the election.
            suspects.iter().for_each(|(at, _)| cluster.mark_stale(at));
            self.failed.extend(leaderless(cluster, partitions).await);
        }
        let queries = |spec| -> Vec<_> {
            partitions
                .iter()
                .filter(|at| !self.failed.contains_key(at))
                .map(|at| (at.clone(), spec))
                .collect()
        };
        let (earliest, latest) = (queries(OffsetSpec::Earliest), queries(OffsetSpec::Latest));
        let (starts, ends) = tokio::join!(
            cluster.offsets(&earliest, Isolation::ReadUncommitted),
            cluster.offsets(&latest, Isolation::ReadUncommitted),
        );
        for (start, (at, end)) in starts.into_values().zip(ends) {
            match (start, end) {
                (Ok(start), Ok(end)) => {
                    self.found.insert(at, (start.offset.unwrap_or_default(), end.offset.unwrap_or_default()));
                }
                (Err(error), _) | (_, Err(error)) => {
                    self.failed.insert(at, error);
                }
            }
        }
    }

    /// Moves each start to the first record at or after `time`, or to the end if there is none.
    pub(crate) async fn start_at(&mut self, cluster: &Cluster, time: Timestamp) {
        let queries: Vec<_> = self.found.keys().map(|at| (at.clone(), OffsetSpec::At(time))).collect();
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

    /// The number of offsets in all partitions that responded.
    pub(crate) fn records(&self) -> u64 {
        self.found.values().map(|(start, end)| start.distance_to(*end)).sum()
    }

    /// The lag of a committed offset. Deleted records do not count.
    pub(crate) fn lag(&self, at: &TopicPartition, committed: Offset) -> Option<u64> {
        self.found.get(at).map(|(start, end)| committed.max(*start).distance_to(*end))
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
        Ok(topic) if topic.partition(at.partition).is_some_and(|one| one.leader.is_some()) => None,
        Ok(_) => Some(ClientError::from(ApiError { code: ErrorCode::LeaderNotAvailable, message: None })),
        Err(error) => Some(error.clone()),
    };
    partitions.iter().filter_map(|at| error(at).map(|error| (at.clone(), error))).collect()
}
