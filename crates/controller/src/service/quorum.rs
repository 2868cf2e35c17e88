//! Describes the quorum, changes its voters (KIP-853), and lets a broker restore metadata that the quorum has
//! lost.
//!
//! Every call checks the caller's cluster and quorum with `identity.admit`. Changes of the voters use
//! `ServiceDependencies::admit`, which also refuses a caller that has metadata which the quorum lacks.
//! `restore` must accept exactly such a caller.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::quorum_server::Quorum;
use klamm_rpc::{Deadline, LinkPeer};
use klamm_types::ErrorCode;
use tonic::{Request, Response, Status};

use super::ServiceDependencies;
use super::admin::timeout_of;
use super::lifecycle::identity;
use super::request_error::request_error;
use crate::active::{LAG_MAX, QuorumView, ReplicaView, VoterChange};
use crate::raft::{ControllerNode, WatchReceiver as _};

/// How often the progress of a new node is checked.
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

pub(super) struct QuorumService {
    dependencies: Arc<ServiceDependencies>,
}

impl QuorumService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies }
    }

    /// Adds a node as learner, waits until it has nearly all entries, and makes it a voter. If it does not
    /// catch up, it is removed again.
    async fn add(
        &self,
        id: u64,
        node: ControllerNode,
        deadline: Deadline,
    ) -> Result<Option<pb::RequestError>, Status> {
        let handle = &self.dependencies.handle;
        if handle.describe().await?.voters.iter().any(|voter| voter.node_id == id) {
            return Ok(Some(request_error(
                ErrorCode::DuplicateVoter,
                format!("node {id} is already a voter"),
            )));
        }
        handle.change_voters(VoterChange::AddLearner(id, node)).await?;
        match self.until_caught_up(id, deadline).await {
            Ok(true) => {
                handle.change_voters(VoterChange::AddVoter(id)).await?;
                Ok(None)
            }
            caught_up => {
                handle.change_voters(VoterChange::RemoveLearner(id)).await?;
                caught_up?;
                let message =
                    format!("node {id} has not caught up: it does not answer, or belongs to another quorum");
                Ok(Some(request_error(ErrorCode::RequestTimedOut, message)))
            }
        }
    }

    /// Whether the learner catches up before the deadline.
    async fn until_caught_up(&self, id: u64, deadline: Deadline) -> Result<bool, Status> {
        while !has_caught_up(&self.dependencies.handle.describe().await?, id) {
            if deadline.is_over() {
                return Ok(false);
            }
            tokio::time::sleep(CATCH_UP_POLL).await;
        }
        Ok(true)
    }

    async fn remove(&self, id: u64, directory_id: [u8; 16]) -> Result<Option<pb::RequestError>, Status> {
        let view = self.dependencies.handle.describe().await?;
        let is_known = |replica: &&ReplicaView| {
            replica.node_id == id
                && replica.node.as_ref().is_some_and(|node| node.directory_id == directory_id)
        };
        // Left over from a change that the failure of an earlier controller interrupted.
        if view.observers.iter().any(|observer| is_known(&observer)) {
            self.dependencies.handle.change_voters(VoterChange::RemoveLearner(id)).await?;
            return Ok(None);
        }
        let voter = view.voters.iter().find(|voter| voter.node_id == id);
        let known = voter.and_then(|voter| voter.node.as_ref());
        if known.is_none_or(|node| node.directory_id != directory_id) {
            let message = format!("no voter {id} with that directory");
            return Ok(Some(request_error(ErrorCode::VoterNotFound, message)));
        }
        if view.voters.len() == 1 {
            return Ok(Some(request_error(ErrorCode::InvalidRequest, "the last voter cannot be removed")));
        }
        self.dependencies.handle.change_voters(VoterChange::RemoveVoter(id)).await?;
        Ok(None)
    }
}

fn has_caught_up(view: &QuorumView, id: u64) -> bool {
    let learner = view.observers.iter().find(|observer| observer.node_id == id && observer.node.is_some());
    learner.is_some_and(|learner| {
        // A learner without the first entry has never responded.
        learner.log_end_offset.0 > 0 && view.high_watermark.0 - learner.log_end_offset.0 <= LAG_MAX
    })
}

fn node_id(id: i32) -> Result<u64, Status> {
    u64::try_from(id).map_err(|_| Status::invalid_argument(format!("{id} is not a valid node id")))
}

#[tonic::async_trait]
impl Quorum for QuorumService {
    async fn describe(
        &self,
        request: Request<pb::DescribeQuorumRequest>,
    ) -> Result<Response<pb::DescribeQuorumResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.identity.admit(peer, message.caller.as_ref())?;
        // With `own_view`, any controller responds, with the voters that it knows and its own progress.
        let view = match message.own_view {
            true => QuorumView::of_this_node(&self.dependencies.raft.metrics().borrow_watched()),
            false => self.dependencies.handle.describe().await?,
        };
        Ok(Response::new(pb::DescribeQuorumResponse {
            leader_id: i32::try_from(view.leader).unwrap_or(-1),
            leader_epoch: i32::try_from(view.term).unwrap_or(i32::MAX),
            high_watermark: view.high_watermark.0,
            voters: view.voters.iter().map(replica_to_pb).collect(),
            observers: view.observers.iter().map(replica_to_pb).collect(),
        }))
    }

    async fn add_voter(
        &self,
        request: Request<pb::AddVoterRequest>,
    ) -> Result<Response<pb::AddVoterResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.admit(peer, message.caller.as_ref())?;
        let id = node_id(message.node_id)?;
        let port = u16::try_from(message.port).ok().filter(|port| *port > 0);
        let port =
            port.ok_or_else(|| Status::invalid_argument(format!("{} is not a valid port", message.port)))?;
        if message.host.is_empty() {
            return Err(Status::invalid_argument("the node has no host"));
        }
        let directory_id = identity("directory_id", &message.directory_id)?;
        let node = ControllerNode { host: message.host, port, directory_id };
        // Respond before the caller's timeout. If the caller disconnects, the change is still completed or
        // undone.
        let deadline = Deadline::after(timeout_of(message.timeout_ms) * 3 / 4);
        let service = Self::new(Arc::clone(&self.dependencies));
        let added = tokio::spawn(async move { service.add(id, node, deadline).await }).await;
        let rejection = added.map_err(|_| Status::internal("the change of voters has failed"))??;
        Ok(Response::new(pb::AddVoterResponse { refusal: rejection }))
    }

    async fn remove_voter(
        &self,
        request: Request<pb::RemoveVoterRequest>,
    ) -> Result<Response<pb::RemoveVoterResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.admit(peer, message.caller.as_ref())?;
        let directory_id = identity("directory_id", &message.directory_id)?;
        let rejection = self.remove(node_id(message.node_id)?, directory_id).await?;
        Ok(Response::new(pb::RemoveVoterResponse { refusal: rejection }))
    }

    async fn restore(
        &self,
        request: Request<pb::RestoreRequest>,
    ) -> Result<Response<pb::RestoreResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        let broker = self.dependencies.identity.admit(peer, message.caller.as_ref())?;
        let refusal = self.dependencies.restore(broker, message.parts).await?;
        Ok(Response::new(pb::RestoreResponse { refusal }))
    }
}

fn replica_to_pb(view: &ReplicaView) -> pb::QuorumReplica {
    let node = view.node.clone().unwrap_or_default();
    pb::QuorumReplica {
        node_id: i32::try_from(view.node_id).unwrap_or(-1),
        directory_id: Bytes::copy_from_slice(&node.directory_id),
        log_end_offset: view.log_end_offset.0,
        last_fetch_timestamp_ms: view.last_fetch.0,
        last_caught_up_timestamp_ms: view.last_caught_up.0,
        host: node.host,
        port: u32::from(node.port),
    }
}
