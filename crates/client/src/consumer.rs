//! A consumer of manually assigned partitions, without a group.
//!
//! There is at most one fetch in flight per leader. It continues between calls of [`Consumer::poll`]. A position only
//! advances past records that were returned or are not visible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use klamm_protocol::messages::FetchResponse;
use klamm_protocol::messages::fetch_response::PartitionData;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::TimestampType;
use klamm_types::{BrokerId, LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;
use crate::error::{ApiError, ClientError};
use crate::offsets::{Isolation, OffsetSpec};

pub(crate) mod decode;
mod fetch;

use fetch::BrokerFetch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The first available record.
    Beginning,
    /// After the last record.
    End,
    /// This offset, or the next one that exists.
    Offset(Offset),
    /// The first record with this or a later timestamp, or the end if there is none.
    Time(Timestamp),
}

/// What to do if a position is out of the range of the leader's log (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reset {
    /// Return an error.
    #[default]
    Error,
    /// Continue at the first available record.
    Earliest,
    /// Continue after the last record.
    Latest,
    /// Continue at the first record with this or a later timestamp.
    Time(Timestamp),
}

/// Settings of a [`Consumer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerOptions {
    /// Which records are visible; default all below the high watermark.
    pub isolation: Isolation,
    /// What to do if a position is out of range; default an error.
    pub reset: Reset,
    /// How long a leader may wait for `bytes_min`; default 500 ms.
    pub wait_max: Duration,
    /// The leader delays its response until it has this many bytes; default 1.
    pub bytes_min: i32,
    /// The maximum size of a response in bytes; default 16 MiB. The first batch is always complete.
    pub bytes_max: i32,
    /// The maximum size of a partition's data in a response in bytes; default 1 MiB. The first batch is always
    /// complete.
    pub partition_bytes_max: i32,
    /// The maximum size of a decompressed batch in bytes; default 256 MiB.
    pub decompressed_bytes_max: u64,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation: Isolation::default(),
            reset: Reset::default(),
            wait_max: Duration::from_millis(500),
            bytes_min: 1,
            bytes_max: 16 << 20,
            partition_bytes_max: 1 << 20,
            decompressed_bytes_max: 256 << 20,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    pub partition: TopicPartition,
    pub offset: Offset,
    /// The epoch of the leader that wrote the record.
    pub leader_epoch: LeaderEpoch,
    /// The id of the producer, or -1 if it was not idempotent.
    pub producer_id: ProducerId,
    pub timestamp: Timestamp,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// The state of an assigned partition.
#[derive(Debug)]
struct Assigned {
    start: Position,
    /// The next offset to fetch; `None` until `start` is resolved.
    next: Option<Offset>,
    high_watermark: Option<Offset>,
    log_start: Option<Offset>,
    /// Whether a fetch is in flight.
    is_busy: bool,
    /// The time before which the partition is not fetched, after an error.
    not_before: Instant,
    stall: Option<Stall>,
}

/// A series of temporary errors, which a consumer retries without a limit.
#[derive(Clone, Debug)]
pub struct Stall {
    /// The time of the first error.
    pub since: Instant,
    pub last: ClientError,
}

impl Stall {
    /// Adds an error to a series, or starts one.
    pub fn extend(stall: &mut Option<Self>, last: ClientError) {
        *stall = Some(Self { since: stall.as_ref().map_or_else(Instant::now, |stall| stall.since), last });
    }
}

struct Fetched {
    broker: BrokerId,
    /// The requested partitions with their offsets and topic ids.
    asked: Vec<(TopicPartition, Offset, Uuid)>,
    answer: Result<FetchResponse, ClientError>,
}

/// Reads manually assigned partitions.
pub struct Consumer {
    cluster: Cluster,
    options: ConsumerOptions,
    partitions: BTreeMap<TopicPartition, Assigned>,
    fetching: FuturesUnordered<BoxFuture<'static, Fetched>>,
    busy: BTreeSet<BrokerId>,
}

impl Consumer {
    /// A consumer without partitions. It has its own connections, since its fetches would delay other requests.
    pub fn new(cluster: &Cluster, options: ConsumerOptions) -> Self {
        Self {
            cluster: cluster.apart(),
            options,
            partitions: BTreeMap::new(),
            fetching: FuturesUnordered::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Assigns a partition. If it is already assigned, restarts at `start`.
    pub fn assign(&mut self, at: TopicPartition, start: Position) {
        let next = match start {
            Position::Offset(offset) => Some(offset),
            Position::Beginning | Position::End | Position::Time(_) => None,
        };
        let is_busy = self.partitions.get(&at).is_some_and(|known| known.is_busy);
        let not_before = Instant::now();
        let assigned =
            Assigned { start, next, high_watermark: None, log_start: None, is_busy, not_before, stall: None };
        self.partitions.insert(at, assigned);
    }

    pub fn unassign(&mut self, at: &TopicPartition) {
        self.partitions.remove(at);
    }

    /// The next offset to read. `None` if the partition is not assigned, or its start offset is not known yet.
    pub fn position(&self, at: &TopicPartition) -> Option<Offset> {
        self.partitions.get(at)?.next
    }

    /// The high watermark in the leader's last response.
    pub fn high_watermark(&self, at: &TopicPartition) -> Option<Offset> {
        self.partitions.get(at)?.high_watermark
    }

    /// The log start offset in the leader's last response.
    pub fn log_start(&self, at: &TopicPartition) -> Option<Offset> {
        self.partitions.get(at)?.log_start
    }

    /// The partitions that cannot be read at the moment.
    pub fn stalls(&self) -> impl Iterator<Item = (&TopicPartition, &Stall)> {
        self.partitions.iter().filter_map(|(at, assigned)| Some((at, assigned.stall.as_ref()?)))
    }

    /// Returns the next records, ordered by offset within each partition. Returns none if there are none within
    /// `limit`. Retries temporary errors, and reads the other partitions meanwhile.
    ///
    /// # Errors
    /// [`ClientError`] for permanent errors: a corrupt batch, a position out of range with [`Reset::Error`], a
    /// rejected request.
    pub fn poll(&mut self, limit: Duration) -> BoxFuture<'_, Result<Vec<ConsumedRecord>, ClientError>> {
        Box::pin(self.next_records(limit))
    }

    async fn next_records(&mut self, limit: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        let deadline = Instant::now() + limit;
        loop {
            self.resolve_starts().await?;
            self.start_fetches().await?;
            let now = Instant::now();
            let retries = self.partitions.values().filter(|p| !p.is_busy && p.not_before > now);
            let wake_at = retries.map(|p| p.not_before).min().unwrap_or(deadline).min(deadline);
            tokio::select! {
                Some(fetched) = self.fetching.next() => {
                    let records = self.on_fetched(fetched)?;
                    if !records.is_empty() {
                        return Ok(records);
                    }
                }
                () = sleep_until(wake_at) => {}
            }
            if Instant::now() >= deadline {
                return Ok(Vec::new());
            }
        }
    }

    /// Requests the start offsets of partitions that have none yet.
    async fn resolve_starts(&mut self) -> Result<(), ClientError> {
        let now = Instant::now();
        let unresolved = self.partitions.iter().filter(|(_, p)| p.next.is_none() && p.not_before <= now);
        let queries: Vec<_> =
            unresolved.map(|(at, assigned)| (at.clone(), OffsetSpec::from(assigned.start))).collect();
        if queries.is_empty() {
            return Ok(());
        }
        let mut found = self.cluster.offsets_once(queries, self.options.isolation).await;
        let behind_all: Vec<_> = found
            .iter()
            .filter(|(_, result)| result.as_ref().is_ok_and(|found| found.offset.is_none()))
            .map(|(at, _)| (at.clone(), OffsetSpec::Latest))
            .collect();
        if !behind_all.is_empty() {
            found.extend(self.cluster.offsets_once(behind_all, self.options.isolation).await);
        }
        for (at, result) in found {
            match (result, self.partitions.get_mut(&at)) {
                (Ok(found), Some(assigned)) => assigned.next = Some(found.offset.unwrap_or(Offset::ZERO)),
                (Ok(_), None) => {}
                (Err(error), _) if error.is_retryable() => self.pause(&at, Some(error)),
                (Err(error), _) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends a fetch to each leader that has partitions to read and no fetch in flight.
    async fn start_fetches(&mut self) -> Result<(), ClientError> {
        let now = Instant::now();
        let ready = self.partitions.iter().filter(|(_, p)| !p.is_busy && p.not_before <= now);
        let ready: Vec<_> = ready.filter_map(|(at, p)| Some((at.clone(), p.next?))).collect();
        let mut fetches: BTreeMap<BrokerId, BrokerFetch> = BTreeMap::new();
        for (at, next) in ready {
            match self.cluster.leader(&at).await {
                Ok(leader) if self.busy.contains(&leader.broker) => {}
                Ok(leader) => {
                    let fetch = fetches.entry(leader.broker).or_insert_with(|| BrokerFetch::new(&leader));
                    fetch.asked.push((at, next, leader.topic_id));
                }
                Err(error) if error.is_retryable() => self.pause(&at, Some(error)),
                Err(error) => return Err(error),
            }
        }
        for (broker, fetch) in fetches {
            for (at, ..) in &fetch.asked {
                if let Some(assigned) = self.partitions.get_mut(at) {
                    assigned.is_busy = true;
                }
            }
            self.busy.insert(broker);
            self.fetching.push(Box::pin(fetch.fetch(self.options.clone())));
        }
        Ok(())
    }

    /// Extracts the records from a fetch response.
    fn on_fetched(&mut self, fetched: Fetched) -> Result<Vec<ConsumedRecord>, ClientError> {
        self.busy.remove(&fetched.broker);
        for (at, ..) in &fetched.asked {
            if let Some(assigned) = self.partitions.get_mut(at) {
                assigned.is_busy = false;
            }
        }
        let mut records = Vec::new();
        let answer = match fetched.answer.and_then(|answer| {
            ApiError::check(answer.error_code, None)?;
            Ok(answer)
        }) {
            Ok(answer) => answer,
            Err(error) if error.is_retryable() => {
                for (at, ..) in &fetched.asked {
                    self.cluster.mark_stale(at);
                    self.pause(at, Some(error.clone()));
                }
                return Ok(records);
            }
            Err(error) => return Err(error),
        };
        for (at, from, topic_id) in &fetched.asked {
            let topic = answer.responses.iter().find(|topic| {
                topic.topic == at.topic.as_str() || (!topic_id.is_zero() && topic.topic_id == *topic_id)
            });
            let partition = topic.and_then(|topic| {
                topic.partitions.iter().find(|partition| partition.partition_index == at.partition.0)
            });
            let Some(partition) = partition else {
                self.pause(at, None);
                continue;
            };
            if let Err(error) = self.on_partition(at, *from, partition, &answer, &mut records) {
                self.unread(&records);
                return Err(error);
            }
        }
        Ok(records)
    }

    /// Moves the positions back to records that are not returned after all.
    fn unread(&mut self, records: &[ConsumedRecord]) {
        for record in records.iter().rev() {
            if let Some(assigned) = self.partitions.get_mut(&record.partition) {
                assigned.next = Some(record.offset);
            }
        }
    }

    fn on_partition(
        &mut self,
        at: &TopicPartition,
        from: Offset,
        partition: &PartitionData,
        answer: &FetchResponse,
        records: &mut Vec<ConsumedRecord>,
    ) -> Result<(), ClientError> {
        if let Err(error) = ApiError::check(partition.error_code, None) {
            return self.on_rejection(at, error, partition, answer);
        }
        // The partition may have been reassigned or removed since the fetch was sent.
        let Some(assigned) = self.partitions.get_mut(at).filter(|p| p.next == Some(from)) else {
            return Ok(());
        };
        assigned.stall = None;
        let offset = |offset: i64| (offset >= 0).then_some(Offset(offset));
        assigned.high_watermark = offset(partition.high_watermark).or(assigned.high_watermark);
        assigned.log_start = offset(partition.log_start_offset).or(assigned.log_start);
        let next = decode::records(at, from, partition, &self.options, records);
        assigned.next = Some(next.map_err(|source| ClientError::Batch { partition: at.clone(), source })?);
        Ok(())
    }

    fn on_rejection(
        &mut self,
        at: &TopicPartition,
        error: ApiError,
        partition: &PartitionData,
        answer: &FetchResponse,
    ) -> Result<(), ClientError> {
        if error.code == ErrorCode::OffsetOutOfRange {
            let start = match self.options.reset {
                Reset::Error => return Err(error.into()),
                Reset::Earliest => Position::Beginning,
                Reset::Latest => Position::End,
                Reset::Time(time) => Position::Time(time),
            };
            if self.partitions.contains_key(at) {
                self.assign(at.clone(), start);
            }
            return Ok(());
        }
        if !error.is_retryable() {
            return Err(error.into());
        }
        let hint = &partition.current_leader;
        let endpoint = answer.node_endpoints.iter().find(|node| node.node_id == hint.leader_id);
        let endpoint = endpoint.map(|node| (node.host.as_str(), node.port));
        if !self.cluster.learn_leader(at, hint.leader_id, hint.leader_epoch, endpoint) {
            self.cluster.mark_stale(at);
            self.pause(at, Some(error.into()));
        }
        Ok(())
    }

    /// Delays the next request for a partition: briefly at first, since a new leader is usually elected soon.
    fn pause(&mut self, at: &TopicPartition, cause: Option<ClientError>) {
        let Some(assigned) = self.partitions.get_mut(at) else { return };
        if let Some(cause) = cause {
            Stall::extend(&mut assigned.stall, cause);
        }
        let options = self.cluster.options();
        let stalled = assigned.stall.as_ref().map_or(Duration::ZERO, |stall| stall.since.elapsed());
        let shortest = options.retry_backoff.max(Duration::from_millis(20));
        assigned.not_before = Instant::now() + (stalled / 50).min(options.retry_backoff_max).max(shortest);
    }
}

impl From<Position> for OffsetSpec {
    fn from(position: Position) -> Self {
        match position {
            Position::Beginning => Self::Earliest,
            Position::End => Self::Latest,
            Position::Time(timestamp) => Self::since(timestamp),
            // Not used, since such a position is already an offset.
            Position::Offset(_) => Self::Earliest,
        }
    }
}
