//! OffsetCommit (8): commits offsets of a group.
//!
//! Partitions that do not exist are rejected here, one by one; the group's coordinator handles the others.

use std::collections::HashMap;
use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use klamm_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};
use klamm_types::{PartitionId, TopicId, TopicName};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{Asked, caller, is_fenced, picked};

/// First version with topic ids instead of names (KIP-848).
const IDS_SINCE: i16 = 10;

pub(crate) struct OffsetCommitHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl OffsetCommitHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { cluster, groups }
    }
}

impl Handler for OffsetCommitHandler {
    type Request = OffsetCommitRequest;

    const VERSIONS: VersionRange = OffsetCommitRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        mut request: OffsetCommitRequest,
    ) -> PendingResponse<OffsetCommitResponse> {
        let image = self.cluster.metadata.image();
        let mut outline = divide(&image, context.version, &mut request);
        let group = request.group_id.clone();
        let sender = outline
            .rejections()
            .next()
            .is_some()
            .then(|| (Arc::clone(&self.groups), request.member_id.clone()));
        let has_partitions = !request.topics.is_empty();
        let commit = GroupRequest::CommitOffsets(caller(&context), request);
        let asked = has_partitions.then(|| Asked::new(&self.groups, &group, commit));
        PendingResponse::later(async move {
            if let Some((groups, member)) = sender
                && is_fenced(&*groups, &group, &member).await
            {
                outline.rejections().for_each(|code| *code = ErrorCode::UnknownMemberId);
            }
            let committed = match asked {
                Some(asked) => asked.response(picked!(CommitOffsets)).await,
                None => Ok(OffsetCommitResponse::default()),
            };
            let response = match committed {
                Ok(committed) => outline.response(&codes(committed), ErrorCode::UnknownServerError),
                Err(code) => outline.response(&HashMap::new(), code),
            };
            Response::Message(response)
        })
    }
}

/// Error codes by topic name and partition.
type Codes = HashMap<(String, i32), i16>;

/// The topics of a request in order, with the error codes of partitions that do not exist.
struct Outline(Vec<TopicOutline>);

struct TopicOutline {
    name: String,
    id: Uuid,
    partitions: Vec<(i32, Option<ErrorCode>)>,
}

/// Removes the partitions that do not exist from `request`.
fn divide(image: &MetadataImage, version: i16, request: &mut OffsetCommitRequest) -> Outline {
    let is_member = request.generation_id_or_member_epoch >= 0;
    let mut outline = Vec::new();
    for topic in &mut request.topics {
        let (known, code) = match version >= IDS_SINCE {
            true => (image.topic_by_public_id(TopicId::from(topic.topic_id)), ErrorCode::UnknownTopicId),
            false => {
                let name = TopicName::new(&topic.name).ok();
                let known = name.and_then(|name| image.topics.topic_by_name(&name));
                (known, ErrorCode::UnknownTopicOrPartition)
            }
        };
        let id = known.map_or(topic.topic_id, |known| image.public_id(known.id).into());
        if let Some(known) = known {
            topic.name = known.name.to_string();
            topic.topic_id = known.id.into();
        }
        let rejection = |index: i32| {
            let Some(known) = known else { return Some(code) };
            let is_in = |topic: &TopicImage| topic.partition(PartitionId(index)).is_some();
            // Java retries a member's commit of a deleted topic's partition for minutes, and reads nothing meanwhile.
            let is_known = is_in(known) || (is_member && image.deleted_namesake(known).is_some_and(is_in));
            (!is_known).then_some(ErrorCode::UnknownTopicOrPartition)
        };
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let partitions = indexes.map(|partition| (partition, rejection(partition))).collect();
        outline.push(TopicOutline { name: topic.name.clone(), id, partitions });
        topic.partitions.retain(|partition| rejection(partition.partition_index).is_none());
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    Outline(outline)
}

fn codes(response: OffsetCommitResponse) -> Codes {
    let topics = response.topics.into_iter();
    let codes = topics.flat_map(|OffsetCommitResponseTopic { name, partitions, .. }| {
        partitions
            .into_iter()
            .map(move |partition| ((name.clone(), partition.partition_index), partition.error_code))
    });
    codes.collect()
}

impl Outline {
    /// The codes of the partitions that do not exist.
    fn rejections(&mut self) -> impl Iterator<Item = &mut ErrorCode> {
        self.0.iter_mut().flat_map(|topic| &mut topic.partitions).filter_map(|(_, code)| code.as_mut())
    }

    /// The response: partitions that exist get their code from `codes`, or `otherwise`.
    fn response(self, codes: &Codes, otherwise: ErrorCode) -> OffsetCommitResponse {
        let topics = self.0.into_iter().map(|TopicOutline { name, id, partitions }| {
            let code = |index: i32| codes.get(&(name.clone(), index)).copied().unwrap_or(otherwise.code());
            let partitions = partitions.into_iter().map(|(partition_index, rejected)| {
                let error_code = rejected.map_or_else(|| code(partition_index), ErrorCode::code);
                OffsetCommitResponsePartition { partition_index, error_code }
            });
            let partitions = partitions.collect();
            OffsetCommitResponseTopic { name, topic_id: id, partitions }
        });
        OffsetCommitResponse { throttle_time_ms: 0, topics: topics.collect() }
    }
}

#[cfg(test)]
#[path = "offset_commit_test.rs"]
mod tests;
