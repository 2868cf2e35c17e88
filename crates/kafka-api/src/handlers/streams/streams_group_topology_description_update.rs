//! StreamsGroupTopologyDescriptionUpdate (93): Kafka stores the description of a topology in a plug-in. Klamm has no
//! plug-ins, and responds as Kafka does without one. No heartbeat asks a client for this request.

use klamm_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Update,
};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};

pub(super) struct TopologyDescriptionUpdateHandler;

impl Handler for TopologyDescriptionUpdateHandler {
    type Request = Request;

    const VERSIONS: VersionRange = Request::VERSIONS;

    fn handle(&self, _context: RequestContext, _request: Request) -> PendingResponse<Update> {
        PendingResponse::ready(Response::Message(Update {
            throttle_time_ms: 0,
            error_code: ErrorCode::UnsupportedVersion.code(),
            error_message: Some(
                "The broker has no streams group topology description plugin configured.".to_owned(),
            ),
        }))
    }
}
