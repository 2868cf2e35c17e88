//! Detects dead brokers, by missed heartbeats, by closed connections and by the reports of other brokers.
//!
//! Safety does not depend on it: fencing is a metadata record, and epochs enforce it. A wrong detection costs
//! one election.

use std::collections::{BTreeMap, VecDeque};

use klamm_metadata::MetadataImage;
use klamm_types::{BrokerEpoch, BrokerId, Offset, Timestamp};

use crate::{ControlConfig, HeartbeatRequest};

/// An observation that suggests that a broker is dead or alive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// The broker's session stream to this controller has ended.
    StreamEnded,
    /// A probe was refused, or there was no route.
    ProbeRefused,
    /// A probe got no response, or the host name did not resolve.
    ProbeUnanswered,
    /// Another broker's fetch stream from this broker has ended.
    PeerStreamEnded,
    /// The broker has not responded to the pings of `reporter` within the silence timeout.
    Unresponsive { reporter: BrokerId },
    /// The broker's stream is back. A successful probe does not count: a new process may already listen on
    /// the port.
    Reconnected,
}

/// What follows from a piece of evidence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "a broker found dead must be fenced, and a suspected one probed"]
pub enum Suspicion {
    /// Nothing: the broker is unknown, has another epoch, or is alive.
    None,
    /// The caller must probe the broker, not before this time.
    Probe { at: Timestamp },
    /// The broker is dead: fence it.
    Dead,
    /// The broker appears dead, but too many do at once: only an expired session fences it.
    TooManyDown,
}

/// Time between two probes of a broker that may be dead.
const PROBE_INTERVAL_MS: i64 = 10;
/// Within this time, at most a minority of the brokers is fenced because of closed connections.
const FENCING_WINDOW_MS: i64 = 1_000;
/// How long another broker's report of a closed stream stays valid.
const PEER_REPORT_MS: i64 = 1_000;
/// How late a heartbeat of a healthy broker may be.
const HEARTBEAT_SLACK_MS: u32 = 100;
/// The heartbeats of a busy broker count as missed after this many times the usual silence.
const BUSY_FACTOR: i64 = 2;
/// A broker's session timeout is at least its longest recent pause times this factor.
const PAUSE_FACTOR: i64 = 4;
/// How long a broker counts as newly registered. A client that failed to connect before may wait up to ten
/// seconds before it retries (librdkafka's `reconnect.backoff.max.ms`).
const NEWCOMER_MS: i64 = 15_000;
/// How long a pause is remembered, in buckets of one minute.
const PAUSE_MINUTES: usize = 10;

/// What the active controller has observed of the brokers since it became active. The state is in memory
/// only: a new active controller grants every broker a new session. Times are of one monotonic clock that
/// includes suspension.
#[derive(Clone, Debug)]
pub struct Liveness {
    config: ControlConfig,
    sessions: BTreeMap<BrokerId, Session>,
    fenced_on_evidence: Vec<(BrokerId, Timestamp)>,
    last_tick: Timestamp,
    /// See [`Self::settle`].
    settled_offset: Option<Offset>,
}

#[derive(Clone, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// When it registered, if this controller saw it.
    registered: Option<Timestamp>,
    last_heartbeat: Timestamp,
    /// Whether the last heartbeat shows that the broker can be reached. False if this controller has had none
    /// yet.
    is_heard: bool,
    /// Whether this controller has had a heartbeat that did not request a shutdown.
    is_staying: bool,
    /// Whether its process waits for the CPU, according to the last heartbeat.
    is_busy: bool,
    /// The last time at which the broker was known to be cut off from this controller or from all other
    /// brokers.
    cut_off_at: Option<Timestamp>,
    applied: Offset,
    /// The longest gap between heartbeats in each recent minute, as (minute, milliseconds).
    pauses: VecDeque<(i64, i64)>,
    stream_ended: bool,
    refused_probes: u32,
    unanswered: bool,
    last_refusal: Option<Timestamp>,
    peer_report: Option<Timestamp>,
    dead: bool,
    /// The metadata offset that all unfenced brokers must have applied before this one may exit; set
    /// during its shutdown.
    shutdown_offset: Option<Offset>,
    /// While it is fenced: the metadata offset that it must apply to be unfenced.
    fencing_offset: Option<Offset>,
}

impl Session {
    fn new(epoch: BrokerEpoch, now: Timestamp) -> Self {
        Self {
            epoch,
            registered: None,
            last_heartbeat: now,
            is_heard: false,
            is_staying: false,
            is_busy: false,
            cut_off_at: None,
            applied: Offset(-1),
            pauses: VecDeque::new(),
            stream_ended: false,
            refused_probes: 0,
            unanswered: false,
            last_refusal: None,
            peer_report: None,
            dead: false,
            shutdown_offset: None,
            fencing_offset: None,
        }
    }

    fn clear_suspicion(&mut self) {
        self.stream_ended = false;
        self.refused_probes = 0;
        self.unanswered = false;
        self.last_refusal = None;
        self.peer_report = None;
    }

    /// Records a pause of `millis` that ended at `now`. Keeps the longest one of each of the last ten
    /// minutes.
    fn note_pause(&mut self, now: Timestamp, millis: i64) {
        let minute = now.0.div_euclid(60_000);
        match self.pauses.back_mut() {
            Some((last, longest)) if *last == minute => *longest = millis.max(*longest),
            _ => self.pauses.push_back((minute, millis)),
        }
        if self.pauses.len() > PAUSE_MINUTES {
            self.pauses.pop_front();
        }
    }

    fn longest_pause(&self, now: Timestamp) -> i64 {
        let oldest = now.0.div_euclid(60_000) - PAUSE_MINUTES as i64;
        let recent = self.pauses.iter().filter(|(minute, _)| *minute > oldest);
        recent.map(|(_, millis)| *millis).max().unwrap_or(0)
    }
}

impl Liveness {
    /// The state of a controller that becomes active at `now`: every registered, unfenced broker gets a full
    /// session. Evidence collected before must be passed in afterwards, and counts at once.
    pub fn take_over(image: &MetadataImage, config: &ControlConfig, now: Timestamp) -> Self {
        let unfenced = image.cluster.brokers().filter(|broker| !broker.fenced);
        let sessions = unfenced.map(|broker| (broker.id, Session::new(broker.epoch, now))).collect();
        let config = config.clone();
        Self { config, sessions, fenced_on_evidence: Vec::new(), last_tick: now, settled_offset: None }
    }

    /// The offset from which the metadata has no unfenced broker that may have stopped while there was no active
    /// controller; `None` until each has sent a heartbeat or is fenced.
    pub(crate) fn settle(&mut self, image: &MetadataImage) -> Option<Offset> {
        let is_staying = |id| self.sessions.get(&id).is_some_and(|session| session.is_staying);
        let mut brokers = image.cluster.brokers();
        if self.settled_offset.is_none() && brokers.all(|broker| broker.fenced || is_staying(broker.id)) {
            self.settled_offset = Some(image.provenance.last_offset);
        }
        self.settled_offset
    }

    /// Starts a session for a broker that registered under `epoch`.
    pub(crate) fn on_registered(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Timestamp) {
        let pauses = self.sessions.remove(&broker).map(|session| session.pauses).unwrap_or_default();
        let fencing_offset = Some(Offset(epoch.0));
        let session = Session { pauses, registered: Some(now), fencing_offset, ..Session::new(epoch, now) };
        self.sessions.insert(broker, session);
    }

    /// Ends the session of a broker that has exited or may exit.
    pub(crate) fn end_session(&mut self, broker: BrokerId) {
        self.sessions.remove(&broker);
    }

    pub(crate) fn on_heartbeat(&mut self, request: &HeartbeatRequest, now: Timestamp) {
        let &HeartbeatRequest { broker, epoch, applied, want_shutdown, .. } = request;
        let interval = i64::from(self.config.heartbeat_interval_ms);
        let overdue = self.overdue_ms();
        let session = self.sessions.entry(broker).or_insert_with(|| Session::new(epoch, now));
        if session.epoch != epoch {
            *session = Session::new(epoch, now);
        }
        let gap = now.millis_since(session.last_heartbeat);
        if gap > interval {
            session.note_pause(now, gap);
        }
        // A single late heartbeat does not show that the broker was cut off.
        if overdue.is_some_and(|overdue| gap >= overdue + interval) {
            session.cut_off_at = Some(now);
        }
        session.last_heartbeat = session.last_heartbeat.max(now);
        session.is_heard = true;
        session.is_staying |= !want_shutdown;
        session.applied.advance_to(applied);
        session.dead = false;
        session.clear_suspicion();
    }

    /// Records that, according to its last heartbeat, no other broker responds to `broker`.
    pub(crate) fn on_isolated(&mut self, broker: BrokerId) {
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.is_heard = false;
            session.cut_off_at = Some(session.last_heartbeat);
        }
    }

    pub(crate) fn set_busy(&mut self, broker: BrokerId, is_busy: bool) {
        self.sessions.entry(broker).and_modify(|session| session.is_busy = is_busy);
    }

    /// After how many milliseconds without a heartbeat a report fences a broker; `None` if reports are
    /// ignored.
    fn overdue_ms(&self) -> Option<i64> {
        let least = self.config.heartbeat_interval_ms.saturating_add(HEARTBEAT_SLACK_MS);
        self.config.silence_timeout_ms.map(|timeout| i64::from(timeout.max(least)))
    }

    /// Handles a piece of evidence about the process that registered under `epoch`.
    pub fn on_evidence(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        epoch: BrokerEpoch,
        evidence: Evidence,
        now: Timestamp,
    ) -> Suspicion {
        let current = image.cluster.broker(broker).is_some_and(|known| known.epoch == epoch);
        let Some(session) =
            self.sessions.get_mut(&broker).filter(|session| current && session.epoch == epoch)
        else {
            return Suspicion::None;
        };
        let reported = |session: &Session| {
            session.peer_report.is_some_and(|report| now.millis_since(report) <= PEER_REPORT_MS)
        };
        match evidence {
            Evidence::Reconnected => {
                session.clear_suspicion();
                return Suspicion::None;
            }
            Evidence::Unresponsive { reporter } => return self.on_unresponsive(image, broker, reporter, now),
            Evidence::PeerStreamEnded => {
                session.peer_report = Some(now);
                if !session.stream_ended || (session.refused_probes == 0 && !session.unanswered) {
                    return Suspicion::None;
                }
            }
            // A missing response alone may be a network problem. But if this controller and another broker
            // both saw their streams closed, the host was still sending packets then. If it is silent now,
            // the process has ended and its address is gone.
            Evidence::ProbeUnanswered => {
                session.unanswered |= session.stream_ended;
                if !session.stream_ended || !reported(session) {
                    return Suspicion::None;
                }
            }
            Evidence::StreamEnded => {
                session.stream_ended = true;
                return Suspicion::Probe { at: now };
            }
            Evidence::ProbeRefused => {
                // Without an ended stream, a failed probe proves nothing: the broker may have closed its
                // listener.
                if !session.stream_ended {
                    return Suspicion::None;
                }
                let early =
                    session.last_refusal.is_some_and(|last| now.millis_since(last) < PROBE_INTERVAL_MS);
                if !early {
                    session.refused_probes += 1;
                    session.last_refusal = Some(now);
                }
                if session.refused_probes < 2 && !reported(session) {
                    return Suspicion::Probe { at: now.plus_millis(PROBE_INTERVAL_MS) };
                }
            }
        }
        self.classify(image, broker, now)
    }

    /// Handles the report that `broker` does not respond to `reporter`. The broker counts as dead only if the
    /// reporter is unfenced and this controller misses the broker's heartbeats too. The process may still
    /// run, so its session goes on and keeps other processes from registering with its id.
    fn on_unresponsive(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        reporter: BrokerId,
        now: Timestamp,
    ) -> Suspicion {
        let (Some(overdue), Some(session)) = (self.overdue_ms(), self.sessions.get(&broker)) else {
            return Suspicion::None;
        };
        if !self.is_credible_reporter(image, reporter, overdue, now) {
            return Suspicion::None;
        }
        let overdue = if session.is_busy { overdue * BUSY_FACTOR } else { overdue };
        // A reporter that receives nothing reports all other brokers. So a broker that has merely not found
        // this controller yet counts as missed at once only if the reporter's heartbeats arrive.
        let is_reporter_heard = self.sessions.get(&reporter).is_some_and(|reporter| reporter.is_heard);
        let is_missed =
            (!session.is_heard && is_reporter_heard) || now.millis_since(session.last_heartbeat) >= overdue;
        let is_unfenced = |id| image.cluster.broker(id).is_some_and(|known| !known.fenced);
        let is_confirmed = is_missed && reporter != broker && is_unfenced(reporter) && is_unfenced(broker);
        // If too many are down at once, no later check is needed: reports are repeated.
        if is_confirmed && self.may_fence(image, broker, now) { Suspicion::Dead } else { Suspicion::None }
    }

    /// Whether the reports of `reporter` can be trusted. A broker that is or was just cut off reports all
    /// others, since its connections come back one by one. With only two active brokers a recent cut is
    /// ignored, because the failure of one cuts the other off from all brokers.
    fn is_credible_reporter(
        &self,
        image: &MetadataImage,
        reporter: BrokerId,
        overdue: i64,
        now: Timestamp,
    ) -> bool {
        let Some(session) = self.sessions.get(&reporter) else { return false };
        let has_third = image.cluster.brokers().filter(|broker| broker.is_active()).count() > 2;
        let was_cut_off = session.cut_off_at.is_some_and(|at| now.millis_since(at) < overdue);
        let silence_max = overdue + i64::from(self.config.heartbeat_interval_ms);
        now.millis_since(session.last_heartbeat) < silence_max && !(was_cut_off && has_third)
    }

    /// Decides on a broker whose process has ended according to the evidence.
    fn classify(&mut self, image: &MetadataImage, broker: BrokerId, now: Timestamp) -> Suspicion {
        let Some(session) = self.sessions.get(&broker) else { return Suspicion::None };
        if session.dead {
            return Suspicion::Dead;
        }
        let is_fenced = image.cluster.broker(broker).is_none_or(|known| known.fenced);
        if !is_fenced && !self.may_fence(image, broker, now) {
            return Suspicion::TooManyDown;
        }
        // Also if it is fenced already: this lets a new process with the same id register without waiting for
        // the session to expire.
        self.sessions.entry(broker).and_modify(|session| session.dead = true);
        if is_fenced { Suspicion::None } else { Suspicion::Dead }
    }

    /// Limits mistakes: within a second, evidence fences at most a minority of the active brokers, but always
    /// at least one. Those that are back do not count. Returns whether `broker` may be fenced too, and counts
    /// it.
    fn may_fence(&mut self, image: &MetadataImage, broker: BrokerId, now: Timestamp) -> bool {
        let is_back = |id, at| {
            image.cluster.broker(id).is_some_and(|known| !known.fenced)
                && self.sessions.get(&id).is_some_and(|session| session.last_heartbeat > at)
        };
        self.fenced_on_evidence
            .retain(|&(id, at)| now.millis_since(at) < FENCING_WINDOW_MS && !is_back(id, at));
        let fenced = self.fenced_on_evidence.len();
        let active = image.cluster.brokers().filter(|broker| !broker.fenced).count() + fenced;
        let may = fenced < (active.saturating_sub(1) / 2).max(1);
        if may {
            self.fenced_on_evidence.push((broker, now));
        }
        may
    }

    /// The unfenced brokers whose session has expired, in order. Call this at least every `tick_gap_max_ms`:
    /// a longer gap means that this process was paused and could not receive heartbeats, so every session is
    /// extended by it.
    pub fn expired_sessions(&mut self, image: &MetadataImage, now: Timestamp) -> Vec<BrokerId> {
        let gap = now.millis_since(self.last_tick);
        if gap > i64::from(self.config.tick_gap_max_ms) {
            for session in self.sessions.values_mut() {
                // A heartbeat may have been recorded since the caller read the time.
                let extended = session.last_heartbeat.plus_millis(gap).min(now);
                session.last_heartbeat = session.last_heartbeat.max(extended);
            }
        }
        self.last_tick = self.last_tick.max(now);
        for broker in image.cluster.brokers().filter(|broker| !broker.fenced) {
            self.sessions.entry(broker.id).or_insert_with(|| Session::new(broker.epoch, now));
        }
        let unfenced = image.cluster.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
        unfenced.filter(|broker| !self.has_session(*broker, now)).collect()
    }

    /// Whether the session of `broker` has not expired and it is not known to be dead.
    pub fn has_session(&self, broker: BrokerId, now: Timestamp) -> bool {
        let Some(session) = self.sessions.get(&broker) else { return false };
        let silence = now.millis_since(session.last_heartbeat);
        !session.dead && silence <= i64::from(self.session_timeout_ms(broker, now))
    }

    /// Whether the process of `broker` is evidently running: its stream is open, and its heartbeats are on
    /// time.
    pub(crate) fn is_running(&self, broker: BrokerId, now: Timestamp) -> bool {
        let overdue = 2 * i64::from(self.config.heartbeat_interval_ms) + i64::from(HEARTBEAT_SLACK_MS);
        self.sessions.get(&broker).is_some_and(|session| {
            session.is_heard && !session.stream_ended && now.millis_since(session.last_heartbeat) <= overdue
        })
    }

    /// The brokers that registered recently, as far as this controller has seen, in order.
    pub fn newcomers(&self, now: Timestamp) -> Vec<BrokerId> {
        let is_newcomer =
            |session: &Session| session.registered.is_some_and(|at| now.millis_since(at) < NEWCOMER_MS);
        self.sessions.iter().filter(|(_, session)| is_newcomer(session)).map(|(broker, _)| *broker).collect()
    }

    /// The session timeout of `broker`: the configured one, or four times its longest pause in the last ten
    /// minutes, up to the configured maximum.
    pub fn session_timeout_ms(&self, broker: BrokerId, now: Timestamp) -> u32 {
        let pause = self.sessions.get(&broker).map_or(0, |session| session.longest_pause(now));
        let raised = u32::try_from(pause.saturating_mul(PAUSE_FACTOR)).unwrap_or(u32::MAX);
        raised.clamp(self.config.session_timeout_ms, self.config.session_timeout_max_ms)
    }

    /// The metadata offset that `broker` last reported as applied.
    pub fn applied(&self, broker: BrokerId) -> Option<Offset> {
        self.sessions.get(&broker).map(|session| session.applied)
    }

    /// The epoch of the session of `broker`, which may have expired.
    pub(crate) fn epoch(&self, broker: BrokerId) -> Option<BrokerEpoch> {
        self.sessions.get(&broker).map(|session| session.epoch)
    }

    /// An offset at or after the one that has fenced `broker`. An image does not say which that was, so this is
    /// `last_offset` as of the first call since the broker was active.
    pub(crate) fn fencing_offset(&mut self, broker: BrokerId, last_offset: Offset) -> Offset {
        let session = self.sessions.get_mut(&broker);
        session.map_or(last_offset, |session| *session.fencing_offset.get_or_insert(last_offset))
    }

    pub(crate) fn on_unfenced(&mut self, broker: BrokerId) {
        self.sessions.entry(broker).and_modify(|session| session.fencing_offset = None);
    }

    pub(crate) fn shutdown_offset(&self, broker: BrokerId) -> Option<Offset> {
        self.sessions.get(&broker)?.shutdown_offset
    }

    /// Raises the offset that other brokers must have applied before `broker` may exit.
    pub(crate) fn require_for_shutdown(&mut self, broker: BrokerId, offset: Option<Offset>) {
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.shutdown_offset = offset;
        }
    }
}
