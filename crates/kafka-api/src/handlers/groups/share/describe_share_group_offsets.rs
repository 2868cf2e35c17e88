//! DescribeShareGroupOffsets (90): the start offsets and lags of share groups.
//!
//! A partition without state has -1 for both, and no error. A group that is named twice is described once.

use std::collections::{BTreeMap, BTreeSet};

use klamm_broker_coordinators::ShareOffset;
use klamm_coordinator::group::PartitionsByTopic;
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as AskedGroup, DescribeShareGroupOffsetsRequestTopic as AskedTopic,
};
use klamm_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use klamm_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{PartitionId, TopicId};

use super::{ShareGroups, message, topic};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::coordinator_code;

pub(super) struct DescribeShareGroupOffsetsHandler(pub(super) ShareGroups);

impl Handler for DescribeShareGroupOffsetsHandler {
    type Request = DescribeShareGroupOffsetsRequest;

    const VERSIONS: VersionRange = DescribeShareGroupOffsetsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        mut request: DescribeShareGroupOffsetsRequest,
    ) -> PendingResponse<DescribeShareGroupOffsetsResponse> {
        let mut seen = BTreeSet::new();
        request.groups.retain(|group| seen.insert(group.group_id.clone()));
        let share = self.0.clone();
        PendingResponse::later(async move {
            let mut groups = Vec::new();
            for AskedGroup { group_id, topics } in request.groups {
                let (topics, code) = match describe(&share, &group_id, topics).await {
                    Ok(topics) => (topics, ErrorCode::None),
                    Err(code) => (Vec::new(), code),
                };
                groups.push(Group {
                    group_id,
                    topics,
                    error_code: code.code(),
                    error_message: message(code),
                });
            }
            Response::Message(DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups })
        })
    }
}

/// Describes the topics `asked`, or else all that have state.
async fn describe(
    share: &ShareGroups,
    group: &str,
    asked: Option<Vec<AskedTopic>>,
) -> Result<Vec<Topic>, ErrorCode> {
    share.check_enabled()?;
    let image = share.cluster.metadata.image();
    let partitions = asked.as_deref().map(|asked| by_topic_id(&image, asked));
    let offsets = share.groups.share_offsets(group, partitions).await.map_err(coordinator_code)?;
    let asked = asked.unwrap_or_else(|| by_name(&image, offsets.keys()));
    let topics = asked.into_iter().map(|AskedTopic { topic_name, partitions }| {
        let id = topic(&image, &topic_name).map_or(TopicId::ZERO, |topic| topic.id);
        let partitions =
            partitions.into_iter().map(|index| partition(index, offsets.get(&(id, PartitionId(index)))));
        Topic { topic_name, topic_id: image.public_id(id).into(), partitions: partitions.collect() }
    });
    Ok(topics.collect())
}

fn by_topic_id(image: &MetadataImage, asked: &[AskedTopic]) -> PartitionsByTopic {
    let mut topics = PartitionsByTopic::new();
    for asked in asked {
        if let Some(topic) = topic(image, &asked.topic_name) {
            topics.entry(topic.id).or_default().extend(asked.partitions.iter().copied().map(PartitionId));
        }
    }
    topics.values_mut().for_each(|partitions| partitions.sort_unstable());
    topics
}

fn by_name<'a>(
    image: &MetadataImage,
    partitions: impl Iterator<Item = &'a (TopicId, PartitionId)>,
) -> Vec<AskedTopic> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (id, partition) in partitions {
        if let Some(topic) = image.topics.topic(*id) {
            topics.entry(topic.name.as_str()).or_default().push(partition.0);
        }
    }
    topics
        .into_iter()
        .map(|(name, partitions)| AskedTopic { topic_name: name.to_owned(), partitions })
        .collect()
}

fn partition(partition_index: i32, offset: Option<&ShareOffset>) -> Partition {
    Partition {
        partition_index,
        start_offset: offset.and_then(|offset| offset.start_offset).map_or(-1, |start| start.0),
        leader_epoch: offset.map_or(0, |offset| offset.leader_epoch.0),
        lag: offset.and_then(|offset| i64::try_from(offset.lag?).ok()).unwrap_or(-1),
        error_code: 0,
        error_message: None,
    }
}
