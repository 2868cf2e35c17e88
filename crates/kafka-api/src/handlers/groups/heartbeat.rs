//! Heartbeat (12): a member of a classic group reports that it is alive, and learns of rebalances.

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(crate) struct HeartbeatHandler {
    groups: Arc<dyn Groups>,
}

impl HeartbeatHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for HeartbeatHandler {
    type Request = HeartbeatRequest;

    const VERSIONS: VersionRange = HeartbeatRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: HeartbeatRequest,
    ) -> PendingResponse<HeartbeatResponse> {
        let group = request.group_id.clone();
        let asked = Asked::new(&self.groups, &group, GroupRequest::Heartbeat(caller(&context), request));
        PendingResponse::later(async move {
            let response = asked.response(picked!(Heartbeat)).await;
            Response::Message(response.unwrap_or_else(|code| {
                // Not an error for the member: after loading, the coordinator gives every member a full session
                // timeout.
                let is_loading = code == ErrorCode::CoordinatorLoadInProgress;
                let code = if is_loading { ErrorCode::None } else { code };
                HeartbeatResponse { throttle_time_ms: 0, error_code: code.code() }
            }))
        })
    }
}
