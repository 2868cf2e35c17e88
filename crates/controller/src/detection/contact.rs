//! Whether the leader has recently heard from a quorum.

use std::time::Duration;

use openraft::Instant as _;

use crate::raft::{Raft, WatchReceiver as _};

/// Whether a quorum has acknowledged a message that this leader sent within `duration`.
pub(crate) fn is_acknowledged_within(raft: &Raft, duration: Duration) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let alone = metrics.membership_config.membership().voter_ids().all(|voter| voter == metrics.id);
    alone || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() <= duration)
}
