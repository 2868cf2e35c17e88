//! ListGroups (16): the groups that this broker coordinates, filtered by state and type (KIP-518, KIP-848).
//!
//! Our tools can also select them [by topic](POSITIONS_FILTER).

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupQuery;
use klamm_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use klamm_protocol::{POSITIONS_FILTER, VersionRange};
use klamm_security::{Operation, ResourceType};
use klamm_types::TopicId;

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
        context: RequestContext,
        request: ListGroupsRequest,
    ) -> PendingResponse<ListGroupsResponse> {
        let in_lower_case = |names: Vec<String>| names.iter().map(|name| name.to_lowercase()).collect();
        let ListGroupsRequest { states_filter, types_filter, .. } = request;
        let topic: Option<TopicId> = match &states_filter[..] {
            [only] => only.strip_prefix(POSITIONS_FILTER).and_then(|id| id.parse().ok()),
            _ => None,
        };
        let listed = self.groups.list(match topic {
            Some(topic) => GroupQuery::ListWithPositions(topic),
            None => {
                GroupQuery::List { states: in_lower_case(states_filter), types: in_lower_case(types_filter) }
            }
        });
        // `Describe` on the cluster shows the names of all groups, but not which topics they read.
        let access = context.access.filter(|_| topic.is_some());
        PendingResponse::later(async move {
            Response::Message(match listed.await {
                Ok(mut groups) => {
                    if let Some(access) = access {
                        groups.retain(|group| {
                            access.sees(Operation::Describe, ResourceType::Group, &group.group_id)
                        });
                    }
                    ListGroupsResponse { groups, ..ListGroupsResponse::default() }
                }
                Err(error) => ListGroupsResponse {
                    error_code: coordinator_code(error).code(),
                    ..ListGroupsResponse::default()
                },
            })
        })
    }
}
