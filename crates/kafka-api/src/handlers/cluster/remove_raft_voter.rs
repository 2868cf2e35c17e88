//! RemoveRaftVoter (81): removes a voter from the metadata quorum (KIP-853).

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1::RemoveVoterRequest;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};

/// The time limit for the quorum; the request does not have one.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct RemoveRaftVoterHandler {
    cluster: Arc<Cluster>,
}

impl RemoveRaftVoterHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for RemoveRaftVoterHandler {
    type Request = RemoveRaftVoterRequest;

    const VERSIONS: VersionRange = RemoveRaftVoterRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: RemoveRaftVoterRequest,
    ) -> PendingResponse<RemoveRaftVoterResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let (error_code, error_message) = code_and_message(remove(&cluster, request).await);
            Response::Message(RemoveRaftVoterResponse { throttle_time_ms: 0, error_code, error_message })
        })
    }
}

async fn remove(cluster: &Cluster, request: RemoveRaftVoterRequest) -> Result<(), ApiError> {
    cluster.check_id(request.cluster_id.as_deref())?;
    let voter = RemoveVoterRequest {
        node_id: request.voter_id,
        directory_id: request.voter_directory_id.0.to_vec().into(),
        ..RemoveVoterRequest::default()
    };
    cluster.controller.remove_voter(voter, TIMEOUT).await.map_err(ApiError::from)
}

#[cfg(test)]
mod tests {
    use klamm_broker::controller::client::ControllerError;
    use klamm_protocol::{ErrorCode, Uuid};

    use super::*;
    use crate::fixtures::cluster::{TestCluster, VoterChange, answer, context_of};

    fn ask(test: &Arc<TestCluster>, cluster_id: &str) -> (i16, Option<String>) {
        let handler = RemoveRaftVoterHandler::new(test.cluster());
        let request = RemoveRaftVoterRequest {
            cluster_id: Some(cluster_id.to_owned()),
            voter_id: 4,
            voter_directory_id: Uuid([5; 16]),
        };
        let response = answer(handler.handle(context_of::<RemoveRaftVoterRequest>(0), request));
        (response.error_code, response.error_message)
    }

    #[test]
    fn the_quorum_decides() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        assert_eq!(ask(&test, "cluster"), (0, None));
        let VoterChange::Remove(asked) = test.voters.lock()[0].clone() else { panic!("a removal") };
        assert_eq!((asked.node_id, &asked.directory_id[..]), (4, &[5; 16][..]));
        let code = ErrorCode::VoterNotFound;
        *test.voters_refused.lock() = Some(ControllerError::Rejected { code, message: "who?".to_owned() });
        assert_eq!(ask(&test, "cluster"), (code.code(), Some("who?".to_owned())));
    }

    #[test]
    fn another_cluster_is_refused_without_asking() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        assert_eq!(ask(&test, "other").0, ErrorCode::InconsistentClusterId.code());
        assert!(test.voters.lock().is_empty());
    }
}
