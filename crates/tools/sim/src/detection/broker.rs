//! A broker's thread for pings and heartbeats, around the real detector.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_control::{BrokerCondition, ControlConfig, Evidence, HeartbeatRequest};
use klamm_metadata::MetadataImage;
use klamm_replica::silence::{Action, PeerId, RingMember, SilenceDetector, watched_by};
use klamm_replica::watchdog::{Peers, Pending, SAMPLE_MS, Wait, Watchdog, Work};
use klamm_types::{BrokerEpoch, BrokerId, Timestamp};

use super::machines::{CONTROLLER, Fault, Machines, Message};

const NEVER: Timestamp = Timestamp(-10_000);
const REPORT_INTERVAL_MS: i64 = 20;

pub(super) struct Broker {
    pub(super) id: BrokerId,
    epoch: BrokerEpoch,
    detector: SilenceDetector,
    watched: Vec<PeerId>,
    /// When each pending ping was sent.
    pings: BTreeMap<PeerId, Timestamp>,
    reported_at: Timestamp,
    /// When the last heartbeat was sent, and its flags.
    last_heartbeat: (Timestamp, [bool; 3]),
    hears_no_peer: bool,
    session_until: Timestamp,
    interrupted_at: Timestamp,
    watchdog: Watchdog,
    sampled_at: Timestamp,
    is_stuck: bool,
    /// How often the data threads have advanced, and when they next do.
    steps: u64,
    queued_until: Timestamp,
}

impl Broker {
    pub(super) fn new(id: BrokerId, image: &MetadataImage) -> Self {
        let timeout_ms = ControlConfig::default().silence_timeout_ms.expect("a default");
        Self {
            id,
            epoch: image.cluster.broker(id).expect("it is registered").epoch,
            detector: SilenceDetector::new(timeout_ms),
            watched: Vec::new(),
            pings: BTreeMap::new(),
            reported_at: NEVER,
            last_heartbeat: (NEVER, [false; 3]),
            hears_no_peer: false,
            session_until: NEVER,
            interrupted_at: NEVER,
            watchdog: Watchdog::new(timeout_ms, 0),
            sampled_at: NEVER,
            steps: 0,
            is_stuck: false,
            queued_until: NEVER,
        }
    }

    pub(super) fn has_lease(&self, now: Timestamp) -> bool {
        now < self.session_until && self.detector.lease_limit().is_none_or(|limit| now < limit)
    }

    /// Runs for a millisecond. The timer comes before the messages, which is the worse order after a pause.
    pub(super) fn step(&mut self, machines: &mut Machines, image: &MetadataImage) {
        let now = machines.now;
        if now.millis_since(self.sampled_at) >= SAMPLE_MS.into() {
            self.sample_progress(machines);
        }
        if self.detector.next_tick().is_none_or(|at| at <= now) {
            self.tick(machines, image);
        }
        while let Some(message) = machines.receive(self.id) {
            self.on_message(message, machines);
        }
        if now.millis_since(self.reported_at) >= REPORT_INTERVAL_MS {
            self.reported_at = now;
            for peer in self.watched.iter().filter(|peer| self.detector.is_silent(**peer)) {
                machines.send(
                    self.id,
                    CONTROLLER,
                    Message::Evidence(*peer, Evidence::Unresponsive { reporter: self.id }),
                );
            }
        }
        let flags @ [want_fence, hears_no_peer, is_busy] =
            [self.is_stuck, self.hears_no_peer, self.detector.own_response().is_busy];
        let interval_ms = if hears_no_peer { 100 } else { 500 };
        if now.millis_since(self.last_heartbeat.0) >= interval_ms || flags != self.last_heartbeat.1 {
            self.last_heartbeat = (now, flags);
            let condition = BrokerCondition { hears_no_peer, is_busy };
            let applied = image.provenance.last_offset;
            let request = HeartbeatRequest {
                broker: self.id,
                epoch: self.epoch,
                applied,
                want_fence,
                want_shutdown: false,
            };
            machines.send(self.id, CONTROLLER, Message::Heartbeat { request, condition, sent: now });
        }
    }

    fn sample_progress(&mut self, machines: &mut Machines) {
        let now = machines.now;
        self.sampled_at = now;
        // The queues of an overloaded broker are seconds long.
        let is_queued = machines.is_overloaded(self.id) && now < self.queued_until;
        if !is_queued && !machines.has(self.id, Fault::Hung) {
            self.queued_until = now.plus_millis(machines.draw(0, 4_000));
            self.steps += 1;
        }
        let pending = Pending { work: Work::DataTasks, id: 0, steps: self.steps };
        self.watchdog.on_sample(&[pending], |_| if is_queued { Wait::Cpu } else { Wait::Blocked });
        self.is_stuck =
            self.watchdog.verdict(Peers { working: self.watched.len(), ..Peers::default() }).fences_broker;
    }

    fn tick(&mut self, machines: &mut Machines, image: &MetadataImage) {
        let now = machines.now;
        self.pings.retain(|peer, sent| {
            let is_pending = since(now, *sent) < self.detector.ping_timeouts(*peer).1;
            if !is_pending {
                self.detector.on_error(*peer, now);
            }
            is_pending
        });
        let members = image.cluster.brokers().map(|broker| RingMember {
            id: (broker.id, broker.epoch),
            rack: broker.rack.as_deref(),
            is_active: broker.is_active(),
        });
        self.watched = watched_by(self.id, members);
        for action in self.detector.tick(now, &self.watched, &self.watched) {
            match action {
                Action::Ping(peer) => {
                    self.pings.insert(peer, now);
                    machines.send(self.id, peer.0, Message::Ping { from: self.id, sent: now });
                }
                Action::Paused { since } => (self.interrupted_at, self.session_until) = (since, NEVER),
                Action::Isolated => (self.interrupted_at, self.session_until) = (now, NEVER),
                Action::Suspect(_) | Action::Report(_) => {}
            }
        }
        self.hears_no_peer = self.detector.hears_no_peer(now);
    }

    fn on_message(&mut self, message: Message, machines: &mut Machines) {
        match message {
            Message::Ping { from, sent } => {
                let response = self.detector.own_response();
                machines.send(
                    self.id,
                    from,
                    Message::PingResponse { from: (self.id, self.epoch), sent, response },
                );
            }
            Message::PingResponse { from, sent, response } if self.pings.get(&from) == Some(&sent) => {
                self.pings.remove(&from);
                self.detector.on_response(from, response, since(machines.now, sent));
            }
            Message::HeartbeatResponse { response, .. } if response.fenced => self.session_until = NEVER,
            Message::HeartbeatResponse { sent, response } if sent >= self.interrupted_at => {
                self.session_until =
                    self.session_until.max(sent.plus_millis(response.session_timeout_ms.into()));
                self.detector.on_renewed(sent);
            }
            _ => {}
        }
    }
}

fn since(now: Timestamp, earlier: Timestamp) -> Duration {
    Duration::from_millis(now.millis_since(earlier).unsigned_abs())
}
