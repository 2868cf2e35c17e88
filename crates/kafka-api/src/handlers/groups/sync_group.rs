//! SyncGroup (14): a member of a classic group gets its assignment. The leader of the group sends the assignments of
//! all members.

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(crate) struct SyncGroupHandler {
    groups: Arc<dyn Groups>,
}

impl SyncGroupHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for SyncGroupHandler {
    type Request = SyncGroupRequest;

    const VERSIONS: VersionRange = SyncGroupRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: SyncGroupRequest,
    ) -> PendingResponse<SyncGroupResponse> {
        let group = request.group_id.clone();
        let request = GroupRequest::Sync(caller(&context), request);
        let asked = Asked::deferred(&self.groups, &group, request, &context.memory);
        PendingResponse::later(async move {
            let response = asked.response(picked!(Sync)).await;
            Response::Message(response.unwrap_or_else(|code| SyncGroupResponse {
                error_code: code.code(),
                ..SyncGroupResponse::default()
            }))
        })
    }
}
