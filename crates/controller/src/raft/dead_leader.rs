//! Whether this node takes its leader for dead. The leader watch sets this, and vote requests carry it.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::last_contact::LastContact;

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
    pub(crate) fn set(&self, term: u64) {
        self.suspected.note();
        self.term_after.store(term.saturating_add(1), Ordering::Release);
    }

    pub(crate) fn clear(&self) {
        self.term_after.store(0, Ordering::Release);
    }

    /// Whether the leader before `term` is known to be dead.
    pub(crate) fn is_before(&self, term: u64) -> bool {
        let term_after = self.term_after.load(Ordering::Acquire);
        term_after > 0 && term >= term_after
    }
}
