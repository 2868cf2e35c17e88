//! StreamsGroupDescribe (89): the state, topology, members and tasks of Streams groups.

use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{ApiError, GroupQuery, GroupResponse};
use klamm_protocol::messages::streams_group_describe_response::DescribedGroup;
use klamm_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use super::disabled_reason;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{GROUP_OPERATIONS, coordinator_code};

/// The status of a topology's description on a broker without a plug-in to store it.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(super) struct StreamsGroupDescribeHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl StreamsGroupDescribeHandler {
    pub(super) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { cluster, groups }
    }
}

impl Handler for StreamsGroupDescribeHandler {
    type Request = StreamsGroupDescribeRequest;

    const VERSIONS: VersionRange = StreamsGroupDescribeRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: StreamsGroupDescribeRequest,
    ) -> PendingResponse<StreamsGroupDescribeResponse> {
        let StreamsGroupDescribeRequest {
            mut group_ids,
            include_authorized_operations,
            include_topology_description,
        } = request;
        if let Some(reason) = disabled_reason(&self.cluster) {
            let error = ApiError::new(ErrorCode::UnsupportedVersion, reason);
            let groups = group_ids.into_iter().map(|group_id| undescribed(group_id, error.clone())).collect();
            return PendingResponse::ready(Response::Message(StreamsGroupDescribeResponse {
                throttle_time_ms: 0,
                groups,
            }));
        }
        // A description may take megabytes, so a request must not multiply it by repeating the id.
        group_ids.sort_unstable();
        group_ids.dedup();
        let described = join_all(group_ids.into_iter().map(|group_id| {
            let described =
                self.groups.query(&group_id, GroupQuery::DescribeStreams(group_id.as_str().into()));
            async move {
                let mut group = match described.await {
                    Ok(GroupResponse::DescribeStreams(group)) if group.error_code != 0 => return *group,
                    Ok(GroupResponse::DescribeStreams(group)) => *group,
                    Ok(_) => return undescribed(group_id, ErrorCode::UnknownServerError.into()),
                    Err(error) => return undescribed(group_id, coordinator_code(error).into()),
                };
                if include_authorized_operations {
                    group.authorized_operations = GROUP_OPERATIONS;
                }
                if include_topology_description {
                    group.topology_description_status = DESCRIPTION_NOT_STORED;
                }
                group
            }
        }));
        PendingResponse::later(async move {
            Response::Message(StreamsGroupDescribeResponse { throttle_time_ms: 0, groups: described.await })
        })
    }
}

pub(crate) fn undescribed(group_id: String, error: ApiError) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: error.code.code(),
        error_message: Some(error.message),
        ..DescribedGroup::default()
    }
}
