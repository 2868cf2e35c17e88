//! UnregisterController (94): removes the registration of a controller that has left the metadata quorum.
//!
//! Kafka registers controllers in the metadata as well as in the quorum. Here they are registered only as members of
//! the quorum. So there is nothing to do for a controller that was removed from the quorum, and a request for a
//! current voter is rejected.

use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};

/// The time limit for the quorum's leader; the request does not have one.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct UnregisterControllerHandler {
    cluster: Arc<Cluster>,
}

impl UnregisterControllerHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for UnregisterControllerHandler {
    type Request = UnregisterControllerRequest;

    const VERSIONS: VersionRange = UnregisterControllerRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: UnregisterControllerRequest,
    ) -> PendingResponse<UnregisterControllerResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let outcome = unregister(&cluster, request.controller_id).await;
            let (error_code, error_message) = code_and_message(outcome);
            Response::Message(UnregisterControllerResponse { throttle_time_ms: 0, error_code, error_message })
        })
    }
}

async fn unregister(cluster: &Cluster, controller_id: i32) -> Result<(), ApiError> {
    let quorum = cluster.controller.describe_quorum(TIMEOUT).await?;
    if quorum.voters.iter().any(|voter| voter.node.0 == controller_id) {
        let message =
            format!("controller {controller_id} still votes in the metadata quorum; remove it there first");
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use klamm_types::{BrokerId, Offset};

    use super::*;
    use crate::fixtures::cluster::{TestCluster, answer, context_of};
    use klamm_broker::controller::client::{QuorumDescription, QuorumReplica};

    #[test]
    fn only_a_controller_that_left_the_quorum_can_go() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let member = |id| QuorumReplica {
            node: BrokerId(id),
            directory: [7; 16],
            log_end_offset: Offset(11),
            last_fetch_ms: 5,
            last_caught_up_ms: 4,
            endpoint: None,
        };
        *test.quorum.lock() = Some(QuorumDescription {
            leader: BrokerId(2),
            term: 3,
            committed_end_offset: Offset(10),
            voters: vec![member(2), member(3)],
            observers: vec![member(4)],
        });
        let handler = UnregisterControllerHandler::new(test.cluster());
        let ask = |controller_id| {
            let request = UnregisterControllerRequest { controller_id };
            answer(handler.handle(context_of::<UnregisterControllerRequest>(0), request))
        };
        let response = ask(3);
        assert_eq!(response.error_code, ErrorCode::InvalidRequest.code());
        assert!(response.error_message.unwrap().contains("controller 3 still votes"));
        assert_eq!((ask(4).error_code, ask(4).error_message), (0, None));
    }
}
