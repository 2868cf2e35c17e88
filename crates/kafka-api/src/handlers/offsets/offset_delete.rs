//! OffsetDelete (47): deletes the committed offsets of a group for some partitions (KIP-496).

use std::collections::HashMap;
use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use klamm_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use klamm_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{PartitionId, TopicName};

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
        let mut unknown = Vec::new();
        for topic in &mut request.topics {
            let known = TopicName::new(&topic.name).ok().and_then(|name| image.topics.topic_by_name(&name));
            let is_unknown = |asked: &mut OffsetDeleteRequestPartition| {
                known.is_none_or(|known| known.partition(PartitionId(asked.partition_index)).is_none())
            };
            let partitions: Vec<_> = topic.partitions.extract_if(.., is_unknown).collect();
            if !partitions.is_empty() {
                unknown.push(OffsetDeleteRequestTopic { name: topic.name.clone(), partitions });
            }
        }
        request.topics.retain(|topic| !topic.partitions.is_empty());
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
                let places: HashMap<_, _> =
                    response.topics.iter().enumerate().map(|(at, topic)| (topic.name.clone(), at)).collect();
                for topic in unknown.into_iter().map(rejected) {
                    match places.get(&topic.name).and_then(|at| response.topics.get_mut(*at)) {
                        Some(listed) => listed.partitions.extend(topic.partitions),
                        None => response.topics.push(topic),
                    }
                }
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
