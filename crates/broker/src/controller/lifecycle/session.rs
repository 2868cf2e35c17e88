//! A session with the controller as a state machine: when to send a heartbeat, and what its response changes.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_types::{Offset, Timestamp};

use super::{BrokerPhase, RequestedTransitions};

/// The most heartbeats that may be unanswered at a time.
pub(super) const OUTSTANDING_MAX: usize = 4;
/// The minimum time between two heartbeats if the applied offset or the requested state has changed.
const CHANGE_GAP_MS: i64 = 20;
/// The interval of heartbeats during a controlled shutdown.
const SHUTDOWN_GAP_MS: i64 = 50;
/// The interval of heartbeats while no other broker responds. The broker then keeps its lease only as long as
/// the last renewal is recent.
const ISOLATED_GAP_MS: i64 = 100;
/// The bounds of a heartbeat's timeout, after which its stream is closed. The timeout is a third of the
/// session, which leaves time for two more attempts.
const SILENCE_MS: (i64, i64) = (300, 1_000);

/// The content of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Heartbeat {
    pub(super) sequence: u64,
    pub(super) applied: Offset,
    pub(super) requested: RequestedTransitions,
}

/// The content of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct HeartbeatResponse {
    pub(super) fenced: bool,
    pub(super) may_shut_down: bool,
    pub(super) session_timeout_ms: u32,
}

/// The effect of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct HeartbeatOutcome {
    pub(super) phase: BrokerPhase,
    /// Until when the broker may act as leader; `None` if it may not.
    pub(super) lease_until: Option<Timestamp>,
}

/// The session of one registration. It outlives the streams that carry it.
#[derive(Clone, Debug)]
pub(super) struct Session {
    interval_ms: i64,
    timeout_ms: i64,
    next_sequence: u64,
    /// Heartbeats on the current stream that are not answered yet, oldest first.
    outstanding: VecDeque<Sent>,
    /// The last heartbeat on the current stream.
    last: Option<Sent>,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    heartbeat: Heartbeat,
    at: Timestamp,
}

impl Session {
    /// A session with a heartbeat every `interval_ms` and this timeout.
    pub(super) fn new(interval_ms: u32, timeout_ms: u32) -> Self {
        Self {
            interval_ms: i64::from(interval_ms.max(1)),
            timeout_ms: i64::from(timeout_ms.max(1)),
            next_sequence: 0,
            outstanding: VecDeque::new(),
            last: None,
        }
    }

    /// How long the session lasts from an answered heartbeat on.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unsigned_abs())
    }

    /// When the heartbeat was sent whose response, the latest one, grants a lease until `until`.
    pub(super) fn start_of_lease(&self, until: Timestamp) -> Timestamp {
        until.plus_millis(-self.timeout_ms)
    }

    /// The stream has ended, so outstanding heartbeats will get no response.
    pub(super) fn on_stream_ended(&mut self) {
        self.outstanding.clear();
        self.last = None;
    }

    /// When to send the next heartbeat, given its content; `None` if too many are outstanding.
    pub(super) fn due_at(&self, applied: Offset, requested: RequestedTransitions) -> Option<Timestamp> {
        let Some(last) = self.last else {
            return Some(Timestamp(i64::MIN));
        };
        if self.outstanding.len() >= OUTSTANDING_MAX {
            return None;
        }
        let said = last.heartbeat;
        let mut gap = self.interval_ms;
        if requested.shutdown {
            gap = gap.min(SHUTDOWN_GAP_MS);
        }
        if requested.hears_no_peer {
            gap = gap.min(ISOLATED_GAP_MS);
        }
        if applied != said.applied || requested != said.requested {
            gap = gap.min(CHANGE_GAP_MS);
        }
        Some(last.at.plus_millis(gap))
    }

    /// The next heartbeat, sent at `now`.
    pub(super) fn heartbeat(
        &mut self,
        now: Timestamp,
        applied: Offset,
        requested: RequestedTransitions,
    ) -> Heartbeat {
        let heartbeat = Heartbeat { sequence: self.next_sequence, applied, requested };
        self.next_sequence += 1;
        let sent = Sent { heartbeat, at: now };
        self.outstanding.push_back(sent);
        self.last = Some(sent);
        heartbeat
    }

    /// When the heartbeat was sent to which the next response belongs.
    pub(super) fn oldest_sent_at(&self) -> Option<Timestamp> {
        self.outstanding.front().map(|oldest| oldest.at)
    }

    /// When to give up the stream if there is no response; `None` if no heartbeat is outstanding.
    pub(super) fn silent_at(&self) -> Option<Timestamp> {
        let patience = (self.timeout_ms / 3).clamp(SILENCE_MS.0, SILENCE_MS.1);
        let oldest = self.outstanding.front()?;
        // A busy broker is late itself, and a new stream would only be more work.
        let factor = if oldest.heartbeat.requested.is_busy { 2 } else { 1 };
        Some(oldest.at.plus_millis(patience * factor))
    }

    /// Handles a response; `None` if it does not belong to the oldest outstanding heartbeat.
    pub(super) fn on_answer(
        &mut self,
        sequence: u64,
        accepted: HeartbeatResponse,
    ) -> Option<HeartbeatOutcome> {
        let sent = self.outstanding.pop_front().filter(|sent| sent.heartbeat.sequence == sequence)?;
        self.timeout_ms = i64::from(accepted.session_timeout_ms.max(1));
        let requested = sent.heartbeat.requested;
        let phase = match accepted {
            HeartbeatResponse { may_shut_down: true, .. } if requested.shutdown => BrokerPhase::Released,
            HeartbeatResponse { fenced: true, .. } => BrokerPhase::Fenced,
            _ if requested.shutdown => BrokerPhase::ShuttingDown,
            _ => BrokerPhase::Active,
        };
        let may_lead = matches!(phase, BrokerPhase::Active | BrokerPhase::ShuttingDown);
        let lease_until = may_lead.then(|| sent.at.plus_millis(self.timeout_ms));
        Some(HeartbeatOutcome { phase, lease_until })
    }
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
