//! ShareGroupDescribe (77): the state, members and assignments of share groups. A group that is named twice is
//! described once.

use std::collections::BTreeSet;

use klamm_coordinator::group::{GroupQuery, GroupResponse, ShareQuery, ShareResponse};
use klamm_protocol::messages::share_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use super::{ShareGroups, message};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{GROUP_OPERATIONS, coordinator_code};

pub(super) struct ShareGroupDescribeHandler(pub(super) ShareGroups);

impl Handler for ShareGroupDescribeHandler {
    type Request = ShareGroupDescribeRequest;

    const VERSIONS: VersionRange = ShareGroupDescribeRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        mut request: ShareGroupDescribeRequest,
    ) -> PendingResponse<ShareGroupDescribeResponse> {
        let mut seen = BTreeSet::new();
        request.group_ids.retain(|id| seen.insert(id.clone()));
        let share = self.0.clone();
        PendingResponse::later(async move {
            let mut groups = Vec::new();
            for group_id in request.group_ids {
                let mut group = describe(&share, &group_id).await.unwrap_or_else(|code| DescribedGroup {
                    group_id,
                    error_code: code.code(),
                    error_message: message(code),
                    ..DescribedGroup::default()
                });
                if request.include_authorized_operations && group.error_code == 0 {
                    group.authorized_operations = GROUP_OPERATIONS;
                }
                groups.push(group);
            }
            Response::Message(ShareGroupDescribeResponse { throttle_time_ms: 0, groups })
        })
    }
}

async fn describe(share: &ShareGroups, id: &str) -> Result<DescribedGroup, ErrorCode> {
    share.check_enabled()?;
    let query = GroupQuery::Share(id.into(), ShareQuery::Describe);
    match share.groups.query(id, query).await.map_err(coordinator_code)? {
        GroupResponse::Share(ShareResponse::Describe(group)) => Ok(group),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
