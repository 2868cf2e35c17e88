//! Keeps this broker from registering with older controllers, unless a rolling upgrade can start from their cluster.
//! They do not know that rule, and would accept it.

use futures_util::future::join_all;
use klamm_rpc::{Deadline, NodeAddress, RpcError};
use klamm_types::{ErrorCode, Offset, Release};

use super::REGISTER_TIMEOUT;
use crate::controller::client::{ControllerApi as _, ControllerClient, ControllerError, QuorumReplica};
use crate::metadata::MetadataCache;

/// Fails like a registration: with a rejection if a step of the upgrade is missing, or else with an error to retry.
pub(super) async fn check(client: &ControllerClient, cache: &MetadataCache) -> Result<(), ControllerError> {
    let quorum = client.describe_quorum(REGISTER_TIMEOUT).await?;
    let ask = |voter: &QuorumReplica| {
        let (host, port) = voter.endpoint.clone()?;
        Some(client.ask_release(voter.node, NodeAddress { host, port }))
    };
    let Some(asked) = quorum.voters.iter().find(|voter| voter.node == quorum.leader).and_then(ask) else {
        return Ok(());
    };
    let of_leader = asked.await.map_err(|last| ControllerError::NotFound { last })?;
    // Such a controller has made this check before it became active.
    if of_leader >= Some(Release::V0_7) {
        return Ok(());
    }
    let mut controllers = vec![(quorum.leader, of_leader)];
    let followers = quorum.voters.iter().filter(|voter| voter.node != quorum.leader);
    let (ids, asked): (Vec<_>, Vec<_>) =
        followers.filter_map(|voter| Some((voter.node, ask(voter)?))).unzip();
    let responses = ids.into_iter().zip(join_all(asked).await);
    controllers.extend(responses.filter_map(|(id, response)| Some((id, response.ok()?))));
    let last_offset = Offset(quorum.committed_end_offset.0 - 1);
    let applied = cache.wait_for(last_offset, Deadline::after(REGISTER_TIMEOUT)).await;
    applied.map_err(|_| ControllerError::NotFound { last: RpcError::TimedOut })?;
    let checked = cache.image().check_rolling_upgrade(client.identity().node_id(), &controllers);
    checked.map_err(|step| ControllerError::Rejected {
        code: ErrorCode::UnsupportedVersion,
        message: step.to_string(),
    })
}
