//! DeleteTopics (20): deletes topics by name or, from version 6 on, by id (KIP-516). Each topic succeeds or fails on
//! its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::topic_reference::Reference;
use klamm_pb::controller::v1::{DeleteTopics, DeletedTopic, TopicReference};
use klamm_protocol::messages::delete_topics_request::DeleteTopicState;
use klamm_protocol::messages::delete_topics_response::DeletableTopicResult;
use klamm_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::errors::UNKNOWN_TOPIC_MESSAGE;
use crate::handlers::cluster::controller_request::{ApiError, item_result, submit};
use crate::handlers::cluster::{Cluster, timeout};
use crate::quotas::admit_mutation;

/// First version with topic ids.
const IDS_SINCE: i16 = 6;

pub(crate) struct DeleteTopicsHandler {
    cluster: Arc<Cluster>,
}

impl DeleteTopicsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for DeleteTopicsHandler {
    type Request = DeleteTopicsRequest;

    const VERSIONS: VersionRange = DeleteTopicsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: DeleteTopicsRequest,
    ) -> PendingResponse<DeleteTopicsResponse> {
        let timeout = timeout(request.timeout_ms);
        let topics = if context.version >= IDS_SINCE {
            request.topics
        } else {
            let named = |name| DeleteTopicState { name: Some(name), topic_id: Uuid::ZERO };
            request.topic_names.into_iter().map(named).collect()
        };
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let responses = delete(&cluster, &context, topics, timeout).await;
            Response::Message(DeleteTopicsResponse { throttle_time_ms: 0, responses })
        })
    }
}

/// A topic's name and id, as given in the request.
type Named = (Option<String>, Uuid);

async fn delete(
    cluster: &Arc<Cluster>,
    context: &RequestContext,
    topics: Vec<DeleteTopicState>,
    timeout: Duration,
) -> Vec<DeletableTopicResult> {
    let topics: Vec<Named> = topics.into_iter().map(|topic| (topic.name, topic.topic_id)).collect();
    let image = cluster.metadata.image();
    let mut times = BTreeMap::<Named, usize>::new();
    for named in &topics {
        *times.entry(named.clone()).or_default() += 1;
    }
    let (mut results, mut wanted) = (Vec::new(), Vec::new());
    for named in topics {
        // A topic that occurs twice gets one result.
        let Some(times) = times.remove(&named) else { continue };
        let within_quota =
            |reference| admit_mutation(context, || partition_count(cluster, &named)).map(|()| reference);
        match reference(&image, &named, times).and_then(within_quota) {
            Ok(reference) => wanted.push((named, reference)),
            Err(rejected) => results.push(error_result(named, rejected)),
        }
    }
    for result in submit_topics(cluster, wanted, timeout).await {
        results.push(DeletableTopicResult {
            topic_id: image.public_id(result.topic_id.into()).into(),
            ..result
        });
    }
    results
}

fn partition_count(cluster: &Cluster, (name, id): &Named) -> usize {
    match name {
        Some(name) => cluster.partition_count(name).unwrap_or(0),
        None => cluster
            .metadata
            .image()
            .topic_by_public_id((*id).into())
            .map_or(0, |topic| topic.partitions().count()),
    }
}

fn reference(image: &MetadataImage, (name, id): &Named, times: usize) -> Result<Reference, ApiError> {
    let rejected = |reason: &str| Err(ApiError::new(ErrorCode::InvalidRequest, reason));
    match (name, id.is_zero()) {
        (None, true) => rejected("Neither topic name nor id were specified."),
        (Some(_), false) => rejected("You may not specify both topic name and topic id."),
        (Some(_), true) if times > 1 => rejected("Duplicate topic name."),
        (None, false) if times > 1 => rejected("Duplicate topic id."),
        (Some(name), true) => Ok(Reference::Name(name.clone())),
        (None, false) => {
            let stored = image.stored_id((*id).into());
            if image.public_id(stored).0 != id.0 {
                return Err(ApiError::plain(ErrorCode::UnknownTopicId));
            }
            Ok(Reference::TopicId(stored.0.to_vec().into()))
        }
    }
}

async fn submit_topics(
    cluster: &Arc<Cluster>,
    wanted: Vec<(Named, Reference)>,
    timeout: Duration,
) -> Vec<DeletableTopicResult> {
    if wanted.is_empty() {
        return Vec::new();
    }
    let (named, topics): (Vec<_>, Vec<_>) = wanted.into_iter().unzip();
    let topics = topics.into_iter().map(|reference| TopicReference { reference: Some(reference) }).collect();
    let change = Change::DeleteTopics(DeleteTopics { topics });
    let outcome = submit(cluster, change, timeout).await.and_then(|outcome| match outcome {
        Outcome::DeleteTopics(outcome) if outcome.topics.len() == named.len() => Ok(outcome.topics),
        _ => Err(ApiError::unexpected_outcome()),
    });
    match outcome {
        Ok(topics) => named.into_iter().zip(topics).map(|(named, topic)| result(named, topic)).collect(),
        Err(rejected) => named.into_iter().map(|named| error_result(named, rejected.clone())).collect(),
    }
}

fn result(named: Named, topic: DeletedTopic) -> DeletableTopicResult {
    match item_result(topic.refusal) {
        Err(ApiError { code: code @ ErrorCode::UnknownTopicOrPartition, .. }) => {
            error_result(named, ApiError::new(code, UNKNOWN_TOPIC_MESSAGE))
        }
        Err(rejected) => error_result(named, rejected),
        Ok(()) => DeletableTopicResult {
            name: Some(topic.name),
            topic_id: <[u8; 16]>::try_from(&topic.topic_id[..]).map_or(named.1, Uuid),
            ..DeletableTopicResult::default()
        },
    }
}

fn error_result((name, topic_id): Named, rejected: ApiError) -> DeletableTopicResult {
    DeletableTopicResult { name, topic_id, error_code: rejected.code.code(), error_message: rejected.message }
}

#[cfg(test)]
mod tests {
    use klamm_pb::controller::v1::{DeleteTopicsOutcome, RequestError};

    use super::*;
    use crate::fixtures::cluster::{TestCluster, answer, context_of, timed_out};

    fn ask(test: &Arc<TestCluster>, version: i16, request: DeleteTopicsRequest) -> Vec<DeletableTopicResult> {
        let handler = DeleteTopicsHandler::new(test.cluster());
        answer(handler.handle(context_of::<DeleteTopicsRequest>(version), request)).responses
    }

    fn names(names: &[&str]) -> DeleteTopicsRequest {
        let topic_names = names.iter().map(|name| (*name).to_owned()).collect();
        DeleteTopicsRequest { topic_names, timeout_ms: 500, ..DeleteTopicsRequest::default() }
    }

    fn deleted(name: &str, id: u8) -> DeletedTopic {
        DeletedTopic { name: name.to_owned(), topic_id: vec![id; 16].into(), ..DeletedTopic::default() }
    }

    fn rejected(code: ErrorCode) -> DeletedTopic {
        let rejection = RequestError { code: i32::from(code.code()), message: String::new() };
        DeletedTopic { refusal: Some(rejection), ..DeletedTopic::default() }
    }

    fn reported(results: &[DeletableTopicResult]) -> Vec<(Option<&str>, Uuid, i16)> {
        results.iter().map(|r| (r.name.as_deref(), r.topic_id, r.error_code)).collect()
    }

    #[test]
    fn topics_are_deleted_by_name_and_waited_for() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let topics = vec![deleted("a", 7), rejected(unknown)];
        test.reply(Ok(Outcome::DeleteTopics(DeleteTopicsOutcome { topics })));
        let results = ask(&test, 1, names(&["a", "b"]));
        assert_eq!(
            reported(&results),
            [(Some("a"), Uuid([7; 16]), 0), (Some("b"), Uuid::ZERO, unknown.code())]
        );
        assert_eq!(results[1].error_message.as_deref(), Some(UNKNOWN_TOPIC_MESSAGE));
        assert_eq!(test.asked.lock()[0].1, Duration::from_millis(500));
        assert_eq!(test.waited.lock().len(), 1);
    }

    #[test]
    fn topics_are_deleted_by_id_and_malformed_ones_are_not_passed_on() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let state = |name: Option<&str>, id: u8| DeleteTopicState {
            name: name.map(str::to_owned),
            topic_id: Uuid([id; 16]),
        };
        let topics = vec![
            state(None, 7),
            state(None, 0),
            state(Some("x"), 9),
            state(None, 8),
            state(None, 8),
            state(Some("twice"), 0),
            state(Some("twice"), 0),
        ];
        let outcome = DeleteTopicsOutcome { topics: vec![deleted("seven", 7)] };
        test.reply(Ok(Outcome::DeleteTopics(outcome)));
        let results = ask(&test, 6, DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() });
        let invalid = ErrorCode::InvalidRequest.code();
        assert_eq!(
            reported(&results),
            [
                (None, Uuid::ZERO, invalid),
                (Some("x"), Uuid([9; 16]), invalid),
                (None, Uuid([8; 16]), invalid),
                (Some("twice"), Uuid::ZERO, invalid),
                (Some("seven"), Uuid([7; 16]), 0),
            ]
        );
        let [Change::DeleteTopics(change)] = &test.changes()[..] else { panic!("one change") };
        assert_eq!(
            change.topics,
            [TopicReference { reference: Some(Reference::TopicId(vec![7; 16].into())) }]
        );
    }

    #[test]
    fn no_answer_refuses_every_topic() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        test.reply(Err(timed_out()));
        let results = ask(&test, 5, names(&["a", "b"]));
        assert!(results.iter().all(|r| r.error_code == ErrorCode::RequestTimedOut.code()));
        // An outcome for the wrong number of topics is an error.
        test.reply(Ok(Outcome::DeleteTopics(DeleteTopicsOutcome { topics: vec![deleted("a", 7)] })));
        let results = ask(&test, 5, names(&["a", "b"]));
        assert!(results.iter().all(|r| r.error_code == ErrorCode::UnknownServerError.code()));
    }

    #[test]
    fn nothing_is_asked_for_no_topics() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        assert!(ask(&test, 5, names(&[])).is_empty());
        assert!(test.changes().is_empty());
    }
}
