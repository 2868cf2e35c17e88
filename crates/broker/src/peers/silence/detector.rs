//! Decides when to ping other brokers, and what it means if they do not respond. A state machine without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_rpc::ResponseTimes;
use klamm_types::{BrokerEpoch, BrokerId, Timestamp};

/// The time between two pings of a broker.
const PING_INTERVAL_MS: i64 = 100;
/// The time between two ticks while a ping is late.
const ALERT_TICK_MS: i64 = 10;
/// A tick that is later than this shows that this process was paused.
const TICK_SLACK_MS: i64 = 50;
/// An error that comes within this time was sent by the other host, so that host is not silent.
const PROMPT_ERROR_MS: i64 = 200;
/// How long an isolation is [`Isolation::Recent`].
const RECENT_ISOLATION_MS: i64 = 3_000;

/// Whether a broker is cut off from all others. If it is, its metadata is probably outdated, so its clients
/// must be sent to other brokers.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Isolation {
    #[default]
    None,
    /// Clients are looking for the new leaders, and must not get the old ones from here.
    Recent,
    /// Most clients have the new leaders, and operators must be able to ask this broker for its state.
    Lasting,
}

/// A broker in one registration.
pub(super) type PeerId = (BrokerId, BrokerEpoch);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Ping(PeerId),
    /// The peer may soon be fenced: delay Metadata responses that name it as a leader.
    Suspect(PeerId),
    /// Report the peer to the controller for as long as [`SilenceDetector::is_silent`] is true.
    Report(PeerId),
    /// This process was paused, and may have been fenced at `since`.
    Paused {
        since: Timestamp,
    },
    /// No peer responds, so this broker is probably the one that is being fenced.
    Isolated,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
enum Stage {
    #[default]
    Responsive,
    Suspected,
    Silent,
}

#[derive(Default, Debug)]
struct Peer {
    /// The longer of its silence timeout and ours; `None` until it has responded with one.
    timeout_ms: Option<i64>,
    last_ping: Option<Timestamp>,
    is_ping_pending: bool,
    /// When the oldest ping without a response was sent, moved by the pauses of this process.
    waiting_since: Option<Timestamp>,
    stage: Stage,
    times: ResponseTimes,
}

impl Peer {
    /// `timeout_ms`, raised if the link is long or loses packets.
    fn patience_ms(&self, timeout_ms: i64) -> i64 {
        let patience = self.times.patience(Duration::from_millis(timeout_ms.unsigned_abs()));
        i64::try_from(patience.as_millis()).unwrap_or(i64::MAX)
    }

    fn stage_at(&self, now: Timestamp) -> Stage {
        let Some((timeout, since)) = self.timeout_ms.zip(self.waiting_since) else {
            return Stage::Responsive;
        };
        let timeout = self.patience_ms(timeout);
        match now.millis_since(since) {
            waited if waited >= timeout => Stage::Silent,
            waited if waited >= timeout * 3 / 4 => Stage::Suspected,
            _ => Stage::Responsive,
        }
    }
}

#[derive(Debug)]
pub(super) struct SilenceDetector {
    timeout_ms: i64,
    peers: BTreeMap<PeerId, Peer>,
    /// The times of the last tick and of the next one; `None` without peers.
    ticks: Option<(Timestamp, Timestamp)>,
    isolated_since: Option<Timestamp>,
}

impl SilenceDetector {
    pub(super) fn new(timeout_ms: u32) -> Self {
        Self { timeout_ms: i64::from(timeout_ms), peers: BTreeMap::new(), ticks: None, isolated_since: None }
    }

    /// Watches exactly `watched` from now on. Must be called again at [`next_tick`](Self::next_tick).
    pub(super) fn tick(&mut self, now: Timestamp, watched: &[PeerId]) -> Vec<Action> {
        let mut actions = Vec::from_iter(self.discount_own_pause(now));
        self.peers.retain(|id, _| watched.contains(id));
        self.discount_own_isolation(now);
        let mut next = now.plus_millis(PING_INTERVAL_MS);
        for &id in watched {
            let peer = self.peers.entry(id).or_default();
            let is_due = peer.last_ping.is_none_or(|last| now.millis_since(last) >= PING_INTERVAL_MS);
            if is_due && !peer.is_ping_pending {
                (peer.last_ping, peer.is_ping_pending) = (Some(now), true);
                peer.waiting_since.get_or_insert(now);
                actions.push(Action::Ping(id));
            }
            let stage = peer.stage_at(now);
            if peer.stage == Stage::Responsive && stage > Stage::Responsive {
                actions.push(Action::Suspect(id));
            }
            if peer.stage < Stage::Silent && stage == Stage::Silent {
                actions.push(Action::Report(id));
            }
            peer.stage = peer.stage.max(stage);
            let is_late = peer.waiting_since.is_some_and(|since| since < now);
            if is_late && peer.timeout_ms.is_some() && peer.stage < Stage::Silent {
                next = now.plus_millis(ALERT_TICK_MS);
            }
        }
        if self.peers.is_empty() || self.peers.values().any(|peer| peer.stage < Stage::Silent) {
            self.isolated_since = None;
        } else if self.isolated_since.is_none() {
            self.isolated_since = Some(now);
            actions.push(Action::Isolated);
        }
        self.ticks = (!self.peers.is_empty()).then_some((now, next));
        actions
    }

    /// A process cannot receive responses while it is paused, so that time does not count against its peers.
    fn discount_own_pause(&mut self, now: Timestamp) -> Option<Action> {
        let late = now.millis_since(self.next_tick()?);
        if late > TICK_SLACK_MS {
            for since in self.peers.values_mut().filter_map(|peer| peer.waiting_since.as_mut()) {
                *since = since.plus_millis(late);
            }
        }
        self.lease_limit().filter(|limit| now >= *limit).map(|since| Action::Paused { since })
    }

    /// When an isolation ends, the connections come back one by one. So the timeout starts again for each
    /// peer that is still silent.
    fn discount_own_isolation(&mut self, now: Timestamp) {
        if self.isolated_since.is_some() && self.peers.values().any(|peer| peer.stage < Stage::Silent) {
            for peer in self.peers.values_mut().filter(|peer| peer.stage == Stage::Silent) {
                (peer.waiting_since, peer.stage) = (Some(now), Stage::Responsive);
            }
        }
    }

    /// `None` if there are no peers.
    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        self.ticks.map(|(_, next)| next)
    }

    /// The earliest time at which peers could report this broker, if it stood still from the last tick on.
    pub(super) fn lease_limit(&self) -> Option<Timestamp> {
        self.ticks.map(|(last, _)| last.plus_millis(self.timeout_ms))
    }

    /// `timeout_ms` is the peer's silence timeout; 0 if it must not be reported.
    pub(super) fn on_response(&mut self, id: PeerId, timeout_ms: u32) {
        if let Some(peer) = self.peers.get_mut(&id) {
            let timeout_ms = (timeout_ms > 0).then(|| self.timeout_ms.max(i64::from(timeout_ms)));
            let times = std::mem::take(&mut peer.times);
            *peer = Peer { timeout_ms, last_ping: peer.last_ping, times, ..Peer::default() };
        }
    }

    pub(super) fn note_response_time(&mut self, id: PeerId, took: Duration) {
        // A response after the timeout shows a pause or a cut, and says nothing about the link's latency.
        let is_usual =
            |peer: &&mut Peer| took.as_millis() < peer.patience_ms(self.timeout_ms).unsigned_abs().into();
        if let Some(peer) = self.peers.get_mut(&id).filter(is_usual) {
            peer.times.note(took);
        }
    }

    pub(super) fn response_times(&self, id: PeerId) -> Option<&ResponseTimes> {
        self.peers.get(&id).map(|peer| &peer.times)
    }

    /// A ping has failed. A dead process refuses connections at once, and is detected by that.
    pub(super) fn on_error(&mut self, id: PeerId, now: Timestamp) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.is_ping_pending = false;
        if peer.last_ping.is_some_and(|sent| now.millis_since(sent) < PROMPT_ERROR_MS) {
            (peer.waiting_since, peer.stage) = (None, Stage::Responsive);
        }
    }

    /// Whether the peer has responded with its silence timeout. Until then it is not reported, and is fenced
    /// only when its session expires.
    pub(super) fn may_report(&self, id: PeerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.timeout_ms.is_some())
    }

    pub(super) fn is_silent(&self, id: PeerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.stage == Stage::Silent)
    }

    /// Whether there are peers, and all have left a ping without a response for a third of the timeout. That
    /// is early enough to get a heartbeat through a connection that receives no acknowledgements any more.
    pub(super) fn hears_no_peer(&self, now: Timestamp) -> bool {
        let is_late = |peer: &Peer| {
            let waiting = peer.timeout_ms.and(peer.waiting_since);
            waiting.is_some_and(|since| now.millis_since(since) >= peer.patience_ms(self.timeout_ms) / 3)
        };
        !self.peers.is_empty() && self.peers.values().all(is_late)
    }

    pub(super) fn isolation(&self, now: Timestamp) -> Isolation {
        match self.isolated_since {
            None => Isolation::None,
            Some(since) if now.millis_since(since) < RECENT_ISOLATION_MS => Isolation::Recent,
            Some(_) => Isolation::Lasting,
        }
    }
}

#[cfg(test)]
#[path = "detector_test.rs"]
mod tests;
