//! AddRaftVoter (80): makes an observer of the metadata quorum a voter (KIP-853).

use std::sync::Arc;

use klamm_broker::controller::client::ControllerError;
use klamm_config::keys;
use klamm_pb::controller::v1::AddVoterRequest;
use klamm_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::{ApiError, code_and_message};
use crate::handlers::cluster::{Cluster, timeout};

pub(crate) struct AddRaftVoterHandler {
    cluster: Arc<Cluster>,
}

impl AddRaftVoterHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for AddRaftVoterHandler {
    type Request = AddRaftVoterRequest;

    const VERSIONS: VersionRange = AddRaftVoterRequest::VERSIONS;

    fn handle(
        &self,
        _: RequestContext,
        request: AddRaftVoterRequest,
    ) -> PendingResponse<AddRaftVoterResponse> {
        let cluster = self.cluster.clone();
        PendingResponse::later(async move {
            let (error_code, error_message) = code_and_message(add(&cluster, request).await);
            Response::Message(AddRaftVoterResponse { throttle_time_ms: 0, error_code, error_message })
        })
    }
}

async fn add(cluster: &Cluster, request: AddRaftVoterRequest) -> Result<(), ApiError> {
    cluster.check_id(request.cluster_id.as_deref())?;
    let names = cluster.settings.get(keys::CONTROLLER_LISTENER_NAMES);
    let is_ours = |name: &String| names.is_empty() || names.contains(name);
    let listener =
        request.listeners.into_iter().find(|listener| is_ours(&listener.name)).ok_or_else(|| {
            let reason = format!("the voter has no listener of {}", names.join(", "));
            ApiError::new(ErrorCode::InvalidRequest, reason)
        })?;
    let voter = AddVoterRequest {
        node_id: request.voter_id,
        directory_id: request.voter_directory_id.0.to_vec().into(),
        host: listener.host,
        port: listener.port.into(),
        ..AddVoterRequest::default()
    };
    let timeout = timeout(request.timeout_ms);
    match cluster.controller.add_voter(voter, timeout).await {
        // The client does not want to wait for the commit, so an unknown outcome is no error.
        Err(ControllerError::OutcomeUnknown { .. }) if !request.ack_when_committed => Ok(()),
        added => added.map_err(ApiError::from),
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;
    use klamm_protocol::messages::add_raft_voter_request::Listener;

    use super::*;
    use crate::fixtures::cluster::{TestCluster, VoterChange, answer, context_of, timed_out};

    fn request() -> AddRaftVoterRequest {
        let listener = |name: &str, port| Listener { name: name.to_owned(), host: "h".to_owned(), port };
        AddRaftVoterRequest {
            cluster_id: Some("cluster".to_owned()),
            timeout_ms: 1_000,
            voter_id: 4,
            voter_directory_id: Uuid([5; 16]),
            listeners: vec![listener("OTHER", 1), listener("CONTROLLER", 9_093)],
            ack_when_committed: true,
        }
    }

    fn ask(test: &Arc<TestCluster>, request: AddRaftVoterRequest) -> i16 {
        test.start_with("controller.listener.names", "CONTROLLER");
        let handler = AddRaftVoterHandler::new(test.cluster());
        answer(handler.handle(context_of::<AddRaftVoterRequest>(1), request)).error_code
    }

    #[test]
    fn the_voter_is_named_by_the_controllers_listener() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        assert_eq!(ask(&test, request()), 0);
        assert_eq!(ask(&test, AddRaftVoterRequest { cluster_id: None, ..request() }), 0);
        let VoterChange::Add(asked) = test.voters.lock()[0].clone() else { panic!("an addition") };
        assert_eq!((asked.node_id, asked.host.as_str(), asked.port), (4, "h", 9_093));
        assert_eq!(asked.directory_id[..], [5; 16]);
    }

    #[test]
    fn foreign_clusters_and_listeners_are_refused_without_asking() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let foreign = AddRaftVoterRequest { cluster_id: Some("other".to_owned()), ..request() };
        assert_eq!(ask(&test, foreign), ErrorCode::InconsistentClusterId.code());
        let silent = AddRaftVoterRequest { listeners: Vec::new(), ..request() };
        assert_eq!(ask(&test, silent), ErrorCode::InvalidRequest.code());
        assert!(test.voters.lock().is_empty());
    }

    #[test]
    fn a_client_that_does_not_wait_gets_no_timeout() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        *test.voters_refused.lock() = Some(timed_out());
        assert_eq!(ask(&test, request()), ErrorCode::RequestTimedOut.code());
        assert_eq!(ask(&test, AddRaftVoterRequest { ack_when_committed: false, ..request() }), 0);
    }
}
