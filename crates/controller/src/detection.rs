//! Detects a dead or unresponsive process before its session or the election timeout expires.
//!
//! The evidence of death is an ended stream plus a refused connection: the host is up, but the process does not
//! listen. A leader is unresponsive if a call to it gets no response in time. Safety does not depend on
//! either: a wrong detection costs one election.

mod contact;
mod leader_watch;
mod probe;

use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) use contact::{LastContact, is_acknowledged_within};
pub(crate) use leader_watch::LeaderWatch;
pub(crate) use probe::{Probe, is_refused_twice, probe, probe_dying};

/// The term whose leader this node knows to be dead, if any.
#[derive(Debug, Default)]
pub(crate) struct DeadLeader {
    /// The term plus one; 0 for none.
    term_after: AtomicU64,
    /// When this node last began to take its leader for dead, whatever the other voters thought.
    pub(crate) suspected: LastContact,
    /// When this node last granted a pre-vote to a voter with a lower id.
    pub(crate) granted_to_lower_id: LastContact,
}

impl DeadLeader {
    fn set(&self, term: u64) {
        self.suspected.note();
        self.term_after.store(term.saturating_add(1), Ordering::Release);
    }

    fn clear(&self) {
        self.term_after.store(0, Ordering::Release);
    }

    /// Whether the leader before `term` is known to be dead.
    pub(crate) fn is_before(&self, term: u64) -> bool {
        let term_after = self.term_after.load(Ordering::Acquire);
        term_after > 0 && term >= term_after
    }
}
