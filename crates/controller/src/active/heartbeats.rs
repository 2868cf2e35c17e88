//! The state that the active controller shares with the session streams, which answer routine heartbeats themselves.

use std::sync::Arc;

use klamm_control::{BrokerCondition, HeartbeatRequest, HeartbeatResponse, Renewals};
use klamm_metadata::MetadataImage;
use klamm_types::{BrokerId, Timestamp};
use parking_lot::Mutex;

use super::cluster_clock::{ClockReport, ClusterClock};
use super::sessions::LastHeard;
use crate::clock::Clock;

/// A broker's heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) request: HeartbeatRequest,
    pub(crate) condition: BrokerCondition,
    /// The broker's wall-clock time.
    pub(crate) wall: Timestamp,
}

/// What the heartbeats of one leadership have shown. Its lock is never held during a decision.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    term: u64,
    clock: Clock,
    pub(crate) renewals: Renewals,
    pub(crate) heard: LastHeard,
    pub(crate) clocks: ClusterClock,
}

impl Heartbeats {
    pub(crate) fn new(term: u64, node: BrokerId, clock: Clock) -> Arc<Mutex<Self>> {
        let clocks = ClusterClock::new(node);
        Arc::new(Mutex::new(Self {
            term,
            clock,
            renewals: Renewals::default(),
            heard: LastHeard::default(),
            clocks,
        }))
    }

    /// Records a heartbeat, and returns the response if it is [routine](Renewals).
    pub(crate) fn try_renew(
        &mut self,
        committed: &MetadataImage,
        heartbeat: &Heartbeat,
    ) -> Option<(HeartbeatResponse, ClockReport)> {
        // The deciding task may be too busy to have noticed that its leadership has ended.
        if u64::try_from(committed.provenance.last_epoch) != Ok(self.term) {
            return None;
        }
        let Heartbeat { request, condition, .. } = heartbeat;
        let response = self.renewals.on_heartbeat(committed, request, *condition, self.clock.now())?;
        Some((response, self.on_accepted(committed, heartbeat)))
    }

    /// Records the times of an accepted heartbeat, and compares the clocks.
    pub(crate) fn on_accepted(&mut self, image: &MetadataImage, heartbeat: &Heartbeat) -> ClockReport {
        self.heard.note(heartbeat.request.broker, self.clocks.wall());
        self.clocks.on_heartbeat(image, heartbeat.request.broker, heartbeat.wall)
    }
}
