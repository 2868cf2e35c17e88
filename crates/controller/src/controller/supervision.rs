//! What a node's watchdog needs of its controller. Nothing here depends on the threads that make decisions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_rpc::NodeAddress;
use openraft::Instant as _;

use crate::raft::{IoProgress, Raft, WatchReceiver as _};

/// Clones refer to the same controller.
#[derive(Clone, Debug)]
pub struct ControllerSupervision {
    pub(super) raft: Raft,
    pub(super) steps: Arc<AtomicU64>,
    pub(super) log: IoProgress,
    /// A voter that has been silent for longer does not count as available.
    pub(super) lease: Duration,
}

impl ControllerSupervision {
    /// A number that grows several times a second while the controller can make decisions, active or not.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// A number that grows from one call to the next while the metadata log can be written.
    pub fn poll_log(&self) -> Option<u64> {
        self.log.poll()
    }

    pub fn other_voters(&self) -> Vec<NodeAddress> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids().filter(|voter| *voter != metrics.id);
        let nodes = others.filter_map(|voter| membership.get_node(&voter));
        nodes.map(|node| NodeAddress::new(node.host.clone(), node.port)).collect()
    }

    /// If this node leads, asks the best other voter to take over, and returns its address.
    pub async fn resign(&self) -> Option<NodeAddress> {
        let (target, node) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let others = membership.voter_ids().filter(|voter| *voter != metrics.id);
            // Skip voters that are far behind or do not respond: with such a leader the quorum would have to
            // wait.
            let fitness = |voter: &u64| {
                let matched = metrics.replication.as_ref().and_then(|r| r.get(voter).copied().flatten());
                let heard = metrics.heartbeat.as_ref().and_then(|h| h.get(voter).copied().flatten());
                (heard.is_some_and(|heard| heard.elapsed() <= self.lease), matched)
            };
            let target = others.max_by_key(fitness).filter(|_| metrics.state.is_leader())?;
            (target, membership.get_node(&target)?.clone())
        };
        self.raft.trigger().transfer_leader(target).await.ok()?;
        Some(NodeAddress::new(node.host, node.port))
    }
}
