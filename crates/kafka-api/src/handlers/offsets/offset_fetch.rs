//! OffsetFetch (9): the committed offsets of groups.
//!
//! Version 8 requests many groups at once (KIP-709), and version 10 uses topic ids. Internally, a request of any
//! version is a list of groups.

use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::{CoordinatorError, Groups};
use klamm_coordinator::group::{Caller, GroupQuery, GroupRequest, GroupResponse};
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use klamm_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::Operation;
use klamm_types::{TopicId, TopicName};

use crate::authorization::{AccessCheck, remove_denied};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{caller, coordinator_code};

/// First version with an error code for the whole group; before, every partition has it.
const GROUP_ERROR_SINCE: i16 = 2;
/// First version with many groups per request.
const GROUPS_SINCE: i16 = 8;
/// First version with topic ids instead of names.
const IDS_SINCE: i16 = 10;

pub(crate) struct OffsetFetchHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl OffsetFetchHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { cluster, groups }
    }
}

impl Handler for OffsetFetchHandler {
    type Request = OffsetFetchRequest;

    const VERSIONS: VersionRange = OffsetFetchRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: OffsetFetchRequest,
    ) -> PendingResponse<OffsetFetchResponse> {
        let version = context.version;
        let caller = caller(&context);
        let require_stable = request.require_stable;
        let wanted = wanted_groups(version, request);
        let fetched = wanted.into_iter().map(|group| {
            let cluster = self.cluster.clone();
            let groups = self.groups.clone();
            let caller = caller.clone();
            let access = context.access.clone();
            let fetch = GroupFetch { cluster, groups, caller, access, require_stable };
            fetch.run(group)
        });
        let fetched = join_all(fetched);
        PendingResponse::later(async move { Response::Message(response(version, fetched.await)) })
    }
}

/// The groups of a request of any version.
fn wanted_groups(version: i16, request: OffsetFetchRequest) -> Vec<OffsetFetchRequestGroup> {
    if version >= GROUPS_SINCE {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    vec![OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() }]
}

struct GroupFetch {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
    caller: Caller,
    access: Option<Arc<AccessCheck>>,
    require_stable: bool,
}

impl GroupFetch {
    /// Fetches the offsets that the client may see.
    async fn run(mut self, mut group: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let Some(access) = self.access.take() else { return self.run_unchecked(group).await };
        let group_id = group.group_id.clone();
        if !access.group(Operation::Describe, &group_id) {
            let topics = group.topics.unwrap_or_default();
            return OffsetFetchResponseGroup {
                group_id,
                ..rejected(ErrorCode::GroupAuthorizationFailed, topics)
            };
        }
        let wants_all = group.topics.is_none();
        let hidden = group.topics.as_mut().map(|topics| {
            remove_denied(topics, |topic| {
                access.named_topic(Operation::Describe, &topic.name, topic.topic_id)
            })
        });
        let mut response = self.run_unchecked(group).await;
        response.topics.retain(|topic| !wants_all || access.sees_topic(&topic.name));
        let hidden = hidden.unwrap_or_default();
        let hidden = hidden.iter().map(|topic| without_offsets(topic, ErrorCode::TopicAuthorizationFailed));
        response.topics.extend(hidden);
        response
    }

    async fn run_unchecked(self, mut group: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let by_id = self.caller.version >= IDS_SINCE;
        let image = self.cluster.metadata.image();
        let unknown =
            group.topics.as_mut().map(|topics| name_topics(&image, by_id, topics)).unwrap_or_default();
        let group_id = group.group_id.clone();
        let wanted = group.topics.clone();
        let mut response = match self.fetch(group).await {
            Ok(response) => response,
            Err(code) => rejected(code, wanted.unwrap_or_default()),
        };
        response.group_id = group_id;
        if by_id {
            response.topics.retain_mut(|topic| identify(&image, topic));
            response.topics.extend(unknown);
        }
        response
    }

    async fn fetch(&self, group: OffsetFetchRequestGroup) -> Result<OffsetFetchResponseGroup, ErrorCode> {
        let group_id = group.group_id.clone();
        let caller = self.caller.clone();
        let response = if self.require_stable {
            self.groups.request(&group_id, GroupRequest::FetchStableOffsets(caller, group), None).done().await
        } else {
            self.groups.query(&group_id, GroupQuery::FetchOffsets(caller, group)).await
        };
        match response {
            Ok(GroupResponse::FetchOffsets(response)) => Ok(response),
            Ok(_) => Err(ErrorCode::UnknownServerError),
            // Clients do not retry COORDINATOR_NOT_AVAILABLE here (KAFKA-17267).
            Err(CoordinatorError::NotAvailable | CoordinatorError::TimedOut) => {
                Err(ErrorCode::NotCoordinator)
            }
            Err(error) => Err(coordinator_code(error)),
        }
    }
}

/// Sets the name and id of each topic. Removes topics with an unknown id, and returns the responses for them.
fn name_topics(
    image: &MetadataImage,
    by_id: bool,
    topics: &mut Vec<OffsetFetchRequestTopics>,
) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    topics.retain_mut(|topic| {
        if !by_id {
            // A topic that no longer exists may still have offsets.
            let name = TopicName::new(&topic.name).ok();
            let known = name.and_then(|name| image.topics.topic_by_name(&name));
            topic.topic_id = known.map_or(TopicId::ZERO, |known| known.id).into();
            return true;
        }
        match image.topic_by_public_id(TopicId::from(topic.topic_id)) {
            Some(known) => {
                topic.name = known.name.to_string();
                topic.topic_id = known.id.into();
            }
            None => unknown.push(without_offsets(topic, ErrorCode::UnknownTopicId)),
        }
        !topic.name.is_empty()
    });
    unknown
}

/// Sets the topic's public id. Returns `false` if the topic does not exist.
fn identify(image: &MetadataImage, topic: &mut OffsetFetchResponseTopics) -> bool {
    if topic.topic_id.is_zero() {
        let name = TopicName::new(&topic.name).ok();
        let known = name.and_then(|name| image.topics.topic_by_name(&name));
        topic.topic_id = known.map_or(TopicId::ZERO, |known| known.id).into();
    }
    topic.topic_id = image.public_id(topic.topic_id.into()).into();
    !topic.topic_id.is_zero()
}

fn without_offsets(topic: &OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics {
    let partition = |index: &i32| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: code.code(),
    };
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(partition).collect(),
    }
}

/// The response for a group that failed. Its partitions have the error code, too, since version 1 has no other field
/// for it.
fn rejected(code: ErrorCode, topics: Vec<OffsetFetchRequestTopics>) -> OffsetFetchResponseGroup {
    let topics = topics.iter().map(|topic| without_offsets(topic, code));
    OffsetFetchResponseGroup {
        topics: topics.collect(),
        error_code: code.code(),
        ..OffsetFetchResponseGroup::default()
    }
}

fn response(version: i16, mut groups: Vec<OffsetFetchResponseGroup>) -> OffsetFetchResponse {
    if version >= GROUP_ERROR_SINCE {
        for group in groups.iter_mut().filter(|group| group.error_code != ErrorCode::None.code()) {
            group.topics.clear();
        }
    }
    if version >= GROUPS_SINCE {
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }
    let group = groups.pop().unwrap_or_default();
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(single).collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}

fn single(partition: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}

#[cfg(test)]
#[path = "offset_fetch_test.rs"]
mod tests;
