//! ShareFetch (78): acknowledges records, and acquires further ones for a member of a share group.
//!
//! A request with acknowledgements acquires only after they are stored. Its response must wait for that
//! anyway, and so the new records do not count against `share.partition.max.record.locks` during the write.
//! The wait for records ends with the session, or with its next request.
//!
//! A response has the partitions that its request names, and those of the session that have records or an
//! error. Its records are not copied: they are slices of the log files. Only if the group has a delay or a
//! limit on a member's locks may the few acquired records of a batch be copied.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker_coordinators::{
    FetchLimits, FetchedBatches, FetchedPartition, ShareFetch, ShareMember, TopicIdPartition,
};
use klamm_coordinator::share::partition::AcquireMode;
use klamm_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use klamm_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use klamm_protocol::{ErrorCode, Payload, Records, VersionRange};
use klamm_types::TopicId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::sessions::{CLOSE_EPOCH, OPEN_EPOCH, SessionKey};
use super::{
    Acknowledged, Named, PartitionCheck, Shares, acknowledgement, api_error, by_topic, hinted_leader,
    invalid, lock_timeout_ms, partition_key,
};
use crate::connection::file_payload::FilePayloads;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::records::fetch::{DEFERRED_FREELY_MAX, max_wait};
use crate::handlers::records::leader_hints::LeaderHints;

/// The most partitions that do not exist which a request may leave in its session.
const UNKNOWN_PARTITIONS_MAX: usize = 1000;

pub(super) struct ShareFetchHandler(pub(super) Arc<Shares>);

/// What a request takes from its session.
struct Stepped {
    member: Arc<ShareMember>,
    /// The partitions to fetch.
    partitions: Vec<TopicIdPartition>,
    /// Ends the wait for their records.
    interruption: oneshot::Receiver<()>,
}

/// A request whose session is advanced and whose acknowledgements are applied.
struct Accepted {
    responder: Responder,
    acknowledged: Acknowledged,
    /// `None` if the request acquires nothing.
    fetch: Option<ShareFetch>,
    interruption: oneshot::Receiver<()>,
}

/// Collects the results of partitions.
struct Responder {
    shares: Arc<Shares>,
    listener: Arc<str>,
    member: Arc<ShareMember>,
    results: BTreeMap<TopicIdPartition, PartitionData>,
    /// The ids that the client has used for renamed topics, by their stored ids.
    public_ids: BTreeMap<TopicId, TopicId>,
}

impl Handler for ShareFetchHandler {
    type Request = ShareFetchRequest;

    const VERSIONS: VersionRange = ShareFetchRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ShareFetchRequest,
    ) -> PendingResponse<ShareFetchResponse> {
        let deadline = Instant::now() + max_wait(request.max_wait_ms);
        let Accepted { responder, acknowledged, fetch, interruption } = match self.accept(&context, request) {
            Ok(accepted) => accepted,
            Err(error) => return reject(&context, error, deadline),
        };
        if acknowledged.0.is_empty()
            && let Some(fetched) = fetch.as_ref().map_or(Some(Vec::new()), ShareFetch::try_now)
        {
            return PendingResponse::ready(responder.respond(Vec::new(), fetched));
        }
        // A request gives its share of the request memory back while it waits, unless it names so many
        // partitions that their results are large too.
        if responder.results.len() <= DEFERRED_FREELY_MAX {
            context.memory.release();
        }
        PendingResponse::later(async move {
            let failures = acknowledged.failures().await;
            // The client learns of a failure at once.
            let deadline = if failures.is_empty() { deadline } else { Instant::now() };
            let fetched = match fetch {
                Some(fetch) => fetch.wait(deadline, interruption).await,
                None => Vec::new(),
            };
            responder.respond(failures, fetched)
        })
    }
}

/// A client over the limit of sessions gets its error after `MaxWaitMs`, or it would ask again at once.
fn reject(
    context: &RequestContext,
    error: ApiError,
    deadline: Instant,
) -> PendingResponse<ShareFetchResponse> {
    let response = Response::Message(ShareFetchResponse {
        error_code: error.code.code(),
        error_message: error.message,
        ..ShareFetchResponse::default()
    });
    if error.code != ErrorCode::ShareSessionLimitReached {
        return PendingResponse::ready(response);
    }
    context.memory.release();
    PendingResponse::later(async move {
        tokio::time::sleep_until(deadline).await;
        response
    })
}

impl ShareFetchHandler {
    fn accept(&self, context: &RequestContext, mut request: ShareFetchRequest) -> Result<Accepted, ApiError> {
        let shares = &self.0;
        let key = shares.session_key(request.group_id.take(), request.member_id.take())?;
        let limits = self.limits(context, &request)?;
        let epoch = request.share_session_epoch;
        let named = named(&request);
        if epoch == OPEN_EPOCH && named.values().any(|ranges| !ranges.is_empty()) {
            return Err(invalid("a request that opens a share session cannot acknowledge records"));
        }
        let Stepped { member, mut partitions, interruption } =
            self.step_session(context, &key, &request, &named)?;
        let mut responder = Responder {
            shares: Arc::clone(shares),
            listener: Arc::clone(&context.listener),
            member: Arc::clone(&member),
            results: BTreeMap::new(),
            public_ids: BTreeMap::new(),
        };
        named.keys().for_each(|partition| _ = responder.result_of(*partition));
        let mut check = PartitionCheck::new(&shares.cluster, context);
        let mut unknown = 0;
        let mut adds_unknown = false;
        partitions.retain(|&partition| {
            let Err(code) = check.check(partition) else { return true };
            if code != ErrorCode::TopicAuthorizationFailed {
                unknown += 1;
                adds_unknown |= named.contains_key(&partition);
            }
            responder.fail(partition, ApiError::plain(code));
            false
        });
        if adds_unknown && unknown > UNKNOWN_PARTITIONS_MAX {
            shares.sessions.close(&key, context.connection);
            return Err(invalid("the share session has more than 1000 partitions that do not exist"));
        }
        let acknowledged = Acknowledged::apply(&member, &named, request.is_renew_ack, &mut check);
        if epoch == CLOSE_EPOCH {
            shares.sessions.close(&key, context.connection);
        }
        let fetch = (limits.records_max > 0 && !partitions.is_empty()).then(|| {
            // The partitions take turns at being first.
            let first = epoch.unsigned_abs() as usize % partitions.len();
            partitions.rotate_left(first);
            for (id, _) in &mut partitions {
                let public = std::mem::replace(id, check.image.stored_id(*id));
                responder.public_ids.extend((public != *id).then_some((*id, public)));
            }
            member.fetch(&partitions, limits)
        });
        Ok(Accepted { responder, acknowledged, fetch, interruption })
    }

    fn step_session(
        &self,
        context: &RequestContext,
        key: &SessionKey,
        request: &ShareFetchRequest,
        named: &Named<'_>,
    ) -> Result<Stepped, ApiError> {
        let epoch = request.share_session_epoch;
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| partition_key(topic.topic_id, *partition))
        });
        let image = self.0.cluster.metadata.image();
        let stepped = self.0.sessions.step(context, key, epoch, |session| {
            session.partitions.extend(named.keys());
            let forgotten = forgotten.filter(|partition| session.partitions.remove(partition));
            session.member.forget(forgotten.map(|(id, number)| (image.stored_id(id), number)));
            let partitions = session.partitions.iter().copied().filter(|_| epoch != CLOSE_EPOCH).collect();
            Stepped { member: Arc::clone(&session.member), partitions, interruption: session.interruption() }
        });
        stepped.map_err(ApiError::plain)
    }

    fn limits(&self, context: &RequestContext, request: &ShareFetchRequest) -> Result<FetchLimits, ApiError> {
        let &ShareFetchRequest { max_wait_ms, min_bytes, max_bytes, max_records, batch_size, .. } = request;
        if request.is_renew_ack && [max_wait_ms, min_bytes, max_bytes, max_records] != [0; 4] {
            return Err(invalid("with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0"));
        }
        let mode = match request.share_acquire_mode {
            0 => AcquireMode::BatchOptimized {
                batch_size: u64::try_from(batch_size).ok().filter(|size| *size > 0).unwrap_or(u64::MAX),
            },
            1 => AcquireMode::RecordLimit,
            _ => return Err(invalid("ShareAcquireMode must be 0 (batch_optimized) or 1 (record_limit)")),
        };
        let bytes_max = usize::try_from(max_bytes)
            .unwrap_or(0)
            .min(self.0.fetch_bytes_max)
            .min(context.fetch_bytes_max());
        Ok(FetchLimits {
            mode,
            records_max: u64::try_from(max_records).unwrap_or(0),
            bytes_min: usize::try_from(min_bytes).unwrap_or(0).min(bytes_max),
            bytes_max,
        })
    }
}

fn named(request: &ShareFetchRequest) -> Named<'_> {
    let mut named = Named::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let ranges = partition.acknowledgement_batches.iter();
            named.entry(partition_key(topic.topic_id, partition.partition_index)).or_default().extend(
                ranges.map(|range| {
                    acknowledgement(range.first_offset, range.last_offset, &range.acknowledge_types)
                }),
            );
        }
    }
    named
}

impl Responder {
    fn result_of(&mut self, partition: TopicIdPartition) -> &mut PartitionData {
        let empty = || PartitionData { partition_index: partition.1.0, ..PartitionData::default() };
        self.results.entry(partition).or_insert_with(empty)
    }

    fn fail(&mut self, partition: TopicIdPartition, error: ApiError) {
        let data = self.result_of(partition);
        data.error_code = error.code.code();
        data.error_message = error.message;
    }

    fn respond(
        mut self,
        failures: Vec<(TopicIdPartition, ApiError)>,
        fetched: Vec<FetchedPartition>,
    ) -> Response<ShareFetchResponse> {
        for (partition, error) in failures {
            let data = self.result_of(partition);
            data.acknowledge_error_code = error.code.code();
            data.acknowledge_error_message = error.message;
        }
        let mut files = FilePayloads::default();
        for ((id, number), outcome) in fetched {
            let partition = (self.public_ids.get(&id).copied().unwrap_or(id), number);
            match outcome {
                Ok(records) => {
                    let acquired = records.acquired.iter().map(|range| AcquiredRecords {
                        first_offset: range.first.0,
                        last_offset: range.last.0,
                        delivery_count: range.delivery_count,
                    });
                    let data = self.result_of(partition);
                    data.acquired_records = acquired.collect();
                    let parts = records.batches.into_iter().map(|batches| match batches {
                        FetchedBatches::Stored(slice) => files.add_part(slice),
                        FetchedBatches::Trimmed(bytes) => Payload::Bytes(bytes.into()),
                    });
                    data.records = Records::Parts(parts.collect());
                }
                Err(error) => self.fail(partition, api_error(error)),
            }
        }
        let node_endpoints = self.add_leaders();
        let topics = by_topic(self.results);
        let topics =
            topics.map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions });
        let response = ShareFetchResponse {
            acquisition_lock_timeout_ms: lock_timeout_ms(&self.member),
            responses: topics.collect(),
            node_endpoints,
            ..ShareFetchResponse::default()
        };
        Response::WithFiles(response, files)
    }

    /// Names the leaders of the partitions that this broker does not lead, and returns their endpoints.
    fn add_leaders(&mut self) -> Vec<NodeEndpoint> {
        let image = self.shares.cluster.metadata.image();
        let mut hints = LeaderHints::new(&image, &self.listener);
        for (&partition, data) in &mut self.results {
            let codes = [data.error_code, data.acknowledge_error_code];
            let mut codes = codes.into_iter().filter_map(ErrorCode::from_code);
            if let Some(leader) = codes.find_map(|code| hinted_leader(&mut hints, partition, code)) {
                data.current_leader = LeaderIdAndEpoch { leader_id: leader.id, leader_epoch: leader.epoch };
            }
        }
        let endpoints = hints.into_endpoints();
        endpoints
            .map(|at| NodeEndpoint { node_id: at.id, host: at.host, port: at.port, rack: at.rack })
            .collect()
    }
}
