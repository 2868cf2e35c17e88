//! FindCoordinator (10): finds the broker that coordinates a group, a transactional id or a share partition.
//!
//! The first request creates the internal topic of that kind of coordinator, and waits for it. A broker is named only
//! once it serves the key.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::Deadline;
use klamm_broker_coordinators::{Groups, ShareStateApi, TransactionApi};
use klamm_coordinator::share::ShareKey;
use klamm_protocol::messages::find_coordinator_response::Coordinator;
use klamm_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::{AdvertisedBroker, Cluster};
use crate::handlers::groups::requests::coordinator_code;

/// How long a response waits for the internal topic to be created, or for a coordinator to serve.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);
/// First version with many keys per request (KIP-699).
pub(crate) const BATCHED_SINCE: i16 = 4;
/// First version that can request coordinators of share partitions (KIP-932).
const SHARE_SINCE: i16 = 6;

pub(crate) const GROUP: i8 = 0;
pub(crate) const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(crate) struct FindCoordinatorHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
    transactions: Arc<dyn TransactionApi>,
    shares: Arc<dyn ShareStateApi>,
}

impl FindCoordinatorHandler {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<dyn Groups>,
        transactions: Arc<dyn TransactionApi>,
        shares: Arc<dyn ShareStateApi>,
    ) -> Self {
        Self { cluster, groups, transactions, shares }
    }
}

impl Handler for FindCoordinatorHandler {
    type Request = FindCoordinatorRequest;

    const VERSIONS: VersionRange = FindCoordinatorRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: FindCoordinatorRequest,
    ) -> PendingResponse<FindCoordinatorResponse> {
        let (version, kind) = (context.version, request.key_type);
        let finder = Finder {
            cluster: self.cluster.clone(),
            groups: self.groups.clone(),
            transactions: self.transactions.clone(),
            shares: self.shares.clone(),
            context,
        };
        PendingResponse::later(async move {
            let deadline = Deadline::after(WAIT_MAX);
            if version < BATCHED_SINCE {
                let found = finder.find(kind, request.key, deadline).await;
                return Response::Message(FindCoordinatorResponse {
                    error_code: found.error_code,
                    error_message: found.error_message.filter(|_| version >= 1),
                    node_id: found.node_id,
                    host: found.host,
                    port: found.port,
                    ..FindCoordinatorResponse::default()
                });
            }
            let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
            for key in request.coordinator_keys {
                coordinators.push(finder.find(kind, key, deadline).await);
            }
            Response::Message(FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() })
        })
    }
}

/// Finds the coordinators for one request.
struct Finder {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
    transactions: Arc<dyn TransactionApi>,
    shares: Arc<dyn ShareStateApi>,
    context: RequestContext,
}

impl Finder {
    async fn find(&self, kind: i8, key: String, deadline: Deadline) -> Coordinator {
        match self.node(kind, &key, deadline).await {
            Ok(node) => Coordinator {
                key,
                node_id: node.id.0,
                host: node.host,
                port: node.port,
                error_code: ErrorCode::None.code(),
                error_message: Some(ErrorCode::None.name().to_owned()),
            },
            Err(code) => Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: code.code(),
                error_message: Some(code.message().to_owned()),
                ..Coordinator::default()
            },
        }
    }

    async fn node(&self, kind: i8, key: &str, deadline: Deadline) -> Result<AdvertisedBroker, ErrorCode> {
        let found = match kind {
            GROUP => self.groups.find(key, deadline).await,
            TRANSACTION => self.transactions.find(key, deadline).await,
            SHARE if self.context.version >= SHARE_SINCE => {
                let key = ShareKey::parse(key).filter(|key| key.partition.0 >= 0);
                self.shares.find(&key.ok_or(ErrorCode::InvalidRequest)?, deadline).await
            }
            _ => return Err(ErrorCode::InvalidRequest),
        };
        let broker = found.map_err(coordinator_code)?;
        let view = self.cluster.view(&self.context.listener);
        let node = view.usable_nodes().find(|node| node.id == broker);
        // The broker has just died, or does not have the client's listener.
        node.ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}

#[cfg(test)]
#[path = "find_coordinator_test.rs"]
mod tests;
