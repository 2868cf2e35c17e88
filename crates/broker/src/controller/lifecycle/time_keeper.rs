//! Passes the controller's verdicts about the clocks to the broker's [`Clock`], and logs when a clock goes
//! wrong or right.

use std::mem::discriminant;

use klamm_metadata::{ClockFault, ClockVerdict};
use klamm_pb::controller::v1 as pb;
use klamm_types::{Offset, Timestamp};
use tracing::{info, warn};

use crate::clock::{Clock, describe_fault};

/// The time in a response is too old if the heartbeat was sent longer ago than this.
const ROUND_TRIP_MAX_MS: i64 = 5_000;

#[derive(Debug)]
pub(super) struct TimeKeeper {
    clock: Clock,
    /// An offset that the controller had and the broker has not applied, and when the heartbeat was sent.
    awaited: Option<(Offset, Timestamp)>,
    logged: Option<ClockFault>,
}

impl TimeKeeper {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, awaited: None, logged: None }
    }

    /// Handles the response to the heartbeat that was sent at `sent_at`. `applied` is the last offset of the
    /// metadata that the broker has applied.
    pub(super) fn on_response(
        &mut self,
        response: &pb::HeartbeatAccepted,
        sent_at: Timestamp,
        applied: Offset,
    ) {
        let now = self.clock.now();
        if now.millis_since(sent_at) > ROUND_TRIP_MAX_MS {
            return;
        }
        let current_at = self.current_at(response, sent_at, applied);
        let verdict = ClockVerdict::from_pb(response.clock_agreement(), response.agreed_time_ms);
        let mut state = self.clock.agreement();
        let jump_ms = state.clock.on_verdict(now, verdict);
        if let Some(at) = current_at {
            state.clock.on_metadata_current(at);
        }
        state.controller_error_ms = response.controller_clock_error_ms;
        self.clock.set_agreement(state);
        if let Some(jump_ms) = jump_ms {
            warn!(jump_ms, "the cluster's time has jumped; for ten minutes, deletions use the earlier time");
        }
        self.log_fault(state.clock.fault(now, Clock::own_wall()));
    }

    /// The latest time up to which the broker is known to have applied the controller's metadata. Under load
    /// the broker never has the newest offset, so it keeps waiting for an earlier one.
    fn current_at(
        &mut self,
        response: &pb::HeartbeatAccepted,
        sent_at: Timestamp,
        applied: Offset,
    ) -> Option<Timestamp> {
        let offset = Offset(response.metadata_offset());
        if applied >= offset {
            self.awaited = None;
            return Some(sent_at);
        }
        let reached = self.awaited.take_if(|(awaited, _)| applied >= *awaited);
        self.awaited.get_or_insert((offset, sent_at));
        reached.map(|(_, at)| at)
    }

    fn log_fault(&mut self, fault: Option<ClockFault>) {
        let logged = std::mem::replace(&mut self.logged, fault);
        if logged.as_ref().map(discriminant) == fault.as_ref().map(discriminant) {
            return;
        }
        match fault {
            Some(fault) => warn!("clocks disagree: {}", describe_fault(fault)),
            None => info!("the clock agrees with the cluster's again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_has_a_time_for_deletions_only_with_the_controllers_metadata() {
        let clock = Clock::start_in_cluster(&[]);
        let mut keeper = TimeKeeper::new(clock);
        let response = |offset| pb::HeartbeatAccepted {
            clock_agreement: pb::ClockAgreement::Agreed.into(),
            agreed_time_ms: 1_000_000,
            metadata_offset: Some(offset),
            ..Default::default()
        };
        keeper.on_response(&response(10), clock.now(), Offset(9));
        assert_eq!(clock.agreed(), None);
        keeper.on_response(&response(20), clock.now(), Offset(10));
        assert!(clock.agreed().is_some_and(|time| time < Timestamp(2_000_000)));
        assert!(clock.wall() < Timestamp(2_000_000));
        assert!(clock.alarm().unwrap().message.contains("days ahead of"));
    }
}
