//! ListGroups (16): the groups that this broker coordinates, filtered by state and type (KIP-518, KIP-848).

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::coordinator_code;

pub(crate) struct ListGroupsHandler {
    groups: Arc<dyn Groups>,
}

impl ListGroupsHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for ListGroupsHandler {
    type Request = ListGroupsRequest;

    const VERSIONS: VersionRange = ListGroupsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: ListGroupsRequest,
    ) -> PendingResponse<ListGroupsResponse> {
        let in_lower_case = |names: Vec<String>| names.iter().map(|name| name.to_lowercase()).collect();
        let ListGroupsRequest { states_filter, types_filter, .. } = request;
        let listed = self.groups.list(in_lower_case(states_filter), in_lower_case(types_filter));
        PendingResponse::later(async move {
            Response::Message(match listed.await {
                Ok(groups) => ListGroupsResponse { groups, ..ListGroupsResponse::default() },
                Err(error) => ListGroupsResponse {
                    error_code: coordinator_code(error).code(),
                    ..ListGroupsResponse::default()
                },
            })
        })
    }
}
