//! ListOffsets (2): the first and last offsets of partitions, and offsets by timestamp.
//!
//! A lookup by time that has to search the object store holds no thread meanwhile, and has a time limit (KIP-1075).
//!
//! A replica id is ignored, since Klamm's brokers do not send this request to each other.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use klamm_broker::PartitionHandle;
use klamm_broker::partition::{ListedOffset, OffsetQuery, ReadFailure, ReadIsolation, RemoteReader};
use klamm_log::ReadError;
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{LeaderEpoch, Offset, Timestamp};
use tokio::time::{Instant, timeout_at};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::records::data_plane::{DataPlane, known_epoch};
use crate::handlers::records::fetch::sessions::TopicKey;
use crate::handlers::records::partition_errors::read_code;
use crate::server::blocking::spawn_for_client;

/// First version with leader epochs in the response (KIP-320).
const EPOCHS_SINCE: i16 = 4;
/// First version whose clients know OFFSET_NOT_AVAILABLE (KIP-207).
const NOT_AVAILABLE_SINCE: i16 = 5;
/// How many partitions of a request are searched in the object store at a time.
const REMOTE_SEARCHES_MAX: usize = 32;
/// How long a request waits for the syncs of partitions without followers in sync.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ListOffsetsHandler {
    plane: Arc<DataPlane>,
}

impl ListOffsetsHandler {
    pub(crate) fn new(plane: Arc<DataPlane>) -> Self {
        Self { plane }
    }
}

impl Handler for ListOffsetsHandler {
    type Request = ListOffsetsRequest;

    const VERSIONS: VersionRange = ListOffsetsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ListOffsetsRequest,
    ) -> PendingResponse<ListOffsetsResponse> {
        let version = context.version;
        let mut asked = request.topics.iter().flat_map(|topic| &topic.partitions);
        let reads_records = asked.any(|partition| is_search(version, partition));
        let lookup = Lookup { plane: Arc::clone(&self.plane), version };
        let syncing = lookup.syncing_partitions(&request);
        if !reads_records && syncing.is_empty() {
            return PendingResponse::ready(Response::Message(lookup.answer(request).0));
        }
        // Finding a timestamp reads records from disk and decompresses them, which must not block the connection's
        // task.
        PendingResponse::later(async move {
            let started = Instant::now();
            for (partition, end) in syncing {
                // After the limit the answer is the high watermark, as it is with followers.
                _ = timeout_at(started + SYNC_WAIT_MAX, partition.until_committed(end)).await;
            }
            let timeout_ms = request.timeout_ms;
            let local = lookup.clone();
            let threads = lookup.codec_threads(&request);
            let answer = move || local.answer(request);
            let answered = match threads {
                Some(threads) => context.client.clone().spawn_codec(threads, answer).await,
                None => spawn_for_client(answer).await.ok(),
            };
            let Some((mut response, searches)) = answered else {
                return Response::CloseConnection;
            };
            lookup.search_remotely(&mut response, searches, started, timeout_ms).await;
            Response::Message(response)
        })
    }
}

/// The meaning of a request's timestamp; `None` if this version does not support it.
fn query(version: i16, timestamp: i64) -> Option<OffsetQuery> {
    let (query, since) = match timestamp {
        -1 => (OffsetQuery::Latest, 1),
        -2 => (OffsetQuery::Earliest, 1),
        -3 => (OffsetQuery::MaxTimestamp, 7),
        -4 => (OffsetQuery::EarliestLocal, 8),
        -5 => (OffsetQuery::LatestTiered, 9),
        -6 => (OffsetQuery::EarliestPendingUpload, 11),
        0.. => (OffsetQuery::At(Timestamp(timestamp)), 1),
        _ => return None,
    };
    (version >= since).then_some(query)
}

fn is_search(version: i16, asked: &ListOffsetsPartition) -> bool {
    matches!(query(version, asked.timestamp), Some(OffsetQuery::At(_) | OffsetQuery::MaxTimestamp))
}

/// The indexes of a topic and of its partition in the response.
struct Place {
    topic: usize,
    partition: usize,
}

/// The lookup of one partition.
struct Search {
    place: Place,
    partition: PartitionHandle,
    query: OffsetQuery,
    isolation: ReadIsolation,
    leader_epoch: Option<LeaderEpoch>,
}

#[derive(Clone)]
struct Lookup {
    plane: Arc<DataPlane>,
    version: i16,
}

impl Lookup {
    /// A search reads and decompresses whole batches. If they may be large, returns how many codec threads' memory that
    /// needs.
    fn codec_threads(&self, request: &ListOffsetsRequest) -> Option<u64> {
        const LARGE_BATCH_BYTES: u64 = 2 << 20;
        let image = self.plane.image();
        let batch_bytes_max = request.topics.iter().filter_map(|ListOffsetsTopic { name, partitions }| {
            let topic = DataPlane::topic(&image, &TopicKey::Name(name.as_str().into())).ok()?;
            let mut searched = partitions.iter().filter(|asked| is_search(self.version, asked));
            let partition =
                searched.find_map(|asked| self.plane.partition(&topic, asked.partition_index).ok())?;
            Some(u64::from(partition.log().config().max_message_bytes))
        });
        let bytes = batch_bytes_max.max().filter(|bytes| *bytes > LARGE_BATCH_BYTES)?;
        Some(1 + bytes / self.plane.config.codec_bytes_max)
    }

    /// The partitions whose last records wait only for this broker's disk, with their ends. Kafka shows such
    /// records as soon as it has acknowledged them, and applications count on that.
    fn syncing_partitions(&self, request: &ListOffsetsRequest) -> Vec<(PartitionHandle, Offset)> {
        let image = self.plane.image();
        let mut syncing = Vec::new();
        for ListOffsetsTopic { name, partitions } in &request.topics {
            let Ok(topic) = DataPlane::topic(&image, &TopicKey::Name(name.as_str().into())) else { continue };
            let asked = partitions
                .iter()
                .filter(|asked| query(self.version, asked.timestamp) != Some(OffsetQuery::Earliest));
            let found = asked.filter_map(|asked| self.plane.partition(&topic, asked.partition_index).ok());
            syncing.extend(
                found.filter_map(|partition| partition.end_of_own_sync().map(|end| (partition, end))),
            );
        }
        syncing
    }

    /// Searches the local logs. Returns the response, and the searches that must continue in the object
    /// store. Their partitions have an error in the response until `search_remotely` replaces it.
    fn answer(&self, request: ListOffsetsRequest) -> (ListOffsetsResponse, Vec<Search>) {
        let image = self.plane.image();
        let duplicates = duplicates(&request);
        let isolation = match request.isolation_level {
            0 => Ok(ReadIsolation::ReadUncommitted),
            1 => Ok(ReadIsolation::ReadCommitted),
            _ => Err(ErrorCode::InvalidRequest),
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut searches = Vec::new();
        for ListOffsetsTopic { name, partitions } in request.topics {
            let mut answer = |(index, asked): (usize, &ListOffsetsPartition)| {
                let found = if duplicates.contains(&(name.clone(), asked.partition_index)) {
                    Err(ErrorCode::InvalidRequest)
                } else {
                    let place = Place { topic: topics.len(), partition: index };
                    let search = self.prepare(&image, &name, asked, isolation, place);
                    search.and_then(|search| self.find(search, &mut searches))
                };
                self.describe(asked.partition_index, found)
            };
            let partitions = partitions.iter().enumerate().map(&mut answer).collect();
            topics.push(ListOffsetsTopicResponse { name, partitions });
        }
        (ListOffsetsResponse { throttle_time_ms: 0, topics }, searches)
    }

    fn prepare(
        &self,
        image: &MetadataImage,
        name: &str,
        asked: &ListOffsetsPartition,
        isolation: Result<ReadIsolation, ErrorCode>,
        place: Place,
    ) -> Result<Search, ErrorCode> {
        let query = query(self.version, asked.timestamp).ok_or(ErrorCode::UnsupportedVersion)?;
        let isolation = isolation?;
        let topic = DataPlane::topic(image, &TopicKey::Name(name.into()))?;
        let partition = self.plane.partition(&topic, asked.partition_index)?;
        Ok(Search {
            place,
            partition,
            query,
            isolation,
            leader_epoch: known_epoch(asked.current_leader_epoch),
        })
    }

    /// Searches the local log. Adds the search to `remote` if that is not enough.
    fn find(&self, search: Search, remote: &mut Vec<Search>) -> Result<Option<ListedOffset>, ErrorCode> {
        let found = search.partition.list_offset(search.query, search.isolation, search.leader_epoch);
        if matches!(found, Err(ReadFailure::Log(ReadError::Remote { .. }))) {
            remote.push(search);
        }
        found.map_err(|failure| self.error_code(&failure))
    }

    /// Replaces the errors of `searches` by their results. Requests before version 10 have no `timeout_ms`.
    async fn search_remotely(
        &self,
        response: &mut ListOffsetsResponse,
        searches: Vec<Search>,
        started: Instant,
        timeout_ms: i32,
    ) {
        let Some(remote) = self.plane.replicas.tier().map(RemoteReader::new) else { return };
        let timeout_ms = u64::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
        let timeout_ms = timeout_ms.unwrap_or(remote.limits().list_offsets_timeout_ms.min(i32::MAX as u64));
        let deadline = started + Duration::from_millis(timeout_ms);
        let remote = &remote;
        let run = |search: Search| async move {
            let Search { place, partition, query, isolation, leader_epoch } = search;
            let listing = Box::pin(remote.list_offset(&partition, query, isolation, leader_epoch));
            let found = match timeout_at(deadline, listing).await {
                Ok(found) => found.map_err(|failure| self.error_code(&failure)),
                Err(_) => Err(ErrorCode::RequestTimedOut),
            };
            (place, found)
        };
        let mut results = stream::iter(searches).map(run).buffer_unordered(REMOTE_SEARCHES_MAX);
        while let Some((Place { topic, partition }, found)) = results.next().await {
            let answer = response.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(partition));
            if let Some(answer) = answer {
                *answer = self.describe(answer.partition_index, found);
            }
        }
    }

    fn error_code(&self, failure: &ReadFailure) -> ErrorCode {
        match failure {
            ReadFailure::OffsetNotAvailable { .. } if self.version < NOT_AVAILABLE_SINCE => {
                ErrorCode::LeaderNotAvailable
            }
            failure => read_code(failure),
        }
    }

    fn describe(
        &self,
        partition_index: i32,
        found: Result<Option<ListedOffset>, ErrorCode>,
    ) -> ListOffsetsPartitionResponse {
        let nothing = ListOffsetsPartitionResponse { partition_index, ..Default::default() };
        match found {
            Err(code) => ListOffsetsPartitionResponse { error_code: code as i16, ..nothing },
            Ok(None) => nothing,
            Ok(Some(listed)) => {
                let epoch =
                    if self.version >= EPOCHS_SINCE { listed.leader_epoch } else { LeaderEpoch::NONE };
                ListOffsetsPartitionResponse {
                    timestamp: listed.timestamp.0,
                    offset: listed.offset.0,
                    leader_epoch: epoch.0,
                    ..nothing
                }
            }
        }
    }
}

/// Partitions that the request names more than once. They get an error, since it is unclear which entry is meant.
fn duplicates(request: &ListOffsetsRequest) -> HashSet<(String, i32)> {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            if !seen.insert((topic.name.as_str(), partition.partition_index)) {
                duplicates.insert((topic.name.clone(), partition.partition_index));
            }
        }
    }
    duplicates
}

#[cfg(test)]
#[path = "list_offsets_test.rs"]
mod tests;
