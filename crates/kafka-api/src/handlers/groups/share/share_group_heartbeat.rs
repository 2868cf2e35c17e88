//! ShareGroupHeartbeat (76): a member of a share group joins, reports that it is alive, gets its assignment, or leaves.

use klamm_coordinator::group::{ShareRequest, ShareResponse};
use klamm_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use super::{ShareGroups, message};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::caller;

pub(super) struct ShareGroupHeartbeatHandler(pub(super) ShareGroups);

impl Handler for ShareGroupHeartbeatHandler {
    type Request = ShareGroupHeartbeatRequest;

    const VERSIONS: VersionRange = ShareGroupHeartbeatRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ShareGroupHeartbeatRequest,
    ) -> PendingResponse<ShareGroupHeartbeatResponse> {
        let group = request.group_id.clone();
        let response = self.0.request(&group, ShareRequest::Heartbeat(caller(&context), request));
        PendingResponse::later(async move {
            let code = match response.await {
                Ok(ShareResponse::Heartbeat(response, _)) => return Response::Message(response),
                Ok(_) => ErrorCode::UnknownServerError,
                Err(code) => code,
            };
            Response::Message(ShareGroupHeartbeatResponse {
                error_code: code.code(),
                error_message: message(code),
                ..ShareGroupHeartbeatResponse::default()
            })
        })
    }
}
