//! UnregisterBroker (64): removes the registration of a broker that will not return.

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1::UnregisterBroker;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message, item_result, submit};

/// The time limit for the controller; the request does not have one.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct UnregisterBrokerHandler {
    cluster: Arc<Cluster>,
}

impl UnregisterBrokerHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for UnregisterBrokerHandler {
    type Request = UnregisterBrokerRequest;

    const VERSIONS: VersionRange = UnregisterBrokerRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: UnregisterBrokerRequest,
    ) -> PendingResponse<UnregisterBrokerResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let (error_code, error_message) = code_and_message(unregister(&cluster, request.broker_id).await);
            Response::Message(UnregisterBrokerResponse { throttle_time_ms: 0, error_code, error_message })
        })
    }
}

async fn unregister(cluster: &Arc<Cluster>, broker_id: i32) -> Result<(), ApiError> {
    let change = Change::UnregisterBroker(UnregisterBroker { broker_id });
    match submit(cluster, change, TIMEOUT).await? {
        Outcome::UnregisterBroker(outcome) => item_result(outcome.refusal),
        _ => Err(ApiError::unexpected_outcome()),
    }
}

#[cfg(test)]
mod tests {
    use klamm_pb::controller::v1::{RequestError, UnregisterBrokerOutcome};
    use klamm_protocol::ErrorCode;

    use super::*;
    use crate::fixtures::cluster::{TestCluster, answer, context_of};

    #[test]
    fn the_outcome_is_the_controllers() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let handler = UnregisterBrokerHandler::new(test.cluster());
        for code in [ErrorCode::None, ErrorCode::BrokerIdNotRegistered] {
            let rejection = Some(RequestError { code: i32::from(code.code()), message: String::new() });
            test.reply(Ok(Outcome::UnregisterBroker(UnregisterBrokerOutcome { refusal: rejection })));
            let request = UnregisterBrokerRequest { broker_id: 4 };
            let response = answer(handler.handle(context_of::<UnregisterBrokerRequest>(0), request));
            assert_eq!(response.error_code, code.code());
        }
        let [Change::UnregisterBroker(change), _] = &test.changes()[..] else { panic!("two changes") };
        assert_eq!(change.broker_id, 4);
    }
}
