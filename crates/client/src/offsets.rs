//! Requests offsets by position or timestamp (ListOffsets).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_protocol::messages::ListOffsetsRequest;
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_types::{BrokerId, LeaderEpoch, Offset, Timestamp, TopicPartition};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

/// A partition that has an in-sync replica gets a new leader in less time.
const ELECTION_PATIENCE: Duration = Duration::from_millis(500);

/// The isolation level, which determines the visible records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark.
    #[default]
    ReadUncommitted,
    /// Records below the last stable offset, except those of aborted transactions.
    ReadCommitted,
}

/// The offset to request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last visible record.
    Latest,
    /// The offset of the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The first offset on the leader's local disk (KIP-405).
    EarliestLocal,
    /// The offset after the last one copied to remote storage (KIP-1005).
    LatestTiered,
    /// The first offset that is not copied to remote storage yet (KIP-1023).
    EarliestPendingUpload,
    /// The offset of the first record with this or a later timestamp.
    At(Timestamp),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The offset, or `None` if no record has the requested timestamp or a later one.
    pub offset: Option<Offset>,
    /// The record's timestamp, if the response refers to a record.
    pub timestamp: Option<Timestamp>,
    /// The record's leader epoch, if the broker reports it.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl Isolation {
    pub(crate) fn to_wire(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

impl OffsetSpec {
    /// Where to begin in order to miss no record from `time` on. Brokers cannot look up a time before 1970, since
    /// negative values have other meanings in ListOffsets, such as the log end. Such a time gives the log start.
    pub fn since(time: Timestamp) -> Self {
        if time.0 < 0 { Self::Earliest } else { Self::At(time) }
    }

    fn to_wire(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::EarliestPendingUpload => -6,
            Self::At(timestamp) => timestamp.0,
        }
    }

    /// The first version of ListOffsets that supports this value.
    fn version_min(self) -> i16 {
        match self {
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
            Self::EarliestPendingUpload => 11,
            Self::Latest | Self::Earliest | Self::At(_) => 1,
        }
    }
}

type Found = BTreeMap<TopicPartition, Result<PartitionOffset, ClientError>>;

type Query = (TopicPartition, OffsetSpec);

impl Cluster {
    /// Requests offsets from the leaders of all partitions. Retries temporary errors until the operation times out.
    /// Returns a result for each partition.
    pub async fn offsets(
        &self,
        queries: &[(TopicPartition, OffsetSpec)],
        isolation: Isolation,
    ) -> BTreeMap<TopicPartition, Result<PartitionOffset, ClientError>> {
        self.retry_offsets(queries, isolation, Duration::MAX).await
    }

    /// Like [`offsets`](Self::offsets), but waits only for a moment for a partition that has no leader or does not exist.
    pub async fn offsets_of_available(&self, queries: &[Query], isolation: Isolation) -> Found {
        self.retry_offsets(queries, isolation, ELECTION_PATIENCE).await
    }

    async fn retry_offsets(
        &self,
        queries: &[Query],
        isolation: Isolation,
        leaderless_max: Duration,
    ) -> Found {
        let started = Instant::now();
        let mut retries = Retries::for_operation(self.options());
        let mut found = Found::new();
        let mut open = queries.to_vec();
        loop {
            found.extend(self.offsets_once(open, isolation).await);
            let passing = |at: &TopicPartition| match found.get(at) {
                Some(Err(error)) if is_leaderless(error) => started.elapsed() < leaderless_max,
                Some(Err(error)) => error.is_retryable(),
                Some(Ok(_)) | None => false,
            };
            open = queries.iter().filter(|(at, _)| passing(at)).cloned().collect();
            let cause = open.first().and_then(|(at, _)| found.get(at)?.as_ref().err().cloned());
            let Some(cause) = cause else { return found };
            if retries.pause(cause).await.is_err() {
                return found;
            }
        }
    }

    /// Like [`offsets`](Self::offsets) without retries, so that a partition without a leader does not delay the others.
    pub fn offsets_once(&self, queries: Vec<Query>, isolation: Isolation) -> BoxFuture<'_, Found> {
        Box::pin(self.ask_leaders(queries, isolation))
    }

    async fn ask_leaders(&self, queries: Vec<Query>, isolation: Isolation) -> Found {
        let mut found = Found::new();
        let by_leader = self.by_leader(queries, &mut found).await;
        let mut requests = Vec::new();
        for (leader, queries) in &by_leader {
            requests.push(self.list_offsets(*leader, queries, isolation));
        }
        let responses = join_all(requests).await;
        for (queries, response) in by_leader.into_values().zip(responses) {
            let results = response.unwrap_or_else(|error| vec![Err(error); queries.len()]);
            found.extend(queries.into_iter().map(|(at, _)| at).zip(results));
        }
        for (at, result) in &found {
            if result.as_ref().is_err_and(ClientError::is_stale_view) {
                self.mark_stale(at);
            }
        }
        found
    }

    /// Groups the queries by leader. Stores an error for each partition whose leader is not available.
    async fn by_leader(&self, open: Vec<Query>, found: &mut Found) -> BTreeMap<BrokerId, Vec<Query>> {
        let names = open.iter().map(|(at, _)| at.topic.clone()).collect();
        let topics = self.topics(&names).await;
        let brokers: BTreeSet<BrokerId> = self.brokers().into_iter().map(|(id, _)| id).collect();
        let leader_of = |at: &TopicPartition| -> Result<BrokerId, ClientError> {
            let unknown = || ClientError::UnknownPartition { partition: at.clone() };
            let topic = topics.get(&at.topic).ok_or_else(unknown)?.as_ref().map_err(Clone::clone)?;
            let leader = topic.partition(at.partition).ok_or_else(unknown)?.leader;
            let leader = leader.filter(|id| brokers.contains(id));
            Ok(leader.ok_or(ApiError { code: ErrorCode::LeaderNotAvailable, message: None })?)
        };
        let mut by_leader: BTreeMap<BrokerId, Vec<Query>> = BTreeMap::new();
        for (at, spec) in open {
            match leader_of(&at) {
                Ok(leader) => by_leader.entry(leader).or_default().push((at, spec)),
                Err(error) => {
                    found.insert(at, Err(error));
                }
            }
        }
        by_leader
    }

    /// Sends one request to a leader. Returns the results in the order of the queries.
    async fn list_offsets(
        &self,
        leader: BrokerId,
        queries: &[Query],
        isolation: Isolation,
    ) -> Result<Vec<Result<PartitionOffset, ClientError>>, ClientError> {
        let connection = self.broker(leader).await?;
        let (endpoint, api) = (connection.endpoint(), ApiKey::ListOffsets);
        let needed = queries.iter().map(|(_, spec)| spec.version_min()).max().unwrap_or(1);
        if connection.newest(api, i16::MAX)? < needed {
            return Err(ClientError::Unsupported { endpoint: endpoint.clone(), api });
        }
        let response = connection.call(&request(queries, isolation)).await?;
        let mut partitions = HashMap::with_capacity(queries.len());
        for topic in &response.topics {
            for partition in &topic.partitions {
                partitions.insert((topic.name.as_str(), partition.partition_index), partition);
            }
        }
        let results =
            queries.iter().map(|(at, _)| match partitions.get(&(at.topic.as_str(), at.partition.0)) {
                Some(partition) => from_wire(partition),
                None => Err(ClientError::Mismatch { endpoint: endpoint.clone(), api }),
            });
        Ok(results.collect())
    }
}

fn is_leaderless(error: &ClientError) -> bool {
    use ErrorCode::{LeaderNotAvailable, UnknownTopicOrPartition};
    matches!(
        error,
        ClientError::Api(ApiError { code: LeaderNotAvailable | UnknownTopicOrPartition, .. })
            | ClientError::UnknownPartition { .. }
    )
}

fn request(queries: &[(TopicPartition, OffsetSpec)], isolation: Isolation) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (at, spec) in queries {
        topics.entry(at.topic.as_str()).or_default().push(ListOffsetsPartition {
            partition_index: at.partition.0,
            current_leader_epoch: -1,
            timestamp: spec.to_wire(),
        });
    }
    let topic = |(name, partitions): (&str, _)| ListOffsetsTopic { name: name.to_owned(), partitions };
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation.to_wire(),
        topics: topics.into_iter().map(topic).collect(),
        timeout_ms: 5_000,
    }
}

fn from_wire(partition: &ListOffsetsPartitionResponse) -> Result<PartitionOffset, ClientError> {
    ApiError::check(partition.error_code, None)?;
    Ok(PartitionOffset {
        offset: (partition.offset >= 0).then_some(Offset(partition.offset)),
        timestamp: (partition.timestamp >= 0).then_some(Timestamp(partition.timestamp)),
        leader_epoch: (partition.leader_epoch >= 0).then_some(LeaderEpoch(partition.leader_epoch)),
    })
}
