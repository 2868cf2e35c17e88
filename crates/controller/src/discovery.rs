//! Finds the voters for a controller that has only addresses (`controller.quorum.bootstrap.servers`).
//!
//! The result takes the place of `controller.quorum.voters`. Whether the node then creates a quorum, joins
//! one or recovers lost state is decided by `voter_recovery`, as with that setting.

mod decision;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_pb::raft::v1 as pb;
use klamm_rpc::stubs::raft::v1::discovery_client::DiscoveryClient;
use klamm_rpc::{Deadline, NodeAddress, TrafficClass};
use klamm_types::{Backoff, BrokerId};
use tokio::time::Instant;

use self::decision::{Identified, decide};
use crate::error::VoterRecoveryError;
use crate::options::{BootstrapServers, ControllerOptions, Voter, raft_id};
use crate::raft::transport::RaftTransport;
use crate::raft::{ControllerNode, Membership, Raft, wire};

/// How long a controller may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait before logging what is missing, and between repetitions.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a controller that has lost its log waits for the others, which may be starting too.
const START_PATIENCE: Duration = Duration::from_secs(30);

/// The voters in this node's own log; `None` if it has none.
pub(crate) async fn known_membership(raft: &Raft) -> Result<Option<Membership>, VoterRecoveryError> {
    let known = raft.with_raft_state(|state| state.membership_state.effective().membership().clone()).await;
    Ok(Some(known.map_err(VoterRecoveryError::raft)?).filter(|known| known.voter_ids().next().is_some()))
}

fn voters_of(membership: &Membership) -> BTreeMap<u64, ControllerNode> {
    membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}

/// The voters: from this node's log, or else from the bootstrap servers, however long that takes.
/// `on_awaited` gets the addresses that have not responded, after each round.
pub(crate) async fn discover_voters(
    raft: &Raft,
    transport: &RaftTransport,
    servers: &BootstrapServers,
    on_awaited: impl Fn(Vec<String>),
) -> BTreeMap<u64, ControllerNode> {
    let this = raft_id(transport.identity.node_id().0);
    let mut pauses = klamm_rpc::jittered(Backoff::between_nodes());
    let mut last_logged = Instant::now();
    loop {
        // An error means that Raft has stopped, which stops the node.
        if let Ok(Some(own)) = known_membership(raft).await {
            return voters_of(&own);
        }
        let asked = servers.addresses.iter().map(|address| identify(transport, address));
        let responses = join_all(asked).await;
        let obstacle = match decide(this, servers, &responses) {
            Ok(voters) => {
                tracing::info!(voters = ?voters.keys(), "found the voters through the bootstrap servers");
                return voters;
            }
            Err(obstacle) => obstacle,
        };
        let failed = servers.addresses.iter().zip(&responses);
        let failed: Vec<_> =
            failed.filter_map(|(at, response)| Some((at, response.as_ref().err()?))).collect();
        on_awaited(failed.iter().map(|(at, _)| at.to_string()).collect());
        if last_logged.elapsed() >= PATIENCE {
            last_logged = Instant::now();
            let awaited: Vec<_> = failed.iter().map(|(at, error)| format!("{at}: {error}")).collect();
            tracing::warn!(
                reason = %obstacle, awaited = awaited.join("; "),
                "this controller has not found the voters through controller.quorum.bootstrap.servers yet"
            );
        }
        tokio::time::sleep(pauses.next_pause()).await;
    }
}

/// The voters that the other bootstrap servers know, for a controller that does not serve yet. `None` if
/// there are no others, or none of them reports a quorum in time.
pub(crate) async fn ask_for_voters(
    options: &ControllerOptions,
    transport: &RaftTransport,
) -> Option<Vec<Voter>> {
    let mut servers = options.bootstrap_servers.clone();
    servers.addresses.retain(|address| options.voters.iter().all(|voter| voter.address != *address));
    if servers.addresses.is_empty() {
        return None;
    }
    tracing::warn!(
        "the metadata log is corrupt or lost; asking controller.quorum.bootstrap.servers for the voters"
    );
    let started = Instant::now();
    let mut pauses = klamm_rpc::jittered(Backoff::between_nodes());
    while started.elapsed() < START_PATIENCE {
        let responses = join_all(servers.addresses.iter().map(|address| identify(transport, address))).await;
        let has_quorum = responses.iter().flatten().any(|response| !response.voters.is_empty());
        if has_quorum && let Ok(voters) = decide(raft_id(options.node_id.0), &servers, &responses) {
            let voter = |(id, node): (u64, ControllerNode)| {
                Some(Voter {
                    id: BrokerId(id.try_into().ok()?),
                    address: NodeAddress::new(node.host, node.port),
                })
            };
            return voters.into_iter().map(voter).collect();
        }
        tokio::time::sleep(pauses.next_pause()).await;
    }
    None
}

/// The response of the controller at `address`, or why there is none.
async fn identify(transport: &RaftTransport, address: &NodeAddress) -> Result<Identified, String> {
    let channel =
        transport.channels.channel(address, TrafficClass::Raft).map_err(|error| error.to_string())?;
    let request = pb::IdentifyRequest {
        cluster_id: transport.identity.cluster_id().to_owned(),
        from_node: transport.identity.node_id().0,
    };
    let mut client = DiscoveryClient::new(channel);
    let deadline = Deadline::after(CALL_TIMEOUT);
    let response = deadline.run(client.identify(deadline.request(request))).await;
    let response = response.map_err(|error| error.to_string())?;
    let membership = response.membership.map(wire::membership_from_pb).transpose();
    Ok(Identified {
        id: response.node_id,
        voters: membership.map_err(|error| error.to_string())?.as_ref().map(voters_of).unwrap_or_default(),
        founders: response.founders.into_iter().collect(),
    })
}
