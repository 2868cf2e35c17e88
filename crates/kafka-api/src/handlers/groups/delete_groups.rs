//! DeleteGroups (42): deletes groups that have no members, with their offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::delete_groups_response::DeletableGroupResult;
use klamm_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, picked};

pub(crate) struct DeleteGroupsHandler {
    groups: Arc<dyn Groups>,
}

impl DeleteGroupsHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for DeleteGroupsHandler {
    type Request = DeleteGroupsRequest;

    const VERSIONS: VersionRange = DeleteGroupsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: DeleteGroupsRequest,
    ) -> PendingResponse<DeleteGroupsResponse> {
        let mut seen = BTreeSet::new();
        let names = request.groups_names.into_iter().filter(|name| seen.insert(name.clone()));
        let asked = names.map(|group_id| {
            let asked =
                Asked::new(&self.groups, &group_id, GroupRequest::DeleteGroup(group_id.as_str().into()));
            async move {
                let code = asked.response(picked!(DeleteGroup)).await.unwrap_or_else(|code| code);
                DeletableGroupResult { group_id, error_code: code.code(), ..DeletableGroupResult::default() }
            }
        });
        let asked = join_all(asked);
        PendingResponse::later(async move {
            Response::Message(DeleteGroupsResponse { throttle_time_ms: 0, results: asked.await })
        })
    }
}
