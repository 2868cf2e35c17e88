//! The task of a share partition: loads it, runs its timer, and sends its writes and dead letters.
//!
//! Each member that begins to fetch takes a *ticket*, a rising number. A read or write that the share
//! coordinator accepts *confirms* the tickets taken before it began, and only then do those members get
//! records. This proves that the offsets of the group were not reset, which no message tells a leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use klamm_broker::partition::{Interest, OffsetQuery, ReadFailure, ReadIsolation, RemoteReader};
use klamm_config::OffsetReset;
use klamm_coordinator::share::partition::SharePartition;
use klamm_coordinator::share::{DeadLetterRange, ShareState, StateError, StateWrite};
use klamm_log::ReadError;
use klamm_types::{Backoff, Offset, Timestamp};

use super::ShareError;
use super::served::{Active, Phase, ServedPartition, State};

/// The longest time between two ticks, in milliseconds. A tick notices a moved log start and a jump of the
/// wall clock.
const TICK_MS: i64 = 1_000;
/// How often a share partition that waits for dead letters checks that it was not reset or deleted, in
/// milliseconds.
const RECHECK_MS: i64 = 2_000;

pub(super) fn spawn(served: Arc<ServedPartition>) {
    let guard = UnloadAtEnd(served);
    crate::tasks::spawn(Box::pin(async move {
        let served = &*guard.0;
        let _watch = served.replica.watch_with(Interest::Committed, served.readiness.clone());
        let loaded = tokio::select! {
            loaded = load(served) => loaded,
            () = abandoned(served) => return,
        };
        match loaded {
            Ok(unchanged) => Task::new(served, unchanged).run().await,
            Err(reason) => served.unload(reason),
        }
    }));
}

/// Unloads the share partition when its task ends for any reason. Otherwise requests would wait for it
/// forever.
struct UnloadAtEnd(Arc<ServedPartition>);

impl Drop for UnloadAtEnd {
    fn drop(&mut self) {
        self.0.unload(ShareError::Failed);
    }
}

/// Completes when the share partition is unloaded before its load has finished.
async fn abandoned(served: &ServedPartition) {
    while !served.is_unloaded() {
        served.work.notified().await;
        served.unload_if(ShareError::NothingAcquired, |state| !state.has_members());
    }
}

/// Makes the share partition active. Returns a write that leaves the stored state as it is.
async fn load(served: &ServedPartition) -> Result<StateWrite, ShareError> {
    let service = &served.service;
    let mut backoff = klamm_rpc::jittered(Backoff::between_nodes());
    let (ticket, stored) = loop {
        let ticket = served.lock().last_ticket;
        match service.store.read(&served.key, served.leader_epoch).await {
            Ok(stored) => break (ticket, stored),
            Err(StateError::NotInitialized) => return Err(ShareError::NotInitialized),
            Err(error) => check_retryable(served, "read", error)?,
        }
        tokio::time::sleep(backoff.next_pause()).await;
    };
    let ShareState { state_epoch, initialized_at, .. } = stored;
    let start_offset = match stored.start_offset {
        Some(offset) => offset,
        None => Box::pin(reset_offset(served)).await?,
    };
    let config = served.lock().settings.partition;
    let mut machine = SharePartition::load(config, served.leader_epoch, &stored, start_offset);
    let mut state = served.lock();
    state.active()?;
    machine.set_config(state.settings.partition);
    state.phase = Phase::Active(Box::new(Active::new(machine)));
    // If this leader has chosen the start offset, members get no records until it is stored. Otherwise the
    // next leader could choose another one.
    if stored.start_offset.is_some() {
        state.confirmed_ticket = ticket;
    }
    drop(state);
    service.metrics.loads.add(1);
    served.readiness.change.notify_waiters();
    Ok(StateWrite {
        state_epoch,
        initialized_at: Some(initialized_at),
        leader_epoch: served.leader_epoch,
        start_offset,
        complete_count: 0,
        batches: Vec::new(),
    })
}

/// Returns the reason to unload the share partition, unless a repetition of the call may succeed.
fn check_retryable(served: &ServedPartition, call: &str, error: StateError) -> Result<(), ShareError> {
    let group = &*served.key.group;
    let partition = served.replica.partition();
    match error {
        StateError::FencedLeaderEpoch => Err(ShareError::NotLeader),
        StateError::FencedStateEpoch | StateError::NotInitialized => Err(ShareError::Reset),
        StateError::Invalid => {
            tracing::error!(group, %partition, call, %error, "the share coordinator rejected a call");
            Err(ShareError::Failed)
        }
        // The coordinator's metadata is behind this broker's, or ahead of it.
        StateError::UnknownPartition => Ok(()),
        StateError::Unavailable => {
            served.service.metrics.state_timeouts.add(1);
            tracing::warn!(group, %partition, call, "no share coordinator responded in time; trying again");
            Ok(())
        }
    }
}

/// Returns the offset at which the group begins, according to `share.auto.offset.reset`.
async fn reset_offset(served: &ServedPartition) -> Result<Offset, ShareError> {
    let query = match served.lock().settings.offset_reset {
        OffsetReset::Latest => OffsetQuery::Latest,
        OffsetReset::Earliest => OffsetQuery::Earliest,
        OffsetReset::ByDuration(age) => {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            OffsetQuery::At(served.service.clock.wall().plus_millis(-age_ms).max(Timestamp(0)))
        }
    };
    let mut backoff = klamm_rpc::jittered(Backoff::between_nodes());
    loop {
        // The end is read before the search, so that no record is skipped that arrives during it.
        let end_offset = served.end_offset(ReadIsolation::ReadUncommitted);
        let replica = served.replica.clone();
        let epoch = Some(served.leader_epoch);
        let list = move || replica.list_offset(query, ReadIsolation::ReadUncommitted, epoch);
        let mut listed = tokio::task::spawn_blocking(list).await.map_err(|_| ShareError::Failed)?;
        if let Err(ReadFailure::Log(ReadError::Remote { .. })) = listed
            && let Some(remote) = served.service.replicas.tier().map(RemoteReader::new)
        {
            listed =
                Box::pin(remote.list_offset(&served.replica, query, ReadIsolation::ReadUncommitted, epoch))
                    .await;
        }
        match listed {
            Ok(Some(listed)) => return Ok(listed.offset),
            Ok(None) if end_offset >= served.replica.role().epoch_start_offset => return Ok(end_offset),
            Ok(None) | Err(ReadFailure::OffsetNotAvailable { .. }) => {
                tokio::time::sleep(backoff.next_pause()).await;
            }
            Err(failure) => return Err(failure.into()),
        }
    }
}

struct Task<'a> {
    served: &'a ServedPartition,
    /// A write without changes, which only tests whether the state is still the one that was loaded.
    unchanged: StateWrite,
    write: Option<BoxFuture<'a, Result<u64, ShareError>>>,
    dead_letters: Option<BoxFuture<'a, Vec<DeadLetterRange>>>,
    /// When a write has last committed, or the share partition was loaded.
    written_at: Timestamp,
}

impl<'a> Task<'a> {
    fn new(served: &'a ServedPartition, unchanged: StateWrite) -> Self {
        Self { served, unchanged, write: None, dead_letters: None, written_at: served.service.clock.now() }
    }

    async fn run(mut self) {
        let served = self.served;
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let mut armed_for = None;
        while let Some(wakeup) = self.start_work() {
            if armed_for.replace(wakeup) != Some(wakeup) {
                timer.as_mut().reset(served.service.clock.instant(wakeup));
            }
            tokio::select! {
                Some(outcome) = OptionFuture::from(self.write.as_mut()) => self.on_written(outcome),
                Some(ranges) = OptionFuture::from(self.dead_letters.as_mut()) => self.on_dead_letters(&ranges),
                () = served.work.notified() => {}
                () = &mut timer => {
                    armed_for = None;
                    self.on_tick();
                }
            }
        }
    }

    /// Starts the calls that the state needs, and returns the time of the next tick; `None` once it is
    /// unloaded.
    fn start_work(&mut self) -> Option<Timestamp> {
        let served = self.served;
        let now = served.service.now();
        let mut state = served.lock();
        let State { last_ticket, confirmed_ticket, .. } = *state;
        let has_members = state.has_members();
        let active = state.active().ok()??;
        if self.write.is_none() {
            let write = active.machine.take_write();
            let write = write.or_else(|| (confirmed_ticket < last_ticket).then(|| self.unchanged.clone()));
            active.is_writing = write.is_some();
            self.write = write.map(|write| Box::pin(write_state(served, write, last_ticket)) as _);
        }
        self.start_dead_letters(active);
        let wanted = active.machine.next_wakeup(now).unwrap_or(Timestamp(i64::MAX));
        active.wakeup = active.wakeup.min(wanted).min(now.monotonic.plus_millis(TICK_MS));
        let wakeup = active.wakeup;
        served.unlock(state, now);
        if !has_members && self.write.is_none() && self.dead_letters.is_none() {
            served.unload_if(ShareError::NothingAcquired, is_unused);
        }
        Some(wakeup)
    }

    fn start_dead_letters(&mut self, active: &mut Active) {
        if !active.machine.config().has_dead_letter_topic {
            self.dead_letters = None;
        }
        if self.dead_letters.is_some() {
            return;
        }
        let ranges = active.machine.take_dead_letters();
        if ranges.is_empty() {
            return;
        }
        let served = self.served;
        self.dead_letters = Some(Box::pin(async move {
            served.service.store.write_dead_letters(&served.key, &ranges).await;
            ranges
        }));
    }

    fn on_written(&mut self, outcome: Result<u64, ShareError>) {
        self.write = None;
        let served = self.served;
        let ticket = match outcome {
            Ok(ticket) => ticket,
            Err(reason) => return served.unload(reason),
        };
        self.written_at = served.service.clock.now();
        let mut state = served.lock();
        let has_confirmed = std::mem::replace(&mut state.confirmed_ticket, ticket) < ticket;
        if let Ok(Some(active)) = state.active() {
            active.machine.on_written();
            active.confirm();
        }
        drop(state);
        if has_confirmed {
            served.readiness.change.notify_waiters();
        }
    }

    fn on_dead_letters(&mut self, ranges: &[DeadLetterRange]) {
        self.dead_letters = None;
        if let Ok(Some(active)) = self.served.lock().active() {
            ranges.iter().for_each(|range| active.machine.on_dead_letters_written(range));
        }
    }

    fn on_tick(&mut self) {
        let served = self.served;
        // The result is not needed: a failure is either temporary, or has unloaded the share partition.
        let _ = served.check_leads();
        let now = served.service.now();
        if self.dead_letters.is_some() && now.monotonic.millis_since(self.written_at) > RECHECK_MS {
            // The ticket causes a write, which the coordinator fences if the state was reset or deleted.
            served.take_ticket();
        }
        if let Ok(Some(active)) = served.lock().active() {
            active.wakeup = Timestamp(i64::MAX);
            active.machine.on_log_start_moved(served.replica.bounds().log_start_offset);
            active.machine.on_tick(now);
            active.cache.expire(now.monotonic);
            active.waiting.remove_below(active.machine.start_offset());
        }
    }
}

/// Whether the share partition has neither members nor unwritten changes. The changes are checked again here,
/// because a member may have come and gone since the task last checked them.
fn is_unused(state: &State) -> bool {
    let Phase::Active(active) = &state.phase else { return false };
    !state.has_members() && active.machine.is_committed(active.machine.latest_write())
}

/// Repeats a write until it commits or is fenced. Returns `ticket`, which is the last ticket that the write
/// confirms.
async fn write_state(served: &ServedPartition, write: StateWrite, ticket: u64) -> Result<u64, ShareError> {
    let mut backoff = klamm_rpc::jittered(Backoff::between_nodes());
    loop {
        served.service.metrics.state_writes.add(1);
        let Err(error) = served.service.store.write(&served.key, write.clone()).await else {
            return Ok(ticket);
        };
        check_retryable(served, "write", error)?;
        if let Ok(Some(active)) = served.lock().active() {
            active.fail_unconfirmed(ShareError::Unconfirmed);
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}
