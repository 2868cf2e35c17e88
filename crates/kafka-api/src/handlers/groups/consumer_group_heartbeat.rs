//! ConsumerGroupHeartbeat (68): a member of a consumer group joins, reports that it is alive, gets its assignment, or
//! leaves (KIP-848).

use std::sync::Arc;

use klamm_broker_coordinators::{CoordinatorError, Groups};
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, picked};

pub(crate) struct ConsumerGroupHeartbeatHandler {
    groups: Arc<dyn Groups>,
}

impl ConsumerGroupHeartbeatHandler {
    pub(crate) fn new(groups: Arc<dyn Groups>) -> Self {
        Self { groups }
    }
}

impl Handler for ConsumerGroupHeartbeatHandler {
    type Request = ConsumerGroupHeartbeatRequest;

    const VERSIONS: VersionRange = ConsumerGroupHeartbeatRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ConsumerGroupHeartbeatRequest,
    ) -> PendingResponse<ConsumerGroupHeartbeatResponse> {
        let group = request.group_id.clone();
        let request = GroupRequest::ConsumerHeartbeat(caller(&context), request);
        let asked = Asked::new(&self.groups, &group, request);
        PendingResponse::later(async move {
            let response = asked.response(picked!(ConsumerHeartbeat)).await;
            Response::Message(response.unwrap_or_else(|code| ConsumerGroupHeartbeatResponse {
                error_code: code.code(),
                error_message: Some(match code {
                    ErrorCode::UnknownServerError => CoordinatorError::Unstorable.to_string(),
                    _ => code.message().to_owned(),
                }),
                ..ConsumerGroupHeartbeatResponse::default()
            }))
        })
    }
}
