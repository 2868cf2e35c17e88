//! CreateTopics (19): creates topics. Each topic succeeds or fails on its own.
//!
//! Errors that can be found in the request alone are returned here, all others by the controller. From version 5 on,
//! the response has the partition count, replication factor and settings of each new topic (KIP-525).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::keys;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::{ConfigEntry, CreateTopics, CreatedTopic, NewTopic, ReplicaAssignment};
use klamm_protocol::messages::create_topics_request::CreatableTopic;
use klamm_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use klamm_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::{ApiError, item_result, submit};
use crate::handlers::cluster::{Cluster, METADATA_TOPIC, timeout};
use crate::handlers::configs::view::ConfigView;
use crate::quotas::admit_mutation;

pub(crate) struct CreateTopicsHandler {
    cluster: Arc<Cluster>,
}

impl CreateTopicsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for CreateTopicsHandler {
    type Request = CreateTopicsRequest;

    const VERSIONS: VersionRange = CreateTopicsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: CreateTopicsRequest,
    ) -> PendingResponse<CreateTopicsResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let topics = create(&cluster, &context, request).await;
            Response::Message(CreateTopicsResponse { throttle_time_ms: 0, topics })
        })
    }
}

pub(crate) async fn create(
    cluster: &Arc<Cluster>,
    context: &RequestContext,
    request: CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let timeout = timeout(request.timeout_ms);
    let (validate_only, details) = (request.validate_only, context.version >= 5);
    let within_quota = |topic: NewTopic| {
        admit_mutation(context, || if validate_only { 0 } else { new_partitions(cluster, &topic) })?;
        Ok(topic)
    };
    let mut named = BTreeMap::<String, usize>::new();
    for topic in &request.topics {
        *named.entry(topic.name.clone()).or_default() += 1;
    }
    let (mut results, mut wanted) = (Vec::new(), Vec::new());
    for topic in request.topics {
        // A name that occurs twice gets one result.
        let Some(times) = named.remove(&topic.name) else { continue };
        let name = topic.name.clone();
        match new_topic(cluster, topic, times).and_then(within_quota) {
            Ok(topic) => wanted.push(topic),
            Err(rejected) => results.push(error_result(name, rejected)),
        }
    }
    results.extend(submit_topics(cluster, wanted, validate_only, timeout, details).await);
    results
}

fn new_partitions(cluster: &Cluster, topic: &NewTopic) -> usize {
    let asked = match topic.partitions {
        _ if cluster.partition_count(&topic.name).is_some() => 0,
        _ if !topic.assignments.is_empty() => return topic.assignments.len(),
        -1 => cluster.settings.get(keys::NUM_PARTITIONS),
        count => count.into(),
    };
    usize::try_from(asked).unwrap_or(0)
}

/// Converts a topic whose name occurs `times` times in the request.
///
/// # Errors
/// If the request itself is invalid.
fn new_topic(cluster: &Cluster, topic: CreatableTopic, times: usize) -> Result<NewTopic, ApiError> {
    if times > 1 {
        return Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."));
    }
    if topic.name == METADATA_TOPIC {
        let reason = format!("{METADATA_TOPIC} belongs to the cluster itself");
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, reason));
    }
    let assignments = topic.assignments.into_iter();
    let assignments =
        assignments.map(|a| ReplicaAssignment { partition_id: a.partition_index, replicas: a.broker_ids });
    let mut configs = Vec::with_capacity(topic.configs.len());
    for config in topic.configs {
        let Some(mut value) = config.value else {
            let reason = format!("Null value not supported for topic configs: {}", config.name);
            return Err(ApiError::new(ErrorCode::InvalidConfig, reason));
        };
        if config.name == klamm_types::RECOVERY_SOURCE
            && let Ok(source) = value.parse()
        {
            value = cluster.metadata.image().stored_id(source).to_string();
        }
        configs.push(ConfigEntry { key: config.name, value });
    }
    Ok(NewTopic {
        name: topic.name,
        partitions: topic.num_partitions,
        replication_factor: i32::from(topic.replication_factor),
        assignments: assignments.collect(),
        configs,
        ..NewTopic::default()
    })
}

async fn submit_topics(
    cluster: &Arc<Cluster>,
    topics: Vec<NewTopic>,
    validate_only: bool,
    timeout: Duration,
    details: bool,
) -> Vec<CreatableTopicResult> {
    if topics.is_empty() {
        return Vec::new();
    }
    let asked: Vec<_> = topics.iter().map(|topic| (topic.name.clone(), topic.configs.clone())).collect();
    let change = Change::CreateTopics(CreateTopics { topics, validate_only });
    let outcome = submit(cluster, change, timeout).await.and_then(|outcome| match outcome {
        Outcome::CreateTopics(outcome) if outcome.topics.len() == asked.len() => Ok(outcome.topics),
        _ => Err(ApiError::unexpected_outcome()),
    });
    match outcome {
        Ok(topics) => {
            let configs = ConfigView::of(cluster);
            let reported = topics.into_iter().zip(asked);
            reported
                .map(|(topic, (name, own))| {
                    let replicas = usize::try_from(topic.replication_factor).unwrap_or(1);
                    let configs = details.then(|| configs.created_topic(&own, replicas));
                    result(name, topic, configs)
                })
                .collect()
        }
        Err(rejected) => asked.into_iter().map(|(name, _)| error_result(name, rejected.clone())).collect(),
    }
}

fn result(
    name: String,
    topic: CreatedTopic,
    configs: Option<Vec<CreatableTopicConfigs>>,
) -> CreatableTopicResult {
    if let Err(mut rejected) = item_result(topic.refusal) {
        if rejected.code == ErrorCode::TopicAlreadyExists {
            // Scripts search for this message.
            rejected.message = Some(format!("Topic '{name}' already exists."));
        }
        return error_result(name, rejected);
    }
    CreatableTopicResult {
        name,
        error_message: None,
        topic_id: <[u8; 16]>::try_from(&topic.topic_id[..]).map_or(Uuid::ZERO, Uuid),
        num_partitions: topic.partitions,
        replication_factor: i16::try_from(topic.replication_factor).unwrap_or(i16::MAX),
        configs: Some(configs.unwrap_or_default()),
        ..CreatableTopicResult::default()
    }
}

fn error_result(name: String, rejected: ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code: rejected.code.code(),
        error_message: rejected.message,
        ..CreatableTopicResult::default()
    }
}

#[cfg(test)]
#[path = "create_topics_test.rs"]
mod tests;
