//! Lets a controller add itself to the voters (`controller.quorum.auto.join.enable`, KIP-853).
//!
//! It sends the same call as an operator's tool, so the active controller checks its cluster and its quorum,
//! and gives it a vote only when it has caught up. It differs from Kafka's auto-join in two ways:
//!
//! - It stops asking once it is a voter. So a voter that is removed stays out until its next start, where
//!   Kafka's returns at once (KAFKA-19850).
//! - It never removes a voter that has its id. If that voter is this node with a lost disk, `voter_recovery`
//!   restores it. Otherwise this node is a copy, which must not displace the original.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::quorum_client::QuorumClient;
use klamm_rpc::{Deadline, NodeAddress, RpcError, TrafficClass};
use klamm_types::{Backoff, ErrorCode};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::options::ControllerOptions;
use crate::raft::transport::RaftTransport;
use crate::raft::{Metrics, Raft, wait_until};
use crate::status::ControllerStatus;
use crate::voter_recovery::VoterRecoveryWatch;

/// How long one attempt may take, which includes copying the metadata.
const ATTEMPT_TIMEOUT_MS: u32 = 30_000;
/// The pauses between rounds in which no active controller responds.
const SEARCH_PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The pauses after a refusal. Each refused attempt appends two entries to the metadata log.
const REFUSAL_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// How long to search before logging why, and between repetitions.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct AutoJoin {
    /// See [`ControllerOptions::auto_join`].
    own: Option<NodeAddress>,
    /// The controllers that the settings name.
    configured: Vec<NodeAddress>,
    raft: Raft,
    transport: RaftTransport,
    status: watch::Receiver<ControllerStatus>,
}

/// The result of one round of calls.
enum Attempt {
    Voter,
    Refused(String),
    /// No active controller has responded. It has the error of each address.
    Unanswered(Vec<String>),
}

impl AutoJoin {
    pub(crate) fn new(
        options: &ControllerOptions,
        raft: &Raft,
        transport: &RaftTransport,
        status: &watch::Receiver<ControllerStatus>,
    ) -> Self {
        let voters = options.voters.iter().map(|voter| voter.address.clone());
        Self {
            own: options.auto_join.clone(),
            configured: options.bootstrap_servers.addresses.iter().cloned().chain(voters).collect(),
            raft: raft.clone(),
            transport: transport.clone(),
            status: status.clone(),
        }
    }

    /// Ends when this node is a voter, or at once without auto-join.
    pub(crate) async fn run(self, recovery_state: VoterRecoveryWatch) {
        let Some(own) = &self.own else { return };
        // The recovery decides which quorum this node belongs to, and whether it has lost a voter's state.
        if !recovery_state.becomes_whole().await {
            return;
        }
        tokio::select! {
            biased;
            () = self.until_voter() => {}
            () = self.ask_until_added(own) => {}
        }
    }

    /// Waits until committed metadata lists this node as a voter, or Raft stops.
    async fn until_voter(&self) {
        // Before the node is ready, its log may lack its own removal.
        if self.status.clone().wait_for(|status| status.is_ready).await.is_err() {
            return;
        }
        let is_voter = |metrics: &Metrics| {
            let known = &metrics.membership_config;
            *known.log_id() <= metrics.last_applied && known.voter_ids().any(|voter| voter == metrics.id)
        };
        let _ = wait_until(&mut self.raft.metrics(), is_voter).await;
    }

    async fn ask_until_added(&self, own: &NodeAddress) {
        let mut search_pauses = klamm_rpc::jittered(SEARCH_PAUSES);
        let mut refusal_pauses = klamm_rpc::jittered(REFUSAL_PAUSES);
        let mut last_logged = Instant::now();
        loop {
            let pause = match self.attempt(own).await {
                Attempt::Voter => return,
                Attempt::Refused(reason) => {
                    tracing::warn!(
                        address = %own, reason,
                        "the quorum has not added this controller to its voters; the other controllers must reach \
                         it at this address, which advertised.listeners sets"
                    );
                    refusal_pauses.next_pause()
                }
                Attempt::Unanswered(errors) => {
                    if last_logged.elapsed() >= PATIENCE {
                        last_logged = Instant::now();
                        tracing::warn!(
                            errors = errors.join("; "),
                            "this controller has found no active controller that could add it to the voters"
                        );
                    }
                    search_pauses.next_pause()
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Calls each known controller once, and the leaders that they name, until the active one responds.
    async fn attempt(&self, own: &NodeAddress) -> Attempt {
        let leader = self.status.borrow().leader.clone().map(|leader| leader.address);
        let mut addresses: VecDeque<_> = leader.into_iter().chain(self.configured.iter().cloned()).collect();
        let mut called = Vec::new();
        let mut errors = Vec::new();
        while let Some(address) = addresses.pop_front() {
            if called.contains(&address) {
                continue;
            }
            match self.add_voter(&address, own).await {
                Ok(Some(refusal)) if refusal.code != i32::from(ErrorCode::DuplicateVoter) => {
                    return Attempt::Refused(refusal.message);
                }
                Ok(_) => return Attempt::Voter,
                Err(RpcError::NotActiveController { hint: Some(leader) }) => {
                    errors.push(format!("{address}: its leader is {}", leader.address));
                    addresses.push_front(leader.address);
                }
                Err(error) => errors.push(format!("{address}: {error}")),
            }
            called.push(address);
        }
        Attempt::Unanswered(errors)
    }

    /// Asks the controller at `address` to add this node. Returns its refusal, if any.
    async fn add_voter(
        &self,
        address: &NodeAddress,
        own: &NodeAddress,
    ) -> Result<Option<pb::RequestError>, RpcError> {
        let RaftTransport { identity, channels, .. } = &self.transport;
        let channel = channels.channel(address, TrafficClass::Control);
        let channel = channel.map_err(|error| RpcError::Unreachable { reason: error.to_string() })?;
        let request = pb::AddVoterRequest {
            caller: Some(identity.caller()),
            timeout_ms: ATTEMPT_TIMEOUT_MS,
            node_id: identity.node_id().0,
            // Like a founder, the node is identified by its id and its state, not by its directory.
            directory_id: Bytes::from_static(&[0; 16]),
            host: own.host.clone(),
            port: own.port.into(),
        };
        let mut client = QuorumClient::new(channel);
        let deadline = Deadline::after(Duration::from_millis(ATTEMPT_TIMEOUT_MS.into()));
        Ok(deadline.run(client.add_voter(deadline.request(request))).await?.refusal)
    }
}
