//! StreamsGroupHeartbeat (88): a thread of Kafka Streams joins its group, reports that it is alive, gets its tasks, or
//! leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{ApiError, GroupRequest};
use klamm_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::TopicName;

use super::disabled_reason;
use super::internal_topics::InternalTopics;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::{Cluster, is_internal};
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(super) struct StreamsGroupHeartbeatHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
    internal_topics: Arc<InternalTopics>,
}

impl StreamsGroupHeartbeatHandler {
    pub(super) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { internal_topics: Arc::new(InternalTopics::new(cluster.clone())), cluster, groups }
    }
}

impl Handler for StreamsGroupHeartbeatHandler {
    type Request = StreamsGroupHeartbeatRequest;

    const VERSIONS: VersionRange = StreamsGroupHeartbeatRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: StreamsGroupHeartbeatRequest,
    ) -> PendingResponse<StreamsGroupHeartbeatResponse> {
        let disabled =
            disabled_reason(&self.cluster).map(|reason| ApiError::new(ErrorCode::UnsupportedVersion, reason));
        if let Some(error) = disabled.or_else(|| check_topic_names(&request).err()) {
            return PendingResponse::ready(Response::Message(failed_heartbeat(error)));
        }
        let group = request.group_id.clone();
        let request = GroupRequest::StreamsHeartbeat(caller(&context), Box::new(request));
        let asked = Asked::new(&self.groups, &group, request);
        let internal_topics = self.internal_topics.clone();
        PendingResponse::later(async move {
            Response::Message(match asked.response(picked!(StreamsHeartbeat)).await {
                Ok(outcome) => internal_topics.create_missing(&context, &group, *outcome).await,
                Err(code) => failed_heartbeat(code.into()),
            })
        })
    }
}

pub(crate) fn failed_heartbeat(error: ApiError) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: error.code.code(),
        error_message: Some(error.message),
        ..StreamsGroupHeartbeatResponse::default()
    }
}

/// The topics in the request's topology, some more than once.
pub(crate) fn topic_names(request: &StreamsGroupHeartbeatRequest) -> impl Iterator<Item = &str> {
    let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let names = subtopologies.flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    });
    names.map(String::as_str)
}

/// A topology must not name a topic of the coordinators, nor one that cannot exist.
pub(crate) fn check_topic_names(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let internal: BTreeSet<&str> = topic_names(request).filter(|name| is_internal(name)).collect();
    let message = if !internal.is_empty() {
        let names = Vec::from_iter(internal).join(",");
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    } else if let Some(name) = topic_names(request).find(|name| TopicName::new(name).is_err()) {
        format!("Topic names {name} are not valid topic names.")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::StreamsInvalidTopology, message))
}
