//! When this controller last heard from the others: a follower from its leader, a leader from a quorum.

use std::time::Duration;

use openraft::Instant as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::raft::{Raft, WatchReceiver as _};

/// When a message of a certain kind last arrived at this node.
#[derive(Debug, Default)]
pub(crate) struct LastContact(Mutex<Option<Instant>>);

impl LastContact {
    pub(crate) fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(crate) fn is_within(&self, duration: Duration) -> bool {
        self.0.lock().is_some_and(|last| last.elapsed() <= duration)
    }

    pub(crate) fn is_after(&self, other: &Self) -> bool {
        let other = *other.0.lock();
        *self.0.lock() > other
    }
}

/// Whether a quorum has acknowledged a message that this leader sent within `duration`.
pub(crate) fn is_acknowledged_within(raft: &Raft, duration: Duration) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let alone = metrics.membership_config.membership().voter_ids().all(|voter| voter == metrics.id);
    alone || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() <= duration)
}
