//! Invariants of a classic group that hold after every step.

use std::sync::Arc;

use super::group::{ClassicGroup, State};
use crate::Timers;
use crate::group::timer::{ClassicTimer, TimerKey};
use crate::group::{GroupId, MemberId};

impl ClassicGroup {
    pub(in crate::group) fn check_invariants(&self, id: &GroupId, timers: &Timers<TimerKey>) {
        self.members.check_invariants();
        self.check_state();
        self.check_deadlines(|timer| timers.deadline(&TimerKey::Classic(Arc::clone(id), timer)).is_some());
    }

    fn check_state(&self) {
        let is_preparing = matches!(self.state, State::PreparingRebalance { .. });
        let has_generation = matches!(self.state, State::CompletingRebalance | State::Stable);
        if !is_preparing {
            assert_eq!(self.members.is_empty(), !has_generation, "{:?}", self.state);
            assert_eq!(self.members.joining(), 0, "a Join is deferred in {:?}", self.state);
        }
        if has_generation {
            let leader = self.leader.as_deref().expect("a generation has a leader");
            assert!(self.members.get(leader).is_some(), "the leader is no member");
            assert!(self.members.all_support(self.protocol().unwrap_or_default()));
        }
        let has_sync = self.members.iter().any(|(_, member)| member.sync.is_some());
        assert!(
            !has_sync || self.state == State::CompletingRebalance,
            "a Sync is deferred in {:?}",
            self.state
        );
        // The next coordinator must get the same state as this one has.
        if matches!(self.state, State::Empty | State::Stable) {
            assert_eq!(self.to_value(), *self.stored, "a change of a group at rest was not written");
        }
        assert!(self.awaited.keys().all(|id| self.pending.contains_key(id)));
        assert!(self.pending.keys().all(|id| self.members.get(id).is_none()));
    }

    /// Checks that every wait has a deadline (`every-wait-ends`).
    fn check_deadlines(&self, has: impl Fn(ClassicTimer) -> bool) {
        match self.state {
            State::Empty => {}
            State::PreparingRebalance { .. } => assert!(has(ClassicTimer::Join)),
            State::CompletingRebalance | State::Stable => {
                assert_eq!(has(ClassicTimer::Sync), !self.members.are_synced());
            }
        }
        let has_session = |id: &MemberId| has(ClassicTimer::Session(Arc::clone(id)));
        for (id, member) in self.members.iter() {
            assert!(
                has_session(id) || member.has_deferred_request() && !member.is_new,
                "{id} may stay for ever"
            );
        }
        assert!(self.pending.keys().all(has_session));
        assert!(self.awaited.keys().all(|id| has(ClassicTimer::Handshake(Arc::clone(id)))));
    }
}
