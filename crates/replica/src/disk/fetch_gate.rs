//! Holds a follower's fetches while it waits for a turn of its disk, or while that is demoted. The latter keeps it out of
//! the in-sync set, which it could only join by fetching.

use crate::effect::Effect;

/// Holds back what a follower sends to its leader.
#[derive(Clone, Debug, Default)]
pub struct FetchGate {
    /// The held effects: at most one fetch, and one report of its flushed offset after it.
    held: Vec<Effect>,
}

impl FetchGate {
    /// Returns `effect`, unless it is a message to the leader and must wait for [`release`](Self::release).
    #[inline]
    pub fn pass(&mut self, effect: Effect, is_closed: impl FnOnce() -> bool) -> Option<Effect> {
        match effect {
            Effect::Fetch { .. } => self.held.clear(),
            Effect::ReportFlushed { .. } => self.held.retain(|held| matches!(held, Effect::Fetch { .. })),
            Effect::CancelFetch(_) => {
                self.held.clear();
                return Some(effect);
            }
            _ => return Some(effect),
        }
        if self.held.is_empty() && !is_closed() {
            return Some(effect);
        }
        self.held.push(effect);
        None
    }

    #[inline]
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// The effects that were held back, in order. Call this once the gate is open.
    pub fn release(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.held)
    }
}
