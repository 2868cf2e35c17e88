//! Fetch (1): returns records of partitions to consumers.
//!
//! A request reads its partitions once on arrival. If there is less data than it wants and it may wait, it is deferred:
//! it keeps its parameters and a watch on each partition, but no records. It reads a partition again when
//! that changes. The response is sent when there is enough data, when a partition has something other than
//! records to return, such as an error, or when the wait time expires.
//!
//! A request for old records needs one of their disk's few permits, so that replaying consumers cannot take all threads.
//!
//! Records that only the object store has are taken from its cache. If they are not there yet, the request starts their
//! load and is deferred. Other partitions never wait for that.
//!
//! A consumer that sends its rack may be redirected to a follower in that rack (`closest_replica.rs`). That response
//! is sent at once.
//!
//! Followers fetch over another interface, so a request with the id of a replica is rejected.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::partition::{ReadFrom, ReadIsolation};
use klamm_protocol::messages::fetch_request::FetchTopic;
use klamm_protocol::messages::fetch_response::PartitionData;
use klamm_protocol::messages::{FetchRequest, FetchResponse};
use klamm_protocol::{ErrorCode, Records, VersionRange};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::{PartitionFetch, PartitionKey, SessionRequest, TopicKey};

pub(crate) mod closest_replica;
mod read;
mod response;
pub(crate) mod sessions;

use read::{Limits, Reader, Search};
use response::FetchResponder;

/// First version with topic ids instead of names (KIP-516).
const BY_ID_SINCE: i16 = 13;
/// First version with fetch sessions, and with an error code for the whole response (KIP-227).
const SESSIONS_SINCE: i16 = 7;
/// First version in which consumers may fetch from followers (KIP-392).
const FROM_FOLLOWERS_SINCE: i16 = 11;
/// The longest time that a request is deferred.
const WAIT_MS_MAX: u64 = 5 * 60 * 1000;
/// A deferred request of a share consumer with more partitions than this keeps its share of the request memory.
pub(super) const DEFERRED_FREELY_MAX: usize = 1000;
/// The memory of a waiting fetch for each partition, beyond the first few that belong to its connection.
const WAITING_PARTITION_BYTES: usize = 256;
/// The same in a session, whose own memory includes the watch on each partition.
const WAITING_SESSION_PARTITION_BYTES: usize = 160;
const WAITING_PARTITIONS_FREE: usize = 32;
/// A fetch without the memory to wait is answered at once, and the next one is read after its wait, or at most this time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct FetchHandler {
    plane: Arc<DataPlane>,
}

impl FetchHandler {
    pub(crate) fn new(plane: Arc<DataPlane>) -> Self {
        Self { plane }
    }

    fn waiting_memory(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let memory = Arc::clone(&self.plane.waiting_fetch_memory);
        memory.try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)).ok()
    }
}

impl Handler for FetchHandler {
    type Request = FetchRequest;

    const VERSIONS: VersionRange = FetchRequest::VERSIONS;

    fn handle(&self, context: RequestContext, request: FetchRequest) -> PendingResponse<FetchResponse> {
        let asked = match Asked::new(&context, request) {
            Ok(asked) => asked,
            Err(rejected) => return PendingResponse::ready(Response::Message(rejected)),
        };
        let Asked { session, selections, forgotten, limits, max_wait, rack } = asked;
        let now = Instant::now();
        let plan = match self.plane.sessions.begin(session, selections, &forgotten, now) {
            Ok(plan) => plan,
            Err(code) => return PendingResponse::ready(Response::Message(response::top_level_error(code))),
        };
        let limits = limits.within(self.plane.config.fetch_bytes_max.min(context.fetch_bytes_max()));
        let reader = Reader { rack, listener: Arc::clone(&context.listener), access: context.access.clone() };
        let mut search = Search::new(&self.plane, plan, limits, reader);
        let each = match search.session.partition_count() {
            0 => WAITING_PARTITION_BYTES,
            _ => WAITING_SESSION_PARTITION_BYTES,
        };
        let bytes = search.len().saturating_sub(WAITING_PARTITIONS_FREE).saturating_mul(each);
        let responder = FetchResponder { plane: Arc::clone(&self.plane), context };
        let found = match search.look_first(max_wait) {
            Ok(found) if found.wait_left(max_wait, Duration::ZERO).is_none() => {
                return PendingResponse::ready(responder.answer(search, found));
            }
            Ok(found) => found,
            Err(permits) => {
                let memory = self.waiting_memory(bytes).inspect(|_| responder.context.memory.release());
                return PendingResponse::later(async move {
                    let _memory = memory;
                    let looked = search.look_in_turn(permits, max_wait).await;
                    looked
                        .map_or(Response::CloseConnection, |(search, found)| responder.answer(search, found))
                });
            }
        };
        let Some(memory) = self.waiting_memory(bytes) else {
            responder.context.session.mute(max_wait.min(POLL_INTERVAL));
            return PendingResponse::ready(responder.answer(search, found));
        };
        responder.context.memory.release();
        PendingResponse::later(async move {
            let _memory = memory;
            let found = search.wait(now, max_wait).await;
            responder.answer(search, found)
        })
    }
}

/// The parameters of a request, before its partitions are looked up.
struct Asked {
    session: SessionRequest,
    selections: Vec<(PartitionKey, PartitionFetch)>,
    forgotten: Vec<PartitionKey>,
    limits: Limits,
    max_wait: Duration,
    rack: String,
}

impl Asked {
    /// # Errors
    /// The response to a request that is invalid regardless of its partitions.
    fn new(context: &RequestContext, request: FetchRequest) -> Result<Self, FetchResponse> {
        let version = context.version;
        if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
            return Err(reject(version, request.topics, ErrorCode::ClusterAuthorizationFailed));
        }
        let isolation = match request.isolation_level {
            0 => ReadIsolation::ReadUncommitted,
            1 => ReadIsolation::ReadCommitted,
            _ => return Err(reject(version, request.topics, ErrorCode::InvalidRequest)),
        };
        let by_id = version >= BY_ID_SINCE;
        let from = if version >= FROM_FOLLOWERS_SINCE { ReadFrom::AnyReplica } else { ReadFrom::Leader };
        let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
            let key = topic_key(by_id, topic.topic, topic.topic_id.into());
            topic.partitions.into_iter().map(move |partition| PartitionKey { topic: key.clone(), partition })
        });
        Ok(Self {
            session: SessionRequest { id: request.session_id, epoch: request.session_epoch, by_id },
            forgotten: forgotten.collect(),
            selections: selections(by_id, request.topics),
            limits: Limits {
                bytes_min: usize::try_from(request.min_bytes).unwrap_or(0),
                bytes_max: usize::try_from(request.max_bytes).unwrap_or(0),
                isolation,
                from,
            },
            max_wait: max_wait(request.max_wait_ms),
            rack: request.rack_id,
        })
    }
}

/// How long a request with this `MaxWaitMs` is deferred at most.
pub(super) fn max_wait(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0).min(WAIT_MS_MAX))
}

fn topic_key(by_id: bool, name: String, id: klamm_types::TopicId) -> TopicKey {
    if by_id { TopicKey::Id(id) } else { TopicKey::Name(name.into()) }
}

/// The requested partitions, each once: if the request names one several times, the last entry counts.
fn selections(by_id: bool, topics: Vec<FetchTopic>) -> Vec<(PartitionKey, PartitionFetch)> {
    let mut selections: Vec<(PartitionKey, PartitionFetch)> = Vec::new();
    let mut places: HashMap<PartitionKey, usize> = HashMap::new();
    for topic in topics {
        let key = topic_key(by_id, topic.topic, topic.topic_id.into());
        for asked in topic.partitions {
            let key = PartitionKey { topic: key.clone(), partition: asked.partition };
            let selection = PartitionFetch {
                current_leader_epoch: asked.current_leader_epoch,
                fetch_offset: asked.fetch_offset,
                last_fetched_epoch: asked.last_fetched_epoch,
                bytes_max: asked.partition_max_bytes,
            };
            let place = *places.entry(key.clone()).or_insert(selections.len());
            match selections.get_mut(place) {
                Some((_, earlier)) => *earlier = selection,
                None => selections.push((key, selection)),
            }
        }
    }
    selections
}

/// Rejects the whole request. Versions without an error code for the whole response get it for each partition.
fn reject(version: i16, topics: Vec<FetchTopic>, code: ErrorCode) -> FetchResponse {
    if version >= SESSIONS_SINCE {
        return response::top_level_error(code);
    }
    let fetched = selections(false, topics).into_iter().map(|(key, _)| {
        let data = rejection(key.partition, code);
        (key, data)
    });
    FetchResponse { responses: response::by_topic(fetched.collect()), ..FetchResponse::default() }
}

/// The response for a single partition that cannot be read.
fn rejection(partition_index: i32, code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code: code as i16,
        high_watermark: -1,
        records: Some(Records::default()),
        ..PartitionData::default()
    }
}

#[cfg(test)]
#[path = "fetch/fetch_test.rs"]
mod tests;

#[cfg(test)]
#[path = "fetch/closest_replica_test.rs"]
mod closest_tests;
