//! A simulated share consumer, which sends heartbeats, fetches records and acknowledges them.

use std::collections::BTreeSet;

use klamm_coordinator::group::{Caller, GroupRequest, GroupResponse, ShareRequest, ShareResponse};
use klamm_coordinator::share::partition::{AcquireMode, AcquiredRange};
use klamm_protocol::messages::ShareGroupHeartbeatRequest;

use super::network::{Acknowledged, LeaderRequest, MemberId, Message, Network, TIMEOUT_MS};
use super::replicated::{GROUP, TOPIC};

pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

pub(crate) const HEARTBEAT_INTERVAL_MS: i32 = 300;

pub(crate) struct Member {
    pub(crate) id: MemberId,
    epoch: i32,
    /// Whether the member is assigned partition 0.
    is_assigned: bool,
    heartbeat_at: i64,
    /// The epoch of the leader that the member knows.
    leader: i32,
    /// The leaders with which the member has a session.
    sessions: BTreeSet<i32>,
    /// Offsets that the member has received and not acknowledged.
    received: BTreeSet<i64>,
    /// When the member acknowledges or fetches next.
    acts_at: i64,
}

impl Member {
    pub(crate) fn new(id: MemberId, leader: i32) -> Self {
        let sessions = BTreeSet::new();
        Self {
            id,
            epoch: 0,
            is_assigned: false,
            heartbeat_at: 0,
            leader,
            sessions,
            received: BTreeSet::new(),
            acts_at: 0,
        }
    }

    pub(crate) fn on_time(&mut self, network: &mut Network, current_leader: i32) {
        if network.time >= self.heartbeat_at {
            self.heartbeat_at = network.time + i64::from(HEARTBEAT_INTERVAL_MS);
            self.send_heartbeat(network);
        }
        if network.time < self.acts_at {
            return;
        }
        if !self.received.is_empty() {
            let ranges = self.decide(network);
            self.send(network, LeaderRequest::Acknowledge(ranges));
            self.acts_at = network.time + network.below(60);
        } else if self.is_assigned {
            self.leader = current_leader;
            let whole_batches = AcquireMode::BatchOptimized { batch_size: 1 + network.random.below(10) };
            let mode = if network.random.one_in(2) { AcquireMode::RecordLimit } else { whole_batches };
            let records_max = 1 + network.random.below(20);
            self.send(network, LeaderRequest::Fetch(mode, records_max));
            self.acts_at = network.time + TIMEOUT_MS;
        }
    }

    fn send(&mut self, network: &mut Network, request: LeaderRequest) {
        self.sessions.insert(self.leader);
        network.send(Message::Leader(self.leader, self.id, request));
    }

    fn send_heartbeat(&self, network: &mut Network) {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.to_string(),
            member_epoch: self.epoch,
            subscribed_topic_names: (self.epoch == 0).then(|| vec![TOPIC.into()]),
            ..ShareGroupHeartbeatRequest::default()
        };
        let request = GroupRequest::Share(GROUP.into(), ShareRequest::Heartbeat(Caller::default(), request));
        // A connection delivers a request at most once.
        if !network.fails(15) {
            network.send_once(Message::Group(Some(self.id), Box::new(request)));
        }
    }

    /// Acknowledges some of the received records. A few offsets are poison, and are always released.
    fn decide(&mut self, network: &mut Network) -> Vec<Acknowledged> {
        let mut ranges: Vec<Acknowledged> = Vec::new();
        let common = network.random.pick(&[ACCEPT, ACCEPT, RELEASE, RENEW]).unwrap();
        for offset in self.received.clone() {
            let code = match network.below(20) {
                _ if offset % 50 < 3 => RELEASE,
                _ if !network.has_faults => ACCEPT,
                0 => continue,
                1 => REJECT,
                2 => GAP,
                3 => RELEASE,
                _ => common,
            };
            if code != RENEW {
                self.received.remove(&offset);
            }
            match ranges.last_mut() {
                Some((_, last, types)) if *last + 1 == offset && !network.random.one_in(8) => {
                    *last = offset;
                    types.push(code);
                }
                _ => ranges.push((offset, offset, vec![code])),
            }
        }
        for (_, _, types) in &mut ranges {
            if types.iter().all(|code| *code == types[0]) {
                types.truncate(1);
            }
        }
        ranges
    }

    pub(crate) fn on_fetched(&mut self, network: &mut Network, ranges: &[AcquiredRange]) {
        self.received.extend(ranges.iter().flat_map(|range| range.first.0..=range.last.0));
        let longest = if network.fails(15) { 1500 } else { 30 };
        self.acts_at = network.time + network.below(longest);
    }

    pub(crate) fn on_heartbeat_response(&mut self, response: &GroupResponse) {
        let GroupResponse::Share(ShareResponse::Heartbeat(response, _)) = response else {
            panic!("{response:?}")
        };
        if response.error_code != 0 {
            self.epoch = 0;
            self.is_assigned = false;
        } else if response.member_epoch >= self.epoch {
            self.epoch = response.member_epoch;
            if let Some(assignment) = &response.assignment {
                self.is_assigned =
                    assignment.topic_partitions.iter().any(|topic| topic.partitions.contains(&0));
            }
        }
    }

    /// Ends the member's connections. Unless the member has crashed, it also leaves the group.
    pub(crate) fn stop(mut self, network: &mut Network, has_crashed: bool) {
        for leader in &self.sessions {
            network.send_once(Message::Leader(*leader, self.id, LeaderRequest::Close));
        }
        if !has_crashed {
            self.epoch = -1;
            self.send_heartbeat(network);
        }
    }
}
