//! AlterShareGroupOffsets (91): sets the start offsets of a share group without members, and forgets the state of its
//! records. Creates the group if it does not exist.

use klamm_coordinator::group::{ShareRequest, StartOffsets};
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as AskedPartition,
    AlterShareGroupOffsetsRequestTopic as AskedTopic,
};
use klamm_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
};
use klamm_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{Offset, PartitionId, TopicId};

use super::{ShareGroups, message, topic};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};

pub(super) struct AlterShareGroupOffsetsHandler(pub(super) ShareGroups);

impl Handler for AlterShareGroupOffsetsHandler {
    type Request = AlterShareGroupOffsetsRequest;

    const VERSIONS: VersionRange = AlterShareGroupOffsetsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: AlterShareGroupOffsetsRequest,
    ) -> PendingResponse<AlterShareGroupOffsetsResponse> {
        let image = self.0.cluster.metadata.image();
        let mut offsets = StartOffsets::new();
        let topics = request.topics.into_iter().map(|asked| check_topic(&image, asked, &mut offsets));
        let mut topics: Vec<Topic> = topics.collect();
        let changed = self.0.change_offsets(&request.group_id, ShareRequest::AlterOffsets(offsets));
        PendingResponse::later(async move {
            let mut response = AlterShareGroupOffsetsResponse::default();
            match changed.await {
                Ok(codes) => {
                    for topic in &mut topics {
                        let Some(code) = codes.get(&image.stored_id(topic.topic_id.into())) else { continue };
                        for partition in
                            topic.partitions.iter_mut().filter(|partition| partition.error_code == 0)
                        {
                            *partition = result(partition.partition_index, *code);
                        }
                    }
                    response.responses = topics;
                }
                Err(error) => {
                    response.error_code = error.code.code();
                    response.error_message = Some(error.message);
                }
            }
            Response::Message(response)
        })
    }
}

/// Adds the valid partitions of `asked` to `offsets`. Returns the topic with the errors of the others.
fn check_topic(image: &MetadataImage, asked: AskedTopic, offsets: &mut StartOffsets) -> Topic {
    let known = topic(image, &asked.topic_name);
    let mut check = |asked: &AskedPartition| {
        let partition = PartitionId(asked.partition_index);
        let Some(topic) = known.filter(|topic| topic.partition(partition).is_some()) else {
            return ErrorCode::UnknownTopicOrPartition;
        };
        let start_offset = match asked.start_offset {
            ..-1 => return ErrorCode::InvalidRequest,
            -1 => None,
            offset => Some(Offset(offset)),
        };
        offsets.entry(topic.id).or_default().insert(partition, start_offset);
        ErrorCode::None
    };
    let partitions =
        asked.partitions.iter().map(|asked| result(asked.partition_index, check(asked))).collect();
    let topic_id = known.map_or(TopicId::ZERO, |topic| image.public_id(topic.id)).into();
    Topic { topic_name: asked.topic_name, topic_id, partitions }
}

fn result(partition_index: i32, code: ErrorCode) -> Partition {
    Partition { partition_index, error_code: code.code(), error_message: message(code) }
}
