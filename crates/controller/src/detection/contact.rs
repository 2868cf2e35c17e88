//! Whether the leader has recently heard from a quorum.

use std::time::Duration;

use openraft::Instant as _;
use tokio::time::Instant;

use crate::raft::{Raft, WatchReceiver as _};

/// Whether a quorum has acknowledged a message that this leader sent within `duration`.
pub(crate) fn is_acknowledged_within(raft: &Raft, duration: Duration) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let alone = metrics.membership_config.membership().voter_ids().all(|voter| voter == metrics.id);
    alone || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() <= duration)
}

/// Waits until a quorum has acknowledged a message that was sent at most `slack` before `at`, or later. Returns false
/// if this node ceases to lead first.
///
/// The bound does not move during the wait. So a link of any length meets it within a round trip or two.
pub(crate) async fn until_acknowledged(raft: &Raft, at: Instant, slack: Duration) -> bool {
    let mut metrics = raft.metrics();
    while !is_acknowledged_within(raft, at.elapsed() + slack) {
        let leads = metrics.borrow_watched().state.is_leader();
        if !leads || metrics.changed().await.is_err() {
            return false;
        }
    }
    true
}
