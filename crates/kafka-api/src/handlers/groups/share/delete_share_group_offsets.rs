//! DeleteShareGroupOffsets (92): deletes the state of a share group without members in some topics, which the group
//! then reads as if they were new to it.

use klamm_coordinator::group::ShareRequest;
use klamm_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
use klamm_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::TopicId;

use super::{ShareGroups, message, topic};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::errors::UNKNOWN_TOPIC_MESSAGE;

pub(super) struct DeleteShareGroupOffsetsHandler(pub(super) ShareGroups);

impl Handler for DeleteShareGroupOffsetsHandler {
    type Request = DeleteShareGroupOffsetsRequest;

    const VERSIONS: VersionRange = DeleteShareGroupOffsetsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: DeleteShareGroupOffsetsRequest,
    ) -> PendingResponse<DeleteShareGroupOffsetsResponse> {
        let image = self.0.cluster.metadata.image();
        let asked = request.topics.into_iter().map(|asked| {
            let id = topic(&image, &asked.topic_name).map(|topic| topic.id);
            (asked.topic_name, id)
        });
        let asked: Vec<(String, Option<TopicId>)> = asked.collect();
        let ids = asked.iter().filter_map(|(_, id)| *id).collect();
        let changed = self.0.change_offsets(&request.group_id, ShareRequest::DeleteOffsets(ids));
        PendingResponse::later(async move {
            let mut response = DeleteShareGroupOffsetsResponse::default();
            match changed.await {
                Ok(codes) => {
                    for (name, id) in asked {
                        let code = id.and_then(|id| codes.get(&id).copied());
                        response.responses.push(result(name, id.map(|id| image.public_id(id)), code));
                    }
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

/// `code` is `None` if the topic does not exist, or if the group has no state for it.
fn result(topic_name: String, id: Option<TopicId>, code: Option<ErrorCode>) -> Topic {
    let error_message = match (id, code) {
        (None, _) => Some(UNKNOWN_TOPIC_MESSAGE.to_owned()),
        (Some(_), None) => Some("There is no offset information to delete.".to_owned()),
        (Some(_), Some(code)) => message(code),
    };
    Topic {
        topic_name,
        topic_id: id.unwrap_or(TopicId::ZERO).into(),
        error_code: code.unwrap_or(ErrorCode::UnknownTopicOrPartition).code(),
        error_message,
    }
}
