//! Produce (0): appends record batches, at most one per partition.
//!
//! The batches are written before the connection reads its next request, so that a client's requests take effect in
//! order. This happens on the connection's task, or on a thread that may block if large batches must be compressed or
//! decompressed. The response waits for the acknowledgements that `acks` requires.
//!
//! When a batch of an idempotent producer fails with a temporary error, the producer will resend it. Later batches of
//! the producer have to wait until then (`rejected_sequences.rs`).
//!
//! With `acks=0` there is no response, so a failure closes the connection; otherwise the client would not notice it.
//!
//! The first batch of a transaction to a partition waits until the transaction coordinator has confirmed the
//! partition (`produce/transactional.rs`). A batch for a topic with schema validation may wait for its
//! schemas (`produce/validated.rs`). The requests of a mirror's copier take another path (`produce/mirrored.rs`).

mod memory;
mod mirrored;
pub(crate) mod rejected_sequences;
mod response;
mod transactional;
mod validated;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use klamm_broker::partition::{
    Acks, AppendFailure, AppendOptions, AppendOrigin, Appended, FirstSequence, PartitionHandle, PendingAppend,
};
use klamm_broker_coordinators::TransactionApi;
use klamm_metadata::TopicImage;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::produce_response::BatchIndexAndErrorMessage;
use klamm_protocol::messages::{ProduceRequest, ProduceResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};
use klamm_record::{BatchHeader, Codec, ValidationError};
use klamm_schema::Budget;
use klamm_types::{TopicId, TopicName};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::dispatch::context::RequestContext;
use crate::dispatch::quirks::Quirk;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::is_internal;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::{PartitionKey, TopicKey};
use crate::handlers::records::partition_errors::append_code;
use crate::handlers::records::produce::rejected_sequences::{Sequenced, comes_again};
use crate::schema_validation::batch::Need;
use transactional::{Admissions, Questions};
use validated::{Unchecked, need_of};

/// First version with topic ids instead of names (KIP-516).
const BY_ID_SINCE: i16 = 13;
/// First version whose clients may send zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// The longest time that an append may wait for acknowledgements.
const TIMEOUT_MS_MAX: u64 = 60 * 60 * 1000;

#[derive(Debug)]
pub(crate) struct ProduceHandler {
    plane: Arc<DataPlane>,
    transactions: Arc<dyn TransactionApi>,
}

impl ProduceHandler {
    pub(crate) fn new(plane: Arc<DataPlane>, transactions: Arc<dyn TransactionApi>) -> Self {
        Self { plane, transactions }
    }
}

impl Handler for ProduceHandler {
    type Request = ProduceRequest;

    const VERSIONS: VersionRange = ProduceRequest::VERSIONS;
    const KEEPS_FRAME: bool = true;

    fn handle(&self, context: RequestContext, request: ProduceRequest) -> PendingResponse<ProduceResponse> {
        let plane = Arc::clone(&self.plane);
        if !request.mirrors.is_empty() {
            return mirrored::handle(plane, context, request);
        }
        let transactions = Arc::clone(&self.transactions);
        let batches =
            request.topic_data.iter().flat_map(|topic| &topic.partition_data).filter_map(records_of);
        let bytes = batches.map(Bytes::len).sum();
        let quick_budget = Mutex::new(Budget::quick());
        let mut job =
            Job { plane, transactions, context, admissions: Admissions::default(), quick_budget, bytes };
        let Some(acks) = acks_of(request.acks) else {
            let topics = reject_all(request, ErrorCode::InvalidRequiredAcks);
            return PendingResponse::ready(Response::Message(job.response(topics)));
        };
        if let Some(questions) = job.admit_open(&request) {
            return job.append_in_transaction(acks, request, questions);
        }
        if let Some(threads) = job.codec_threads(&request) {
            return job.append_aside(acks, request, threads);
        }
        let written = job.append_all(acks, request);
        if need_of(&written).is_some() {
            let (writing, accepted) = until_written();
            return PendingResponse::staged(accepted, job.finish(acks, written, Some(writing)));
        }
        if acks == Acks::None || written.iter().all(TopicAppends::is_known) {
            return PendingResponse::ready(job.answer_now(acks, written));
        }
        job.context.memory.release();
        PendingResponse::later(async move { job.answer(acks, written).await })
    }
}

/// Keeps a connection from reading its next request, until it is dropped.
type Writing = oneshot::Sender<()>;

/// Returns a guard, and a future that completes when the guard is dropped.
fn until_written() -> (Writing, impl Future<Output = ()>) {
    let (writing, written) = oneshot::channel();
    (writing, async move { drop(written.await) })
}

fn acks_of(acks: i16) -> Option<Acks> {
    match acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    }
}

/// A Produce request in progress.
struct Job {
    plane: Arc<DataPlane>,
    transactions: Arc<dyn TransactionApi>,
    context: RequestContext,
    /// Whether its transactional batches may be appended, and how.
    admissions: Admissions,
    /// What is left for checking the values of its batches at once.
    quick_budget: Mutex<Budget>,
    /// The size of all its batches. Once some are held, that of the buffer which has them.
    bytes: usize,
}

/// The appends to one topic, in the order of the request.
struct TopicAppends {
    name: String,
    id: Uuid,
    partitions: Vec<(i32, PartitionAppend)>,
}

enum PartitionAppend {
    Rejected(Failure),
    Written(PendingAppend),
    /// The batch waits for the check of its schemas.
    Held(Box<Unchecked>, Need),
}

/// A batch that has passed the checks of its request.
struct Admitted {
    partition: PartitionHandle,
    records: Bytes,
    options: AppendOptions,
}

impl Admitted {
    fn append(self) -> PendingAppend {
        self.partition.append(self.records, &self.options)
    }
}

impl PartitionAppend {
    fn into_pending(self) -> Result<PendingAppend, Failure> {
        match self {
            Self::Rejected(failure) => Err(failure),
            Self::Written(pending) => Ok(pending),
            // The batch is not in the log, and this code makes the client resend it.
            Self::Held(..) => Err(ErrorCode::NotEnoughReplicas.into()),
        }
    }
}

impl TopicAppends {
    fn is_known(&self) -> bool {
        self.partitions.iter().all(|(_, append)| match append {
            PartitionAppend::Rejected(_) => true,
            PartitionAppend::Written(pending) => pending.known().is_some(),
            PartitionAppend::Held(..) => false,
        })
    }
}

/// The outcomes for one topic, in the order of the request.
struct TopicOutcomes {
    name: String,
    id: Uuid,
    partitions: Vec<(i32, Result<Appended, Failure>)>,
}

/// Why a batch was not acknowledged.
struct Failure {
    code: ErrorCode,
    message: Option<String>,
    records: Vec<BatchIndexAndErrorMessage>,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new() }
    }
}

impl From<AppendFailure> for Failure {
    fn from(failure: AppendFailure) -> Self {
        let code = append_code(&failure);
        if let AppendFailure::Early(_) | AppendFailure::Refused(_) = failure {
            return Self { code, message: Some(failure.to_string()), records: Vec::new() };
        }
        let AppendFailure::Log(error) = &failure else {
            tracing::debug!(error = %failure, "append not acknowledged");
            return code.into();
        };
        let text = error.to_string();
        let (indexes, reason) = match error {
            klamm_log::AppendError::Invalid(invalid @ ValidationError::KeyRequired { .. }) => {
                (invalid.record_indexes(), "a record of a compacted topic needs a key")
            }
            klamm_log::AppendError::Invalid(invalid) => (invalid.record_indexes(), text.as_str()),
            _ => (Vec::new(), ""),
        };
        let named = indexes.into_iter().map(|index| BatchIndexAndErrorMessage {
            batch_index: i32::try_from(index).unwrap_or(i32::MAX),
            batch_index_error_message: Some(reason.to_owned()),
        });
        let records = named.collect();
        Self { code, message: Some(text), records }
    }
}

fn reject_all(request: ProduceRequest, code: ErrorCode) -> Vec<TopicOutcomes> {
    let reject = |topic: TopicProduceData| TopicOutcomes {
        name: topic.name,
        id: topic.topic_id,
        partitions: topic.partition_data.iter().map(|data| (data.index, Err(code.into()))).collect(),
    };
    request.topic_data.into_iter().map(reject).collect()
}

impl Job {
    fn key_of(&self, topic: &TopicProduceData) -> TopicKey {
        if self.context.version >= BY_ID_SINCE {
            TopicKey::Id(topic.topic_id.into())
        } else {
            TopicKey::Name(topic.name.as_str().into())
        }
    }

    /// Writes the batches on a thread that may block. The connection reads its next request only after that.
    fn append_aside(
        self,
        acks: Acks,
        request: ProduceRequest,
        threads: u64,
    ) -> PendingResponse<ProduceResponse> {
        let (writing, accepted) = until_written();
        let appending = self
            .context
            .client
            .clone()
            .spawn_codec(threads, move || self.append_staged(acks, request, writing));
        let done = async move {
            let Some((job, appends, writing)) = appending.await else { return Response::CloseConnection };
            job.finish(acks, appends, writing).await
        };
        PendingResponse::staged(accepted, done)
    }

    /// Writes the batches once the transaction coordinator has confirmed their partitions. The connection reads its
    /// next request only after that.
    fn append_in_transaction(
        mut self,
        acks: Acks,
        request: ProduceRequest,
        questions: Questions,
    ) -> PendingResponse<ProduceResponse> {
        let (writing, accepted) = until_written();
        let done = async move {
            self.admit_confirmed(questions).await;
            let threads = self.codec_threads(&request);
            let client = self.context.client.clone();
            let append = move || self.append_staged(acks, request, writing);
            let appended = match threads {
                Some(threads) => client.spawn_codec(threads, append).await,
                None => Some(append()),
            };
            let Some((job, appends, writing)) = appended else { return Response::CloseConnection };
            job.finish(acks, appends, writing).await
        };
        PendingResponse::staged(accepted, done)
    }

    /// Writes all batches, and drops `writing` so that the connection reads its next request. If a batch
    /// waits for the check of its schemas, `writing` is returned instead.
    fn append_staged(
        self,
        acks: Acks,
        request: ProduceRequest,
        writing: Writing,
    ) -> (Self, Vec<TopicAppends>, Option<Writing>) {
        let appends = self.append_all(acks, request);
        let writing = need_of(&appends).map(|_| writing);
        (self, appends, writing)
    }

    /// Decides the held batches, if `writing` says that there are some, and then waits for the response.
    async fn finish(
        mut self,
        acks: Acks,
        mut written: Vec<TopicAppends>,
        writing: Option<Writing>,
    ) -> Response<ProduceResponse> {
        if let Some(writing) = writing {
            let Some(decided) = Box::pin(self.decide_held(written)).await else {
                return Response::CloseConnection;
            };
            (self, written) = decided;
            drop(writing);
        }
        self.context.memory.release();
        self.answer(acks, written).await
    }

    /// Writes all batches. This consumes the request, and thereby frees the received frame, of which the records are
    /// slices.
    fn append_all(&self, acks: Acks, request: ProduceRequest) -> Vec<TopicAppends> {
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0).min(TIMEOUT_MS_MAX);
        let options = AppendOptions {
            acks,
            timeout: Duration::from_millis(timeout),
            leader_epoch: None,
            origin: AppendOrigin::Client,
            first_sequence: None,
        };
        let mut seen = HashSet::new();
        let topics = request.topic_data.into_iter();
        topics.map(|topic| self.append_to_topic(topic, &options, &mut seen)).collect()
    }

    fn append_to_topic(
        &self,
        topic: TopicProduceData,
        options: &AppendOptions,
        seen: &mut HashSet<(TopicId, i32)>,
    ) -> TopicAppends {
        let key = self.key_of(&topic);
        let image = self.plane.image();
        let found = DataPlane::topic(&image, &key).and_then(|topic| {
            if is_internal(topic.name.as_str()) {
                return Err(ErrorCode::InvalidTopicException);
            }
            Ok(topic)
        });
        let TopicProduceData { name, topic_id, partition_data } = topic;
        // With `acks=0`, a refused batch would be lost.
        let is_paused =
            options.acks != Acks::None && found.as_ref().is_ok_and(|one| image.pauses_writes(one.id));
        let append = |data: PartitionProduceData| {
            let index = data.index;
            let header = records_of(&data).and_then(|records| header_of(records));
            let batch =
                header.zip(records_of(&data)).and_then(|(header, bytes)| Sequenced::of(&header, bytes));
            let outcome = found.as_ref().map_err(|code| Failure::from(*code)).and_then(|topic| {
                // The coordinator pauses transactions, so that open ones can end.
                if is_paused && !header.is_some_and(|header| header.attributes().is_transactional()) {
                    let message =
                        Some("writes pause while a deleted topic of this name comes back".to_owned());
                    return Err(Failure { message, ..ErrorCode::NotEnoughReplicas.into() });
                }
                // Two batches for the same partition in one request have no defined order.
                let is_first = seen.insert((topic.id, index));
                let again = || ErrorCode::InvalidRequest.into();
                if is_first { self.append(topic, data, header.as_ref(), options) } else { Err(again()) }
            });
            let outcome = outcome.unwrap_or_else(PartitionAppend::Rejected);
            if let Some(batch) = batch {
                self.note_order(found.as_deref().map_err(|_| &key), index, batch, &outcome);
            }
            (index, outcome)
        };
        let partitions = partition_data.into_iter().map(append).collect();
        TopicAppends { name, id: topic_id, partitions }
    }

    fn append(
        &self,
        topic: &Arc<TopicImage>,
        data: PartitionProduceData,
        header: Option<&BatchHeader>,
        options: &AppendOptions,
    ) -> Result<PartitionAppend, Failure> {
        let index = data.index;
        let partition: PartitionHandle = self.plane.partition(topic, index)?;
        let records = records_of(&data).cloned().unwrap_or_default();
        drop(data);
        // If the header is invalid, the log rejects the batch with a more precise error.
        if let Some(header) = header {
            let is_zstd = header.attributes().compression() == Ok(Codec::Zstd);
            if is_zstd && self.context.version < ZSTD_SINCE {
                return Err(ErrorCode::UnsupportedCompressionType.into());
            }
        }
        self.check_memory(header, &records)?;
        let is_transactional =
            header.is_some_and(|header| header.attributes().is_transactional() && header.has_producer_id());
        let origin = if is_transactional { self.admissions.origin(topic.id, index)? } else { options.origin };
        let batch = header.and_then(|header| Sequenced::of(header, &records));
        let first_sequence = batch.and_then(|batch| self.rejected_before(topic, index, batch));
        if first_sequence.is_some() && matches!(origin, AppendOrigin::Transaction(Some(_))) {
            // The log would take this batch if the rejected one has the sequences of an aborted transaction. librdkafka
            // would then count both as stored. With this code, clients resend them in order.
            return Err(ErrorCode::NotEnoughReplicas.into());
        }
        let first_sequence =
            if is_transactional { self.first_in_transaction(first_sequence) } else { first_sequence };
        let config = partition.log().config();
        let admitted =
            Admitted { partition, records, options: AppendOptions { first_sequence, origin, ..*options } };
        if config.schemas.is_on() && header.is_some() {
            let topic = Arc::clone(topic);
            return Ok(self.append_validated(Unchecked::new(admitted, topic, config, batch)));
        }
        Ok(PartitionAppend::Written(admitted.append()))
    }

    /// The sequence of an earlier batch that was rejected, will be resent, and must be appended before this one.
    fn rejected_before(&self, topic: &TopicImage, index: i32, batch: Sequenced) -> Option<FirstSequence> {
        let rejected = &self.plane.rejected;
        if rejected.is_empty() {
            return None;
        }
        rejected.before(&names_of(topic, index), batch, Instant::now())
    }

    /// Remembers a rejected batch that the producer will resend, or forgets it once it is appended. `topic` is the
    /// existing topic or, if there is none, the name or id in the request.
    fn note_order(
        &self,
        topic: Result<&TopicImage, &TopicKey>,
        index: i32,
        batch: Sequenced,
        outcome: &PartitionAppend,
    ) {
        let rejected = &self.plane.rejected;
        let splits = || self.context.software.has(Quirk::SplitsLargeBatches);
        let code = match outcome {
            PartitionAppend::Held(..) => return,
            PartitionAppend::Rejected(failure) => Some(failure.code),
            PartitionAppend::Written(pending) if pending.is_delayed() => Some(ErrorCode::NotLeaderOrFollower),
            PartitionAppend::Written(pending) => match pending.known() {
                // This batch waits for an earlier one, and later batches wait for that one, too.
                Some(Err(AppendFailure::Early(_))) => return,
                Some(Err(error)) => Some(append_code(error)),
                Some(Ok(_)) | None => None,
            },
        };
        match (code, topic) {
            (None, Ok(topic)) if !rejected.is_empty() => {
                rejected.forget(&names_of(topic, index), batch, Instant::now());
            }
            (Some(code), Ok(topic)) if comes_again(code, batch, splits()) => {
                // The batch goes to the topic that has the name when it is resent.
                let [_, name] = names_of(topic, index);
                rejected.remember(name, batch, Instant::now());
            }
            (Some(code), Err(key)) if comes_again(code, batch, splits()) && may_be_topic(key) => {
                let name = PartitionKey { topic: key.clone(), partition: index };
                rejected.remember(name, batch, Instant::now());
            }
            (Some(_), Ok(topic)) => rejected.give_up(&names_of(topic, index), batch, Instant::now()),
            _ => {}
        }
    }

    /// The response, if all outcomes are known or `acks` is 0.
    fn answer_now(&self, acks: Acks, written: Vec<TopicAppends>) -> Response<ProduceResponse> {
        let known = |append: PartitionAppend| match append.into_pending() {
            Err(failure) => Some(Err(failure)),
            Ok(pending) => pending.done().now_or_never().map(|known| known.map_err(Failure::from)),
        };
        let outcomes = written.into_iter().map(|topic| {
            let TopicAppends { name, id, partitions } = topic;
            let known = |(index, append)| known(append).map(|outcome| (index, outcome));
            TopicOutcomes { name, id, partitions: partitions.into_iter().filter_map(known).collect() }
        });
        self.close_or_respond(acks, outcomes.collect())
    }

    /// The response, once all outcomes are known.
    async fn answer(self, acks: Acks, written: Vec<TopicAppends>) -> Response<ProduceResponse> {
        let mut outcomes = Vec::with_capacity(written.len());
        for TopicAppends { name, id, partitions } in written {
            let mut known = Vec::with_capacity(partitions.len());
            for (index, append) in partitions {
                let outcome = match append.into_pending() {
                    Err(failure) => Err(failure),
                    Ok(pending) => pending.done().await.map_err(Failure::from),
                };
                known.push((index, outcome));
            }
            outcomes.push(TopicOutcomes { name, id, partitions: known });
        }
        self.close_or_respond(acks, outcomes)
    }

    fn close_or_respond(&self, acks: Acks, outcomes: Vec<TopicOutcomes>) -> Response<ProduceResponse> {
        if tracing::enabled!(tracing::Level::DEBUG) {
            self.log_rejections(&outcomes);
        }
        if acks != Acks::None {
            return Response::Message(self.response(outcomes));
        }
        let mut partitions = outcomes.iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|(_, outcome)| outcome.is_err()) {
            Response::CloseConnection
        } else {
            Response::NotExpected
        }
    }
}

/// A partition by topic id and by topic name, since a request may use either.
fn names_of(topic: &TopicImage, partition: i32) -> [PartitionKey; 2] {
    let name = TopicKey::Name(topic.name.as_str().into());
    [TopicKey::Id(topic.id), name].map(|topic| PartitionKey { topic, partition })
}

/// Whether a topic with this name or id could exist.
fn may_be_topic(key: &TopicKey) -> bool {
    match key {
        TopicKey::Id(id) => *id != TopicId::ZERO,
        TopicKey::Name(name) => TopicName::new(name).is_ok(),
    }
}

fn records_of(data: &PartitionProduceData) -> Option<&Bytes> {
    data.records.as_ref().and_then(|records| records.as_bytes())
}

fn header_of(records: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(records).ok()
}

#[cfg(test)]
#[path = "produce/produce_test.rs"]
mod tests;
