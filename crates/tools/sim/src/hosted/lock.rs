//! Simulates the partition's lock, which an append keeps while its write to a hung disk is stuck.
//!
//! Callers that find the lock held give up at once, and the real [`Suspension`] decides what follows. In the
//! broker they wait for a while first, which has the same effect as a slow network.

use bytes::Bytes;
use klamm_replica::{
    BrokerStates, DeletionRequest, Effect, Event, FetchError, Input, Suspension, SuspensionEffect,
    SuspensionEvent,
};
use klamm_types::Timestamp;

use super::{Hosted, Request};
use crate::message::ProduceOutcome;

#[derive(Debug, Default)]
pub(super) struct Lock {
    /// An append that begins before this time gets stuck.
    writes_hang_until: Option<Timestamp>,
    /// The stuck write and the later effects of its step. The lock is held while there are any.
    stuck: Vec<Effect>,
    suspension: Suspension<Bytes>,
    /// How many deferred inputs were handled since the replica last served.
    handled_inputs: u64,
}

impl Lock {
    pub(super) fn is_held(&self) -> bool {
        !self.stuck.is_empty()
    }
}

impl Hosted {
    pub(crate) fn hang_writes(&mut self, until: Timestamp) {
        self.lock.writes_hang_until = Some(until);
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.lock.suspension.is_suspended()
    }

    /// Returns `effect`, unless it is a write that gets stuck or must wait for one.
    pub(super) fn unless_stuck(
        &mut self,
        now: Timestamp,
        effect: Effect,
        out: &mut Vec<Request>,
    ) -> Option<Effect> {
        if !self.lock.is_held() {
            let is_append = matches!(effect, Effect::Append { .. } | Effect::AppendAsFollower { .. });
            if !is_append || self.lock.writes_hang_until.is_none_or(|until| until <= now) {
                return Some(effect);
            }
            out.push(Request::AwaitDisk(self.partition, self.instance));
        }
        self.lock.stuck.push(effect);
        None
    }

    /// Completes the stuck step, if there is one. The replica stays suspended until the next caller comes.
    pub(crate) fn end_hang(&mut self, now: Timestamp, out: &mut Vec<Request>) {
        self.lock.writes_hang_until = None;
        let effects = std::mem::take(&mut self.lock.stuck);
        self.carry_out(now, effects, out);
    }

    /// Takes the lock, and resumes the replica if it is suspended. Returns false if the caller must give up.
    pub(crate) fn enter(&mut self, now: Timestamp, out: &mut Vec<Request>) -> bool {
        while self.is_suspended() && !self.lock.is_held() {
            self.step_suspension(now, SuspensionEvent::LockHeld, out);
        }
        if self.lock.is_held() {
            self.step_suspension(now, SuspensionEvent::RequestFailed, out);
        }
        !self.lock.is_held()
    }

    /// Handles `input` now, or in its turn when the disk responds again.
    pub(crate) fn submit(&mut self, now: Timestamp, input: Input<Bytes>, out: &mut Vec<Request>) {
        if self.enter(now, out) {
            self.handle(now, input, out);
        } else {
            self.step_suspension(now, SuspensionEvent::InputBlocked(input), out);
        }
    }

    fn step_suspension(&mut self, now: Timestamp, event: SuspensionEvent<Bytes>, out: &mut Vec<Request>) {
        match self.lock.suspension.step(event) {
            SuspensionEffect::StopServing => {
                for id in self.appends.keys().copied().collect::<Vec<_>>() {
                    self.answer_append(id, ProduceOutcome::Retriable, out);
                }
                for id in self.held.keys().copied().collect::<Vec<_>>() {
                    self.reject_fetch(id, FetchError::LogFailed, out);
                }
            }
            SuspensionEffect::Handle(input) => {
                self.lock.handled_inputs += 1;
                self.handle(now, input, out);
            }
            SuspensionEffect::Serve => {
                let leader_epoch = self.replica.leader_epoch();
                assert!(
                    leader_epoch >= self.submitted_epoch || self.replica.is_failed(),
                    "suspended-until-current: {} resumes in the outdated epoch {leader_epoch}",
                    self.name()
                );
                out.push(Request::Resumed { inputs: std::mem::take(&mut self.lock.handled_inputs) });
            }
        }
    }

    fn handle(&mut self, now: Timestamp, input: Input<Bytes>, out: &mut Vec<Request>) {
        match input {
            Input::ImageApplied { config, registration, brokers } => {
                self.apply_image(now, config, (registration, brokers), out);
            }
            Input::ReachabilityChanged(unreachable) => {
                self.feed(now, Event::ReachabilityChanged { unreachable }, out);
            }
            Input::Flushed => {
                let mut token = self.replica.flush_token();
                token.end_offset = self.log.flushed_end_offset();
                self.report_flushed(now, token, out);
            }
            Input::FollowerFlushed(fetch) => self.follower_flushed(now, fetch, out),
            Input::LogFailed => self.fail(now, out),
            Input::FetchCompleted { fetch, answer, records } => {
                self.arriving = records;
                let answer = self.unless_unseen(now, answer);
                self.feed(now, Event::FetchCompleted { fetch, answer }, out);
            }
            Input::IsrProposalCompleted { proposal, answer } => {
                self.feed(now, Event::IsrProposalCompleted { proposal, answer }, out);
            }
            Input::RemoteRecordsExpired { leader_epoch, offset } => {
                if self.replica.is_leader() && self.replica.leader_epoch() == leader_epoch {
                    let request = DeletionRequest { id: None, offset, deadline: now };
                    self.feed(now, Event::DeletionRequested(request), out);
                }
            }
            Input::TimerExpired(_) => self.tick(now, out),
            Input::Closed(Some(registration)) => {
                let brokers = BrokerStates::new();
                self.feed(now, Event::RegistrationChanged { config: None, registration, brokers }, out);
            }
            Input::Closed(None) | Input::BrokerEpochChanged(_) => {
                unreachable!(
                    "no topic is deleted, and a process that registers again opens its replicas again"
                )
            }
        }
    }
}
