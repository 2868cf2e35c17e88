//! ConsumerGroupDescribe (69): the state, members and assignments of consumer groups (KIP-848). The ACLs are
//! checked in `authorization/groups.rs`.

use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{GroupQuery, GroupResponse};
use klamm_protocol::messages::consumer_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::OPERATIONS_NOT_ASKED;
use crate::handlers::groups::requests::{GROUP_OPERATIONS, coordinator_code};

pub(crate) struct ConsumerGroupDescribeHandler {
    groups: Arc<dyn Groups>,
}

impl ConsumerGroupDescribeHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for ConsumerGroupDescribeHandler {
    type Request = ConsumerGroupDescribeRequest;

    const VERSIONS: VersionRange = ConsumerGroupDescribeRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: ConsumerGroupDescribeRequest,
    ) -> PendingResponse<ConsumerGroupDescribeResponse> {
        let operations =
            if request.include_authorized_operations { GROUP_OPERATIONS } else { OPERATIONS_NOT_ASKED };
        let described = request.group_ids.into_iter().map(|group_id| {
            let described =
                self.groups.query(&group_id, GroupQuery::DescribeConsumer(group_id.as_str().into()));
            async move {
                let code = match described.await {
                    Ok(GroupResponse::DescribeConsumer(group)) => {
                        return DescribedGroup { authorized_operations: operations, ..group };
                    }
                    Ok(_) => ErrorCode::UnknownServerError,
                    Err(error) => coordinator_code(error),
                };
                DescribedGroup {
                    group_id,
                    error_code: code.code(),
                    error_message: Some(code.message().to_owned()),
                    authorized_operations: OPERATIONS_NOT_ASKED,
                    ..DescribedGroup::default()
                }
            }
        });
        let described = join_all(described);
        PendingResponse::later(async move {
            Response::Message(ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups: described.await })
        })
    }
}
