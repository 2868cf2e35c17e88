//! Creates the repartition topics and changelog topics that a Streams group lacks, as the member that sent a heartbeat.
//!
//! A failure does not fail the heartbeat. It is appended to the status that names the missing topics, which the client
//! logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::Deadline;
use klamm_coordinator::group::{MISSING_INTERNAL_TOPICS, StreamsHeartbeatOutcome};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics_request::CreatableTopic;
use klamm_protocol::messages::{CreateTopicsRequest, StreamsGroupHeartbeatResponse};
use klamm_security::{Operation, ResourcePattern, ResourceType};
use parking_lot::Mutex;

use crate::audit::shortened;
use crate::dispatch::context::RequestContext;
use crate::handlers::cluster::{Cluster, timeout};
use crate::handlers::topics::create_topics;

/// How long a heartbeat waits for the controller. A creation that takes longer goes on.
const CREATION_WAIT_MAX_MS: i32 = 1_000;
/// The most groups with an attempt at a time. Others have to send another heartbeat.
const ATTEMPTS_MAX: usize = 1_000;
/// The most topics that a status names.
const NAMES_MAX: usize = 3;

pub(super) struct InternalTopics {
    cluster: Arc<Cluster>,
    /// By group, so that many members create their topics only once.
    attempts: Mutex<BTreeMap<String, Attempt>>,
}

/// A creation that is in progress or has failed.
struct Attempt {
    /// When the next one may start.
    end: Deadline,
    failure: Option<String>,
}

impl InternalTopics {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, attempts: Mutex::default() }
    }

    /// Creates the topics that `outcome` lists, and returns its response.
    pub(super) async fn create_missing(
        &self,
        context: &RequestContext,
        group: &str,
        outcome: StreamsHeartbeatOutcome,
    ) -> StreamsGroupHeartbeatResponse {
        let StreamsHeartbeatOutcome { mut response, missing_topics } = outcome;
        if missing_topics.is_empty() {
            return response;
        }
        let problem = match denial(context, &missing_topics) {
            Some(denial) => Some(denial),
            None => {
                self.attempt(context, group, &missing_topics, timeout(response.heartbeat_interval_ms) * 2)
                    .await
            }
        };
        let status =
            response.status.iter_mut().flatten().find(|status| status.status_code == MISSING_INTERNAL_TOPICS);
        if let Some((status, problem)) = status.zip(problem) {
            status.status_detail = format!("{}; {problem}", status.status_detail);
        }
        response
    }

    /// Creates `topics`, unless the group has an attempt in progress or one that failed within the last
    /// `backoff`. Returns the reason for a failure, either of this attempt or of that earlier one.
    async fn attempt(
        &self,
        context: &RequestContext,
        group: &str,
        topics: &[CreatableTopic],
        backoff: Duration,
    ) -> Option<String> {
        {
            let mut attempts = self.attempts.lock();
            attempts.retain(|_, attempt| !attempt.end.is_over());
            if attempts.contains_key(group) || attempts.len() >= ATTEMPTS_MAX {
                return attempts.get(group)?.failure.clone();
            }
            let end = Deadline::after(timeout(CREATION_WAIT_MAX_MS));
            attempts.insert(group.to_owned(), Attempt { end, failure: None });
        }
        let request = CreateTopicsRequest {
            topics: topics.to_vec(),
            timeout_ms: CREATION_WAIT_MAX_MS,
            validate_only: false,
        };
        let results = create_topics::create(&self.cluster, context, request).await;
        let exists = [ErrorCode::None.code(), ErrorCode::TopicAlreadyExists.code()];
        let failed = results.iter().filter(|result| !exists.contains(&result.error_code)).take(NAMES_MAX);
        let failed: Vec<String> = failed
            .map(|result| {
                format!(
                    "{} ({})",
                    result.name,
                    shortened(result.error_message.as_deref().unwrap_or_default())
                )
            })
            .collect();
        let mut attempts = self.attempts.lock();
        if failed.is_empty() {
            attempts.remove(group);
            return None;
        }
        let failure = Some(format!("Creation failed: {}.", failed.join(", ")));
        attempts
            .insert(group.to_owned(), Attempt { end: Deadline::after(backoff), failure: failure.clone() });
        failure
    }
}

/// The client needs CREATE on the cluster or on all of `topics`. Otherwise none is created.
fn denial(context: &RequestContext, topics: &[CreatableTopic]) -> Option<String> {
    let access = context.access.as_ref()?;
    if access.sees(Operation::Create, ResourceType::Cluster, ResourcePattern::CLUSTER) {
        return None;
    }
    let names = topics.iter().map(|topic| topic.name.as_str());
    let denied: Vec<&str> =
        names.filter(|name| !access.topic(Operation::Create, name)).take(NAMES_MAX).collect();
    (!denied.is_empty()).then(|| format!("Unauthorized to CREATE on topics {}.", denied.join(", ")))
}
