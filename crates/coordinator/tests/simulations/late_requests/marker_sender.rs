//! Sends markers that do not bump the epoch, by the rules that the broker's sender keeps.

use std::collections::BTreeMap;

use klamm_coordinator::transaction::{MarkerAttempt, MarkerGeneration};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch};

/// How long the sender waits for a response.
const SEND_TIMEOUT: i64 = 60;

/// A request with a marker for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MarkerRequest {
    pub(crate) attempt: MarkerAttempt,
    sent: i64,
}

/// The senders of all coordinators so far. Each has its coordinator epoch as its broker id.
#[derive(Default)]
pub(crate) struct MarkerSenders {
    /// By sender, partition and leader epoch.
    in_flight: BTreeMap<(BrokerId, usize, LeaderEpoch), MarkerRequest>,
    lost_requests: u64,
}

impl MarkerSenders {
    /// The request to send now; `None` while the sender waits for an earlier one.
    pub(crate) fn next_request(
        &mut self,
        now: i64,
        sender: BrokerId,
        at: usize,
        leader_epoch: LeaderEpoch,
    ) -> Option<MarkerRequest> {
        if let Some(earlier) = self.in_flight.get(&(sender, at, leader_epoch)) {
            if now < earlier.sent + SEND_TIMEOUT {
                return None;
            }
            self.lost_requests += 1;
        }
        let generation = MarkerGeneration { broker_epoch: BrokerEpoch(1), lost_requests: self.lost_requests };
        let request =
            MarkerRequest { attempt: MarkerAttempt { sender, generation, leader_epoch }, sent: now };
        self.in_flight.insert((sender, at, leader_epoch), request);
        Some(request)
    }

    /// Whether a response counts: its sender still waits for it, and its leader has not been replaced.
    pub(crate) fn on_response(
        &mut self,
        at: usize,
        request: MarkerRequest,
        leader_epoch: LeaderEpoch,
    ) -> bool {
        let key = (request.attempt.sender, at, leader_epoch);
        self.in_flight.get(&key) == Some(&request) && self.in_flight.remove(&key).is_some()
    }
}
