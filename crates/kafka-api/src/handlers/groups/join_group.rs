//! JoinGroup (11): a member of a classic group joins a rebalance. The response waits for the other members.

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, picked};

/// First version whose error responses have no protocol name, instead of an empty one.
const NO_PROTOCOL_SINCE: i16 = 7;

pub(crate) struct JoinGroupHandler {
    groups: Arc<dyn Groups>,
}

impl JoinGroupHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

pub(crate) fn failed_join(code: ErrorCode, member_id: String, version: i16) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        generation_id: -1,
        protocol_name: (version < NO_PROTOCOL_SINCE).then(String::new),
        member_id,
        ..JoinGroupResponse::default()
    }
}

impl Handler for JoinGroupHandler {
    type Request = JoinGroupRequest;

    const VERSIONS: VersionRange = JoinGroupRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: JoinGroupRequest,
    ) -> PendingResponse<JoinGroupResponse> {
        let (group, member_id) = (request.group_id.clone(), request.member_id.clone());
        let request = GroupRequest::Join(caller(&context), request);
        let asked = Asked::deferred(&self.groups, &group, request, &context.memory);
        PendingResponse::later(async move {
            let response = asked.response(picked!(Join)).await;
            Response::Message(response.unwrap_or_else(|code| failed_join(code, member_id, context.version)))
        })
    }
}
