//! OffsetDelete (47): deletes the committed offsets of a group for some partitions (KIP-496).

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use klamm_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use klamm_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::TopicName;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(crate) struct OffsetDeleteHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl OffsetDeleteHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { cluster, groups }
    }
}

impl Handler for OffsetDeleteHandler {
    type Request = OffsetDeleteRequest;

    const VERSIONS: VersionRange = OffsetDeleteRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        mut request: OffsetDeleteRequest,
    ) -> PendingResponse<OffsetDeleteResponse> {
        let image = self.cluster.metadata.image();
        let exists = |topic: &OffsetDeleteRequestTopic| {
            TopicName::new(&topic.name).is_ok_and(|name| image.topics.topic_by_name(&name).is_some())
        };
        let (existing, unknown): (Vec<_>, Vec<_>) = request.topics.into_iter().partition(exists);
        request.topics = existing;
        let group = request.group_id.clone();
        // Even without any topic, the coordinator checks whether the group exists.
        let asked = Asked::new(&self.groups, &group, GroupRequest::DeleteOffsets(caller(&context), request));
        PendingResponse::later(async move {
            let response = asked.response(picked!(DeleteOffsets)).await;
            let mut response = response.unwrap_or_else(|code| OffsetDeleteResponse {
                error_code: code.code(),
                ..OffsetDeleteResponse::default()
            });
            if response.error_code == ErrorCode::None.code() {
                response.topics.extend(unknown.into_iter().map(rejected));
            }
            Response::Message(response)
        })
    }
}

fn rejected(topic: OffsetDeleteRequestTopic) -> OffsetDeleteResponseTopic {
    let error_code = ErrorCode::UnknownTopicOrPartition.code();
    let partitions = topic.partitions.iter().map(|partition| OffsetDeleteResponsePartition {
        partition_index: partition.partition_index,
        error_code,
    });
    OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
}
