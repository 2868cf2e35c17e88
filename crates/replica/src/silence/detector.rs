//! Decides when to ping other brokers, and what it means if they do not respond. A state machine without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{BrokerEpoch, BrokerId, ResponseTimes, Timestamp};

use super::busyness::{Busyness, LATE_MS, busy_factor};

/// The time between two pings of a watched broker.
const PING_INTERVAL_MS: i64 = 100;
/// The same while one of the two is busy. With a tenth of a core, pings are much of the work.
const BUSY_PING_INTERVAL_MS: i64 = 300;
/// The time between two pings of a broker that is not watched. They only show whether the link works.
const LINK_PING_INTERVAL_MS: i64 = 500;
/// The time between two ticks while a ping is late.
const ALERT_TICK_MS: i64 = 10;
/// The time between two ticks while it is unclear whether this process is busy.
const DOUBT_TICK_MS: i64 = 25;
/// How long a ping may take between calm brokers on a short link.
pub const PING_TIMEOUT_MS: i64 = 1_000;
/// Between busy brokers, a ping is not repeated sooner.
const BUSY_HEDGE_MS: i64 = 500;
/// Between busy brokers, only the quickest of this many responses counts as the latency of their link.
const BUSY_SAMPLES: usize = 6;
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

/// What a broker says about itself in response to a ping.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PingResponse {
    /// The silence after which it may be reported, which is longer while it is busy; 0 if it must not be reported.
    pub silence_timeout_ms: u32,
    pub is_busy: bool,
}

/// A broker in one registration.
pub type PeerId = (BrokerId, BrokerEpoch);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Ping(PeerId),
    /// The peer may soon be fenced: delay Metadata responses that name it as a leader.
    Suspect(PeerId),
    /// Report the peer to the controller for as long as [`SilenceDetector::is_silent`] is true.
    Report(PeerId),
    /// This process was paused, and may have been fenced at `since`.
    Paused {
        since: Timestamp,
    },
    /// Neither a peer nor a controller responds, so this broker is probably the one that is being fenced.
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
    /// Only a watched peer can be silent.
    is_watched: bool,
    /// The longer of its silence timeout and ours, when neither is busy; `None` until it has responded with one
    /// while it was watched.
    timeout_ms: Option<i64>,
    last_ping: Option<Timestamp>,
    is_ping_pending: bool,
    /// Whether a ping has failed since the last response.
    has_failed: bool,
    /// When the oldest ping without a response was sent, moved by the pauses of this process.
    waiting_since: Option<Timestamp>,
    /// How far short pauses have moved `waiting_since`.
    discounted_ms: i64,
    /// According to its last response.
    is_busy: bool,
    /// Whether the peer or this broker is busy.
    is_either_busy: bool,
    stage: Stage,
    times: ResponseTimes,
    /// The times of the responses since the last entry in `times`.
    samples: Vec<Duration>,
}

impl Peer {
    /// `timeout_ms`, raised if the link is long or loses packets, or if one of its ends is busy.
    fn patience_ms(&self, timeout_ms: i64) -> i64 {
        let patience = self.times.patience(Duration::from_millis(timeout_ms.unsigned_abs()));
        let patience_ms = i64::try_from(patience.as_millis()).unwrap_or(i64::MAX);
        patience_ms.max(timeout_ms * busy_factor(self.is_either_busy))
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

/// The rules by which one broker judges its peers and itself.
#[derive(Default, Debug)]
pub struct SilenceDetector {
    timeout_ms: i64,
    peers: BTreeMap<PeerId, Peer>,
    /// The times of the last tick and of the next one; `None` without peers.
    ticks: Option<(Timestamp, Timestamp)>,
    isolated_since: Option<Timestamp>,
    /// When the last heartbeat that renewed the lease was sent.
    renewed_at: Option<Timestamp>,
    /// When an isolation last ended the lease.
    interrupted_at: Option<Timestamp>,
    busyness: Busyness,
}

impl SilenceDetector {
    /// With a `timeout_ms` of 0, this broker is not reported, and must watch no other.
    pub fn new(timeout_ms: u32) -> Self {
        Self { timeout_ms: timeout_ms.into(), ..Self::default() }
    }

    /// Pings exactly `pinged` from now on, and watches those that are also in `watched`. Must be called again at
    /// [`next_tick`](Self::next_tick).
    pub fn tick(&mut self, now: Timestamp, pinged: &[PeerId], watched: &[PeerId]) -> Vec<Action> {
        let mut actions = Vec::from_iter(self.discount_own_pause(now));
        self.peers.retain(|id, peer| pinged.contains(id) && peer.is_watched == watched.contains(id));
        self.discount_own_isolation(now);
        let mut next =
            now.plus_millis(if self.busyness.is_in_doubt(now) { DOUBT_TICK_MS } else { PING_INTERVAL_MS });
        for &id in pinged {
            let peer = self.peers.entry(id).or_default();
            peer.is_watched = watched.contains(&id);
            peer.is_either_busy = peer.is_busy || self.busyness.since().is_some();
            let interval_ms = match peer.stage {
                // A peer that is back just before the timeout must get a ping in time.
                Stage::Suspected => ALERT_TICK_MS,
                _ if !peer.is_watched => LINK_PING_INTERVAL_MS,
                _ if peer.is_either_busy => BUSY_PING_INTERVAL_MS,
                _ => PING_INTERVAL_MS,
            };
            let is_due = peer.last_ping.is_none_or(|last| now.millis_since(last) >= interval_ms);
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
            let round_trip_ms = i64::try_from(peer.times.round_trip().as_millis()).unwrap_or(0);
            let is_late = peer
                .waiting_since
                .is_some_and(|since| now.millis_since(since) >= self.timeout_ms / 6 + round_trip_ms);
            if is_late && peer.timeout_ms.is_some() && peer.stage < Stage::Silent {
                next = now.plus_millis(ALERT_TICK_MS);
            }
        }
        actions.extend(self.check_isolation(now));
        self.ticks = (!self.peers.is_empty()).then_some((now, next));
        actions
    }

    /// Silent peers alone do not end the lease. As long as a controller keeps renewing it, no other broker leads.
    fn check_isolation(&mut self, now: Timestamp) -> Option<Action> {
        if !self.all_watched(|peer| peer.stage == Stage::Silent) {
            (self.isolated_since, self.interrupted_at) = (None, None);
            return None;
        }
        self.isolated_since.get_or_insert(now);
        // A controller that is cut off together with this broker renews leases for two thirds of the timeout.
        let recent_ms = self.watched().map(|peer| peer.patience_ms(self.timeout_ms)).min()? / 3;
        let is_renewed = self.renewed_at.is_some_and(|at| now.millis_since(at) < recent_ms);
        if is_renewed || self.interrupted_at > self.renewed_at {
            return None;
        }
        self.interrupted_at = Some(now);
        Some(Action::Isolated)
    }

    /// A process cannot receive responses while it is paused, so that time does not count against its peers. The
    /// discount for short pauses is limited, or a broker with a tenth of a core would wait ten times as long.
    fn discount_own_pause(&mut self, now: Timestamp) -> Option<Action> {
        let late = now.millis_since(self.next_tick()?);
        let paused = self.lease_limit().filter(|limit| now >= *limit).map(|since| Action::Paused { since });
        self.busyness.on_tick(now, late);
        let short_ms = self.timeout_ms * 2 / 3;
        for peer in self.peers.values_mut().filter(|_| late > LATE_MS) {
            let Some(since) = &mut peer.waiting_since else { continue };
            let discount = if late > short_ms { late } else { late.min(short_ms - peer.discounted_ms) };
            peer.discounted_ms = short_ms.min(peer.discounted_ms + discount);
            *since = since.plus_millis(discount);
        }
        paused
    }

    /// When an isolation ends, the connections come back one by one. So the timeout starts again for each
    /// peer that is still silent.
    fn discount_own_isolation(&mut self, now: Timestamp) {
        if self.isolated_since.is_some() && self.watched().any(|peer| peer.stage < Stage::Silent) {
            for peer in self.peers.values_mut().filter(|peer| peer.stage == Stage::Silent) {
                (peer.waiting_since, peer.stage) = (Some(now), Stage::Responsive);
            }
        }
    }

    fn watched(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.is_watched)
    }

    /// Whether there are watched peers, and `test` holds for all of them.
    fn all_watched(&self, test: impl Fn(&Peer) -> bool) -> bool {
        self.watched().next().is_some() && self.watched().all(test)
    }

    /// `None` if there are no peers.
    pub fn next_tick(&self) -> Option<Timestamp> {
        self.ticks.map(|(_, next)| next)
    }

    /// The earliest time at which peers could report this broker, if it stood still from the last tick on.
    pub fn lease_limit(&self) -> Option<Timestamp> {
        let (last, _) = self.ticks.filter(|_| self.watched().next().is_some())?;
        // The peers must have had the time to learn of the longer timeout.
        let is_known_busy =
            self.busyness.since().is_some_and(|since| last.millis_since(since) >= self.timeout_ms);
        Some(last.plus_millis(self.timeout_ms * busy_factor(is_known_busy)))
    }

    /// What this broker responds to pings until the next tick.
    pub fn own_response(&self) -> PingResponse {
        let is_busy = self.busyness.since().is_some();
        PingResponse {
            silence_timeout_ms: u32::try_from(self.timeout_ms * busy_factor(is_busy)).unwrap_or(u32::MAX),
            is_busy,
        }
    }

    /// A controller has renewed the lease in response to the heartbeat that was sent at `sent`.
    pub fn on_renewed(&mut self, sent: Timestamp) {
        self.renewed_at = Some(sent);
    }

    /// A ping has got its response, which `took` this long.
    pub fn on_response(&mut self, id: PeerId, response: PingResponse, took: Duration) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let is_either_busy = response.is_busy || self.busyness.since().is_some();
        // A response after the timeout shows a pause or a cut, and says nothing about the link's latency.
        if took.as_millis()
            < peer.patience_ms(peer.timeout_ms.unwrap_or(PING_TIMEOUT_MS)).unsigned_abs().into()
        {
            peer.samples.push(took);
        }
        if (!is_either_busy || peer.samples.len() >= BUSY_SAMPLES)
            && let Some(quickest) = peer.samples.drain(..).min()
        {
            peer.times.note(quickest);
        }
        let its_timeout_ms = i64::from(response.silence_timeout_ms) / busy_factor(response.is_busy);
        *peer = Peer {
            timeout_ms: (peer.is_watched && its_timeout_ms > 0).then(|| self.timeout_ms.max(its_timeout_ms)),
            last_ping: peer.last_ping,
            is_watched: peer.is_watched,
            is_busy: response.is_busy,
            is_either_busy,
            times: std::mem::take(&mut peer.times),
            samples: std::mem::take(&mut peer.samples),
            ..Peer::default()
        };
    }

    /// When to repeat a ping on a new connection, and when to give it up.
    pub fn ping_timeouts(&self, id: PeerId) -> (Duration, Duration) {
        let unknown = Peer::default();
        let peer = self.peers.get(&id).unwrap_or(&unknown);
        let millis = |millis: i64| Duration::from_millis(millis.unsigned_abs());
        let for_busyness = if peer.is_either_busy { BUSY_HEDGE_MS } else { 0 };
        (peer.times.hedge_interval().max(millis(for_busyness)), millis(peer.patience_ms(PING_TIMEOUT_MS)))
    }

    /// A ping has failed. Behind a proxy, errors are the only sign of a crash, so they count as silence. But prompt
    /// errors from all peers do not: this broker's network works, and they may share one proxy.
    pub fn on_error(&mut self, id: PeerId, now: Timestamp) {
        let responds = |peer: &Peer| peer.is_watched && !peer.has_failed && peer.stage == Stage::Responsive;
        let hears_another = self.peers.iter().any(|(other, peer)| *other != id && responds(peer));
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.is_ping_pending = false;
        peer.has_failed = true;
        // An error that needed no retransmission was sent by the other host, or by a proxy in front of it.
        let prompt_ms = i64::try_from(peer.times.hedge_interval().as_millis()).unwrap_or(i64::MAX);
        if !hears_another && peer.last_ping.is_some_and(|sent| now.millis_since(sent) < prompt_ms) {
            (peer.waiting_since, peer.stage) = (None, Stage::Responsive);
        }
    }

    /// Whether the peer has responded with its silence timeout. Until then it is not reported, and is fenced
    /// only when its session expires.
    pub fn may_report(&self, id: PeerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.timeout_ms.is_some())
    }

    pub fn is_silent(&self, id: PeerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.stage == Stage::Silent)
    }

    /// Whether there are watched peers, and all have left a ping without a response for a third of the timeout. That
    /// is early enough to get a heartbeat through a connection that receives no acknowledgements any more.
    pub fn hears_no_peer(&self, now: Timestamp) -> bool {
        self.all_watched(|peer| {
            let waiting = peer.timeout_ms.and(peer.waiting_since);
            waiting.is_some_and(|since| now.millis_since(since) >= peer.patience_ms(self.timeout_ms) / 3)
        })
    }

    pub fn isolation(&self, now: Timestamp) -> Isolation {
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
