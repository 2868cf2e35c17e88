//! LeaveGroup (13): members leave a group, or an administrator removes them (KIP-345).

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(crate) struct LeaveGroupHandler {
    groups: Arc<dyn Groups>,
}

impl LeaveGroupHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for LeaveGroupHandler {
    type Request = LeaveGroupRequest;

    const VERSIONS: VersionRange = LeaveGroupRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: LeaveGroupRequest,
    ) -> PendingResponse<LeaveGroupResponse> {
        let group = request.group_id.clone();
        let asked = Asked::new(&self.groups, &group, GroupRequest::Leave(caller(&context), request));
        PendingResponse::later(async move {
            let response = asked.response(picked!(Leave)).await;
            Response::Message(response.unwrap_or_else(|code| LeaveGroupResponse {
                error_code: code.code(),
                ..LeaveGroupResponse::default()
            }))
        })
    }
}
