//! How a leader drains before a planned change of leader (`planned-change-loses-nothing`).
//!
//! ```text
//!   the metadata has a transfer ──▶ hold appends with acks=1 ──▶ the successor has fetched ──▶ propose the election
//!                                                                 or the wait is over
//! ```
//! From the proposal on, producers with `acks=all` are held too. The old leader would have to truncate their records.
//!
//! A held append is not written. It is rejected when the transfer ends, so that the client's first retry finds the
//! leader. Until the metadata shows that end, the election may still happen, so nothing is acknowledged with `acks=1`.
//! If the controller does not respond in time, such appends are treated like those with `acks=all`.

use klamm_types::{BrokerId, Timestamp};

use super::Leader;
use crate::effect::Effect;
use crate::errors::AppendError;
use crate::event::{Acks, AppendId, AppendRequest};
use crate::partition::{Partition, Step};

/// How long the leader waits for the successor that the controller has chosen.
const SUCCESSOR_WAIT_MS: i64 = 1_000;
/// How long a leader that must leave waits for any successor.
const DRAIN_MAX_MS: i64 = 10_000;
/// How long appends are held after the leader has asked for the election.
const ELECTION_WAIT_MS: i64 = 3_000;

/// A leader's part of a transfer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Drain {
    since: Timestamp,
    holds_until: Timestamp,
    /// Whether the leader has asked for an election that it expects to succeed.
    is_electing: bool,
    held: Vec<AppendId>,
}

impl Drain {
    pub(super) fn reject_held(&mut self, error: AppendError, step: &mut Step<'_>) {
        for id in self.held.drain(..) {
            step.push(Effect::CompleteAppend { id, outcome: Err(error) });
        }
    }

    pub(super) fn next_wakeup(&self, ticked_at: Timestamp) -> Option<Timestamp> {
        let waits = [SUCCESSOR_WAIT_MS, DRAIN_MAX_MS].map(|wait| self.since.plus_millis(wait));
        waits.into_iter().chain([self.holds_until]).filter(|at| *at > ticked_at).min()
    }
}

impl Leader {
    /// Begins or ends the drain as the registration says, and ends the hold when its time is over.
    pub(super) fn update_drain(&mut self, partition: &Partition, step: &mut Step<'_>) {
        let is_wanted = partition.transfer().is_some();
        match &mut self.drain {
            None if is_wanted => {
                let holds_until = step.now.plus_millis(DRAIN_MAX_MS + ELECTION_WAIT_MS);
                self.drain = Some(Box::new(Drain {
                    since: step.now,
                    holds_until,
                    is_electing: false,
                    held: Vec::new(),
                }));
            }
            Some(drain) if !is_wanted || step.now >= drain.holds_until => {
                let leader = partition.leader();
                let leader_epoch = partition.leader_epoch();
                drain.reject_held(AppendError::NotLeader { leader, leader_epoch }, step);
                self.drain.take_if(|_| !is_wanted);
            }
            _ => {}
        }
    }

    /// Returns the append as it is to be admitted; `None` if it is held.
    pub(crate) fn unless_held(&mut self, request: AppendRequest, now: Timestamp) -> Option<AppendRequest> {
        let is_held = |drain: &Drain| match request.acks {
            Acks::None => false,
            Acks::Leader => true,
            // Coordinators and mirrors name the epoch.
            Acks::All => drain.is_electing && request.leader_epoch.is_none(),
        };
        let Some(drain) = self.drain.as_mut().filter(|drain| is_held(drain)) else { return Some(request) };
        if now >= drain.holds_until {
            return Some(AppendRequest { acks: Acks::All, ..request });
        }
        drain.held.push(request.id);
        None
    }

    /// Returns the drained replicas if the leader is to ask for the election now.
    pub(super) fn finish_drain(&mut self, partition: &Partition, now: Timestamp) -> Option<Vec<BrokerId>> {
        let waited_ms = now.millis_since(self.drain.as_ref()?.since);
        let transfer = partition.transfer()?;
        let is_drained = |broker: &BrokerId| self.is_drained_to(*broker, partition);
        let can_lead = |broker: &BrokerId| {
            let state = partition.brokers.get(*broker);
            *broker != partition.broker && state.is_some_and(|state| !state.fenced && !state.shutting_down)
        };
        let has_other = || self.isr.committed().iter().any(|broker| can_lead(broker) && is_drained(broker));
        let replicas = &partition.registration.as_ref()?.replicas;
        let is_fenced = |broker: &BrokerId| partition.brokers.get(*broker).is_none_or(|state| state.fenced);
        // If all brokers stop at once, there is no successor. Each follower that still fetches can stay eligible.
        let may_resign = || {
            waited_ms >= SUCCESSOR_WAIT_MS
                || replicas.iter().all(|broker| is_fenced(broker) || is_drained(broker))
        };
        let is_electing = transfer.successor.as_ref().map_or_else(may_resign, is_drained)
            || transfer.leaves_isr && waited_ms >= SUCCESSOR_WAIT_MS && has_other();
        if !is_electing && waited_ms < if transfer.leaves_isr { DRAIN_MAX_MS } else { SUCCESSOR_WAIT_MS } {
            return None;
        }
        let drained = replicas.iter().copied().filter(is_drained).collect();
        let drain = self.drain.as_mut()?;
        drain.is_electing = is_electing;
        drain.holds_until = drain.holds_until.min(now.plus_millis(ELECTION_WAIT_MS));
        Some(drained)
    }
}
