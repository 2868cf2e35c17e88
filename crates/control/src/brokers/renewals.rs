//! Answers routine heartbeats without the task that decides, which a failover's metadata can occupy for seconds.
//!
//! A *routine* heartbeat asks for no change, and comes from a broker for which it would append no record. It only
//! renews the session. The deciding task calls [`Renewals::sync`] before each decision, and so never ends a session
//! without knowing of all its renewals.

use std::collections::BTreeMap;

use klamm_metadata::{BrokerRegistration, MetadataImage};
use klamm_types::{BrokerEpoch, BrokerId, Offset, Timestamp};

use crate::{HeartbeatRequest, HeartbeatResponse, Liveness};

/// The most heartbeats that are kept between two decisions. Further ones wait for the deciding task.
const ARRIVALS_MAX: usize = 1 << 14;

/// What a heartbeat says about the circumstances of its broker.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct BrokerCondition {
    /// All its pings are late.
    pub hears_no_peer: bool,
    /// Its process waits for the CPU.
    pub is_busy: bool,
}

/// The sessions that may be renewed, and the heartbeats since the last decision.
#[derive(Clone, Default, Debug)]
pub struct Renewals {
    renewable: BTreeMap<BrokerId, Renewable>,
    arrivals: Vec<Arrival>,
    settled_offset: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Renewable {
    epoch: BrokerEpoch,
    /// The offset that must be committed first. The records that unfence the broker are not after it.
    since: Offset,
    session_timeout_ms: u32,
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    request: HeartbeatRequest,
    condition: BrokerCondition,
    at: Timestamp,
}

impl Renewals {
    /// Records a heartbeat, and returns the response if it is routine. Any other must be passed to
    /// [`ClusterControl`](crate::ClusterControl), and counts as a sign of life while it waits.
    pub fn on_heartbeat(
        &mut self,
        committed: &MetadataImage,
        request: &HeartbeatRequest,
        condition: BrokerCondition,
        now: Timestamp,
    ) -> Option<HeartbeatResponse> {
        if self.arrivals.len() >= ARRIVALS_MAX {
            return None;
        }
        self.arrivals.push(Arrival { request: *request, condition, at: now });
        let Renewable { epoch, since, session_timeout_ms } = *self.renewable.get(&request.broker)?;
        let registration = committed.cluster.broker(request.broker)?;
        let is_routine = !request.want_fence
            && !request.want_shutdown
            && [request.epoch, registration.epoch] == [epoch; 2]
            && committed.provenance.last_offset >= since
            && needs_no_record(registration, committed);
        let caught_up = request.applied.0 >= epoch.0;
        is_routine.then_some(HeartbeatResponse {
            caught_up,
            fenced: false,
            may_shut_down: false,
            is_settled: self.settled_offset.is_some_and(|offset| request.applied >= offset),
            session_timeout_ms,
        })
    }

    /// Passes the recorded heartbeats to `liveness`, and finds the sessions that may be renewed. A session that
    /// has expired at `now` is not among them, so the decision that follows may end it.
    pub fn sync(&mut self, liveness: &mut Liveness, latest: &MetadataImage, now: Timestamp) {
        for Arrival { request, condition, at } in self.arrivals.drain(..) {
            if liveness.epoch(request.broker) == Some(request.epoch) {
                liveness.on_heartbeat(&request, at);
                liveness.set_busy(request.broker, condition.is_busy);
                if condition.hears_no_peer {
                    liveness.on_isolated(request.broker);
                }
            }
        }
        self.settled_offset = liveness.settle(latest);
        let before = std::mem::take(&mut self.renewable);
        for broker in latest.cluster.brokers() {
            if needs_no_record(broker, latest) && liveness.has_session(broker.id, now) {
                let known = before.get(&broker.id).filter(|known| known.epoch == broker.epoch);
                let since = known.map_or(latest.provenance.last_offset, |known| known.since);
                let session_timeout_ms = liveness.session_timeout_ms(broker.id, now);
                self.renewable
                    .insert(broker.id, Renewable { epoch: broker.epoch, since, session_timeout_ms });
            }
        }
    }

    /// Stops the renewals of a broker that is about to be fenced before its session expires.
    pub fn revoke(&mut self, broker: BrokerId) {
        self.renewable.remove(&broker);
    }
}

fn needs_no_record(broker: &BrokerRegistration, image: &MetadataImage) -> bool {
    broker.is_active() && broker.heard_in == image.history.current_start()
}
