//! DescribeGroups (15): the state and members of classic groups.

use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{GroupQuery, GroupResponse};
use klamm_protocol::messages::describe_groups_response::DescribedGroup;
use klamm_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::OPERATIONS_NOT_ASKED;
use crate::handlers::groups::requests::{GROUP_OPERATIONS, caller, coordinator_code};

pub(crate) struct DescribeGroupsHandler {
    groups: Arc<dyn Groups>,
}

impl DescribeGroupsHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for DescribeGroupsHandler {
    type Request = DescribeGroupsRequest;

    const VERSIONS: VersionRange = DescribeGroupsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: DescribeGroupsRequest,
    ) -> PendingResponse<DescribeGroupsResponse> {
        let operations =
            if request.include_authorized_operations { GROUP_OPERATIONS } else { OPERATIONS_NOT_ASKED };
        let described = request.groups.into_iter().map(|group_id| {
            let query = GroupQuery::Describe(caller(&context), group_id.as_str().into());
            let described = self.groups.query(&group_id, query);
            async move {
                let code = match described.await {
                    Ok(GroupResponse::Describe(group)) => {
                        return DescribedGroup { authorized_operations: operations, ..group };
                    }
                    Ok(_) => ErrorCode::UnknownServerError,
                    Err(error) => coordinator_code(error),
                };
                DescribedGroup {
                    group_id,
                    error_code: code.code(),
                    authorized_operations: OPERATIONS_NOT_ASKED,
                    ..DescribedGroup::default()
                }
            }
        });
        let described = join_all(described);
        PendingResponse::later(async move {
            Response::Message(DescribeGroupsResponse { throttle_time_ms: 0, groups: described.await })
        })
    }
}
