//! The task of one partition of a coordinator's topic: follows the replica's role, replays the log, serves.
//!
//! ```text
//!                      log has more            all read; leads; everything committed
//!   Resting ──────────────────────▶ Reading ─────────────▶ Resting ───────────▶ Active
//!      ▲                                                                          │
//!      └───────────────── no longer leads: restarts from the log ◀────────────────┘
//! ```

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use klamm_broker::partition::{AppendFailure, Appended, Interest};
use klamm_coordinator::Shard;
use klamm_log::{FetchIsolation, ReadError};
use klamm_types::{Backoff, LeaderEpoch, mutant};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::active::{ActiveShard, Diverged};
use super::host::{Responder, ShardEvent, ShardHost};
use super::replay::{Replay, ReplayError};
use crate::error::CoordinatorError;

/// How often a follower replays what its leader has committed. A new leader replays no more than this.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
/// How long requests wait for a loading shard before they are rejected. Most shards have loaded by then.
const LOADING_PATIENCE: Duration = Duration::from_millis(250);
/// The first and the longest pause after a failure.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// How many requests are handled before their records are appended.
const EVENTS_PER_APPEND_MAX: usize = 1_000;

type ReadOutcome<S> = (Replay<S>, Result<(), ReplayError>);

/// The state of the shard.
enum Phase<S: Shard> {
    /// The log has been replayed as far as it was read. It is not read again before `not_before`.
    Resting { replay: Box<Replay<S>>, not_before: Instant },
    /// The log is being read.
    Reading(BoxFuture<'static, ReadOutcome<S>>),
    /// The shard serves requests.
    Active(Box<ActiveShard<S>>),
}

/// An event for the task.
enum TaskEvent<S: Shard> {
    Read(ReadOutcome<S>),
    Acknowledged(Result<Appended, AppendFailure>),
    /// The partition or the topics have changed, or time has passed.
    Changed,
    Event(ShardEvent<S>),
    /// This broker has no such replica any more, or it stops.
    Closed,
}

/// The task of one replica: replays its log, and runs the shard while this broker leads.
pub(super) struct ShardTask<'a, S: Shard> {
    host: Arc<ShardHost<S>>,
    mailbox: &'a mut mpsc::Receiver<ShardEvent<S>>,
    phase: Phase<S>,
    /// When the replica became leader, as long as the shard is still loading.
    loading_since: Option<Instant>,
    backoff: Backoff,
    /// The committed state whose pending work was announced last.
    announced: Option<(LeaderEpoch, u64)>,
}

impl<'a, S: Shard> ShardTask<'a, S> {
    /// Runs the task until its mailbox is closed. A panic is a bug in the shard, which then restarts from its
    /// log.
    pub(super) async fn supervise(host: Arc<ShardHost<S>>, mut mailbox: mpsc::Receiver<ShardEvent<S>>) {
        loop {
            let task = ShardTask::new(Arc::clone(&host), &mut mailbox);
            if AssertUnwindSafe(task.run()).catch_unwind().await.is_ok() {
                return;
            }
            host.metrics.failures.add(1);
            tracing::error!(partition = %host.partition.partition(), "coordinator panicked; reloading it");
            tokio::time::sleep(RETRY_PAUSES.0).await;
        }
    }

    fn new(host: Arc<ShardHost<S>>, mailbox: &'a mut mpsc::Receiver<ShardEvent<S>>) -> Self {
        let phase = Phase::starting(&host, Instant::now());
        let backoff = Backoff::new(RETRY_PAUSES.0, RETRY_PAUSES.1);
        Self { host, mailbox, phase, loading_since: None, backoff, announced: None }
    }

    async fn run(mut self) {
        let host = Arc::clone(&self.host);
        let _watch = host.partition.watch(Interest::Committed, &host.changes);
        loop {
            self.advance();
            self.announce_work();
            match self.next_event().await {
                TaskEvent::Changed => self.on_changed(),
                TaskEvent::Read(outcome) => self.on_read(outcome),
                TaskEvent::Acknowledged(outcome) => self.on_acknowledged(outcome),
                TaskEvent::Event(event) => self.on_event(event),
                TaskEvent::Closed => return self.resign(),
            }
        }
    }

    /// Publishes whether the shard has pending work, and wakes the task that does it once for each committed
    /// state.
    fn announce_work(&mut self) {
        let active = match &self.phase {
            Phase::Active(active) if active.has_pending_work() => Some(active),
            _ => None,
        };
        self.host.has_pending_work.store(active.is_some(), Ordering::Release);
        let committed = active.filter(|active| active.committed().has_pending_work());
        let state = committed.map(|active| (active.epoch(), active.committed_appends()));
        if state.is_some() && state != self.announced {
            self.host.work_committed.notify_one();
        }
        self.announced = state;
    }

    async fn next_event(&mut self) -> TaskEvent<S> {
        let wakeup = self.wakeup();
        let takes_events = !self.is_briefly_loading();
        let Self { host, mailbox, phase, .. } = self;
        tokio::select! {
            biased;
            progress = phase.progress() => progress,
            () = host.changes.woken() => TaskEvent::Changed,
            () = sleep_until(wakeup) => TaskEvent::Changed,
            event = mailbox.recv(), if takes_events => event.map_or(TaskEvent::Closed, TaskEvent::Event),
        }
    }

    /// When the next timer is due.
    fn wakeup(&self) -> Option<Instant> {
        let patience = self.loading_since.map(|since| since + LOADING_PATIENCE);
        let patience = patience.filter(|end| *end > Instant::now());
        let own = match &self.phase {
            Phase::Resting { not_before, .. } => self.has_more().then_some(*not_before),
            Phase::Reading(_) => None,
            Phase::Active(active) => active.next_wakeup().map(|at| self.host.clock.instant(at)),
        };
        own.into_iter().chain(patience).min()
    }

    /// Whether requests should wait instead of being rejected.
    fn is_briefly_loading(&self) -> bool {
        self.loading_since.is_some_and(|since| since.elapsed() < LOADING_PATIENCE)
    }

    /// Proceeds according to the replica's current role.
    fn advance(&mut self) {
        let role = self.host.partition.role();
        let leads_in = role.is_leader.then_some(role.leader_epoch);
        if let Phase::Active(active) = &self.phase {
            if leads_in == Some(active.epoch()) {
                return;
            }
            self.resign();
        }
        match leads_in {
            Some(_) => _ = self.loading_since.get_or_insert_with(Instant::now),
            None => self.loading_since = None,
        }
        let Phase::Resting { replay, not_before } = &self.phase else { return };
        if !replay.is_valid(&self.host.partition) {
            self.phase = Phase::starting(&self.host, Instant::now());
            return self.advance();
        }
        // A new leader skips the rest of a follower's pause. It keeps the pause after a failure, which it
        // recognises by a replay that is new again.
        let may_read = leads_in.is_some() && !replay.is_new() || *not_before <= Instant::now();
        match leads_in {
            Some(epoch) if self.is_complete() || mutant!("serve-before-load") => self.activate(epoch),
            _ if self.has_more() && may_read => self.read(leads_in.is_some()),
            _ => {}
        }
    }

    /// Whether the log has new records that may be replayed.
    fn has_more(&self) -> bool {
        let Phase::Resting { replay, .. } = &self.phase else { return false };
        let (role, bounds) = (self.host.partition.role(), self.host.partition.bounds());
        let end = if role.is_leader { bounds.log_end_offset } else { bounds.high_watermark };
        role.is_assigned && !role.is_failed && replay.complete_to() < end
    }

    /// Whether a leader's whole log is replayed and committed. The shard then has everything that a former
    /// leader has acknowledged.
    fn is_complete(&self) -> bool {
        let Phase::Resting { replay, .. } = &self.phase else { return false };
        let bounds = self.host.partition.bounds();
        replay.complete_to() >= bounds.log_end_offset && bounds.high_watermark >= bounds.log_end_offset
    }

    fn read(&mut self, to_end: bool) {
        let resting = std::mem::replace(&mut self.phase, Phase::Reading(Box::pin(std::future::pending())));
        let Phase::Resting { replay, .. } = resting else { return };
        let isolation = if to_end { FetchIsolation::LogEnd } else { FetchIsolation::HighWatermark };
        self.phase = Phase::Reading(Box::pin(read(Arc::clone(&self.host), *replay, isolation)));
    }

    fn on_read(&mut self, (replay, outcome): ReadOutcome<S>) {
        let now = Instant::now();
        match outcome {
            Ok(()) => {
                self.backoff.reset();
                let pause =
                    if self.host.partition.role().is_leader { Duration::ZERO } else { FOLLOW_INTERVAL };
                self.phase = Phase::Resting { replay: Box::new(replay), not_before: now + pause };
            }
            // The log was pruned during the read.
            Err(ReplayError::Read(ReadError::OutOfRange { offset, log_start_offset, .. }))
                if offset < log_start_offset =>
            {
                self.phase = Phase::starting(&self.host, now);
            }
            Err(error) => {
                self.host.metrics.failures.add(1);
                let partition = self.host.partition.partition();
                let pause = self.backoff.next_pause();
                let retry_ms = pause.as_millis();
                tracing::error!(%partition, %error, retry_ms, "cannot replay the coordinator's log");
                self.phase = Phase::starting(&self.host, now + pause);
            }
        }
    }

    fn activate(&mut self, epoch: LeaderEpoch) {
        let resting = std::mem::replace(&mut self.phase, Phase::Reading(Box::pin(std::future::pending())));
        let Phase::Resting { replay, .. } = resting else { return };
        let (partition, records) = (self.host.partition.partition(), replay.records);
        // Earlier changes are included in the image with which the shard starts.
        self.host.take_topic_changes();
        let active = ActiveShard::start(Arc::clone(&self.host), epoch, replay.into_shard());
        self.phase = Phase::Active(Box::new(active));
        // The load time includes the shard's start, which sets a timer for every member.
        let elapsed = self.loading_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        tracing::debug!(%partition, %epoch, records, load_ms = elapsed.as_millis(), "coordinator loaded");
        self.host.metrics.on_loaded(elapsed);
    }

    fn resign(&mut self) {
        let phase = std::mem::replace(&mut self.phase, Phase::starting(&self.host, Instant::now()));
        if let Phase::Active(active) = phase {
            tracing::debug!(partition = %self.host.partition.partition(), "coordinator unloaded");
            active.resign(CoordinatorError::NotCoordinator);
        }
    }

    fn on_changed(&mut self) {
        self.advance();
        // A shard that is not active drops them, or it would keep the name of every topic that ever existed.
        // It starts with the newest image.
        let changes = self.host.take_topic_changes();
        let Phase::Active(active) = &mut self.phase else { return };
        active.on_partition_changed();
        if let Some(changes) = changes {
            active.on_topics_changed(&changes);
        }
        active.on_time();
    }

    fn on_acknowledged(&mut self, outcome: Result<Appended, AppendFailure>) {
        if let Phase::Active(active) = &mut self.phase
            && let Err(Diverged) = active.on_acknowledged(outcome)
        {
            self.resign();
        }
    }

    /// Handles a request and those that wait behind it, and appends their records together.
    fn on_event(&mut self, first: ShardEvent<S>) {
        self.advance();
        let error = match self.loading_since {
            Some(_) => CoordinatorError::Loading,
            None => CoordinatorError::NotCoordinator,
        };
        let Phase::Active(active) = &mut self.phase else { return reject(first, error) };
        let mut first = Some(first);
        for _ in 0..EVENTS_PER_APPEND_MAX {
            let Some(event) = first.take().or_else(|| self.mailbox.try_recv().ok()) else { break };
            match event {
                ShardEvent::Request { request, responder, guard } => {
                    active.on_request(request, responder);
                    drop(guard);
                }
                ShardEvent::Snapshot(responder) => {
                    let leads = self.host.partition.check_leads(active.epoch());
                    let state = leads.map(|()| (active.epoch(), active.committed().clone()));
                    // The client may have disconnected.
                    let _ = responder.send(state.map_err(|_| CoordinatorError::NotCoordinator));
                }
                ShardEvent::EndTransaction(end, responder) => active.on_transaction_end(end, responder),
            }
            if active.is_full() {
                break;
            }
        }
        active.flush();
    }
}

impl<S: Shard> Phase<S> {
    /// The phase in which nothing is replayed yet.
    fn starting(host: &ShardHost<S>, not_before: Instant) -> Self {
        Self::Resting { replay: Box::new(Replay::new(host.empty.clone())), not_before }
    }

    /// Waits for the shard's pending read or append. Cancellation-safe.
    async fn progress(&mut self) -> TaskEvent<S> {
        match self {
            Self::Resting { .. } => std::future::pending().await,
            Self::Reading(reading) => TaskEvent::Read(reading.await),
            Self::Active(active) => TaskEvent::Acknowledged(active.acknowledged().await),
        }
    }
}

/// Replays what is new, on a thread that may wait for the disk.
async fn read<S: Shard>(
    host: Arc<ShardHost<S>>,
    mut replay: Replay<S>,
    isolation: FetchIsolation,
) -> ReadOutcome<S> {
    // Only the replay of a whole log takes long enough to count against `loads_max`.
    let permit = match replay.is_new() {
        true => Arc::clone(&host.loads).acquire_owned().await.ok(),
        false => None,
    };
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let outcome = replay.catch_up(&host.partition, isolation);
        (replay, outcome)
    });
    match reading.await {
        Ok(read) => read,
        Err(failed) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(_) => std::future::pending().await,
        },
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn reject<S: Shard>(event: ShardEvent<S>, error: CoordinatorError) {
    fn send<R>(responder: Responder<R>, error: CoordinatorError) {
        // The client may have disconnected.
        let _ = responder.send(Err(error));
    }
    match event {
        ShardEvent::Request { responder, .. } => send(responder, error),
        ShardEvent::Snapshot(responder) => send(responder, error),
        ShardEvent::EndTransaction(_, responder) => send(responder, error),
    }
}
