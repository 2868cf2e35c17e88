//! Keeps a slow disk from interrupting an election.
//!
//! An election saves four votes in a row: the candidate's and a voter's, and both again once there is a leader. openraft's
//! timers run meanwhile. If a save outlasts the election timeout, each voter would depose the other before it can lead.
//! So after each save, a voter neither requests nor grants pre-votes while the other side is likely to be saving its own.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How many times as long as its own save a voter waits.
const FACTOR: u32 = 2;

/// The default never pauses.
#[derive(Debug, Default)]
pub(crate) struct ElectionPause {
    /// A disk that has hung once must not delay the next election for as long.
    max: Duration,
    end: Mutex<Option<Instant>>,
}

impl ElectionPause {
    pub(crate) fn new(max: Duration) -> Self {
        Self { max, end: Mutex::default() }
    }

    pub(super) fn on_vote_saved(&self, took: Duration) {
        let mut end = self.end.lock();
        *end = (*end).max(Some(Instant::now() + (took * FACTOR).min(self.max)));
    }

    pub(crate) fn is_on(&self) -> bool {
        self.end.lock().is_some_and(|end| Instant::now() < end)
    }
}
