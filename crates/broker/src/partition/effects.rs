//! Carrying out what the replica decided.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;
use klamm_log::{
    AppendError as LogAppendError, AppendInfo, AppendOrigin, CutState, LogError, PreparedAppend,
};
use klamm_replica::{
    Acknowledged, Acks, Alarm, AppendError, AppendId, DeletionError, DeletionId, Effect, Effects, Event,
    FetchBounds, FetchError,
};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use super::isr_log::IsrBefore;
use super::{Interest, PartitionHandle, State, WaitingAppends, append, takeover};

thread_local! {
    /// Buffers for the new and the remaining effects of a step; empty between steps. With one pair for each partition,
    /// they would be a tenth of a large broker's memory.
    static BUFFERS: Cell<(Effects, VecDeque<Effect>)> = Cell::default();
}

/// The input of a step, and its immediate results for the caller.
#[derive(Debug, Default)]
pub(super) struct StepIo {
    /// The records to append.
    append: Option<Records>,
    /// The caller's append.
    id: Option<AppendId>,
    /// Whether the caller's append is acknowledged before it is on disk.
    nobody_waits: bool,
    /// The result of the log.
    pub(super) appended: Option<AppendInfo>,
    /// The error of the log.
    pub(super) rejected: Option<LogAppendError>,
    /// The replica's immediate response to it, if any.
    pub(super) completed: Option<Result<Acknowledged, AppendError>>,
    /// The caller's deletion.
    deletion: Option<DeletionId>,
    /// The replica's immediate response to it, if any.
    pub(super) deleted: Option<Result<Offset, DeletionError>>,
    /// The records of the fetch response.
    fetched: Bytes,
    /// The offset of their first batch.
    fetched_base: Option<Offset>,
    /// The end of the removed tombstones and markers, which the log takes over with these records.
    removed_end: Offset,
    /// The state in the fetch response, if it has one in place of records.
    pub(super) state: Option<CutState>,
    /// The response to a follower's fetch.
    pub(super) follower: Option<Result<FetchBounds, FetchError>>,
}

/// Records to be appended.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) bytes: Bytes,
    pub(super) origin: AppendOrigin,
    /// With which sequence an unknown producer must begin, if not with any.
    pub(super) first_sequence: Option<i32>,
    /// The result of the checks, if they have been done.
    pub(super) prepared: Option<Result<PreparedAppend, LogAppendError>>,
}

impl StepIo {
    pub(super) fn appending(id: AppendId, acks: Acks, records: Records) -> Self {
        let nobody_waits = acks != Acks::All;
        Self { append: Some(records), id: Some(id), nobody_waits, ..Self::default() }
    }

    pub(super) fn deleting(id: DeletionId) -> Self {
        Self { deletion: Some(id), ..Self::default() }
    }

    pub(super) fn restarting(state: CutState) -> Self {
        Self { state: Some(state), ..Self::default() }
    }

    /// Records of a leader, and where the first batch of them starts.
    pub(super) fn following(fetched: Bytes, fetched_base: Option<Offset>, removed_end: Offset) -> Self {
        Self { fetched, fetched_base, removed_end, ..Self::default() }
    }
}

impl PartitionHandle {
    /// Runs one step and carries out all its effects.
    pub(super) fn run(&self, state: &mut State, event: Event, io: &mut StepIo) {
        let now = self.now();
        let (mut effects, mut queue) = BUFFERS.take();
        let mut next = Some(event);
        loop {
            if let Some(event) = next.take() {
                let may_change_role = matches!(
                    event,
                    Event::RegistrationChanged { .. }
                        | Event::IsrProposalCompleted { .. }
                        | Event::EpochsRebuilt(_)
                        | Event::TieredCompared { .. }
                        | Event::LogFailed
                );
                let isr_before = may_change_role.then(|| IsrBefore::of(&state.replica)).flatten();
                let has_failed = matches!(event, Event::LogFailed);
                state.replica.step(now, event, &mut effects);
                queue.extend(effects.drain());
                if may_change_role {
                    // Publish the role before any response is sent.
                    self.publish_role(state);
                }
                if has_failed {
                    self.context.metrics.replica_faults.add(1);
                }
                if let Some(before) = isr_before {
                    before.log_change(&self.partition, &state.replica);
                }
            }
            let Some(effect) = queue.pop_front() else { break };
            let effect = state.fetch_gate.pass(effect, || must_stay_out(self));
            next = effect.and_then(|effect| self.carry_out(state, effect, io));
        }
        BUFFERS.set((effects, queue));
    }

    /// Carries out one effect; the event that it must be followed by, if any.
    fn carry_out(&self, state: &mut State, effect: Effect, io: &mut StepIo) -> Option<Event> {
        let waiters = &self.waiters;
        let context = &self.context;
        match effect {
            Effect::Append { id, leader_epoch } => {
                return Some(self.append_as_leader(id, leader_epoch, io));
            }
            Effect::AppendAsFollower { .. } => return Some(self.append_as_follower(io)),
            Effect::TruncateTo { offset } => return Some(self.truncate_to(offset)),
            Effect::TruncateFullyAndStartAt { offset } => return Some(self.restart_at(offset)),
            Effect::RestartWithState { log_start_offset, .. } => {
                return Some(takeover::restart_with_state(self, log_start_offset, io));
            }
            Effect::RecordEpochStart(entry) => {
                self.shared.log.assign_epoch_start(entry.epoch);
            }
            Effect::Flush(_) if io.nobody_waits && self.shared.appends.lock().is_empty() => {
                self.shared.flush_queue.request_soon(&self.shared.log);
            }
            Effect::Flush(_) => self.shared.flush_queue.request(&self.shared.log),
            Effect::AdvanceLogStart(offset) => {
                if let Err(error) = self.shared.log.advance_log_start(offset) {
                    return self.classify_log_error("move the log start", &error);
                }
                waiters.wake(Interest::Anything);
            }
            Effect::AdvanceLogEnd(_) => waiters.wake(Interest::Anything),
            Effect::AdvanceHighWatermark(offset) => {
                self.shared.log.advance_high_watermark(offset);
                waiters.wake(Interest::Committed);
            }
            // The log lowered its own with the truncation.
            Effect::LowerHighWatermark(_) => waiters.wake(Interest::Committed),
            Effect::CompleteAppend { id, outcome } => complete_append(&self.shared.appends, id, outcome, io),
            Effect::CompleteDeletion { id, outcome } => complete_deletion(state, id, outcome, io),
            Effect::Fetch { id, leader, fetch } => context.fetches.send(self, id, leader, fetch),
            Effect::ReportFlushed { leader, fetch } => context.fetches.report_flushed(self, leader, fetch),
            Effect::CancelFetch(id) => context.fetches.cancel(self, id),
            Effect::RespondToFetch { bounds, .. } => io.follower = Some(Ok(bounds)),
            Effect::RejectFetch { rejection, .. } => io.follower = Some(Err(rejection)),
            Effect::ProposeIsr(proposal) => {
                // The proposed members are witnesses from now on.
                self.publish_role(state);
                context.proposals.propose(self, proposal);
            }
            Effect::RaiseAlarm(alarm) => self.raise(alarm),
        }
        None
    }

    fn append_as_leader(&self, id: AppendId, epoch: LeaderEpoch, io: &mut StepIo) -> Event {
        let Some(Records { bytes, origin, first_sequence, prepared }) = io.append.take() else {
            io.rejected = Some(LogAppendError::Empty);
            return Event::AppendDropped { id };
        };
        let log = &self.shared.log;
        let prepared = prepared.unwrap_or_else(|| log.prepare(&bytes, origin, self.wall()));
        let prepared = prepared.map(|prepared| prepared.beginning_at(first_sequence));
        match prepared.and_then(|prepared| log.append_prepared(prepared, &bytes, epoch)) {
            Ok(info) => {
                io.appended = Some(info);
                Event::Appended { id, base_offset: info.first_offset, end_offset: info.last_offset.next() }
            }
            Err(error @ (LogAppendError::Storage(_) | LogAppendError::Offline(_))) => {
                tracing::error!(partition = %self.partition, %error, "append failed");
                Event::LogFailed
            }
            Err(error) => {
                if matches!(error, LogAppendError::Full(_)) {
                    self.lack_room();
                }
                io.rejected = Some(error);
                Event::AppendDropped { id }
            }
        }
    }

    fn append_as_follower(&self, io: &mut StepIo) -> Event {
        let records = std::mem::take(&mut io.fetched);
        let log = &self.shared.log;
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        let within = io.fetched_base.filter(|base| *base < end && start == end);
        // A log that starts within a batch has all of it, as its leader's has.
        if let Some(base) = within
            && let Err(error) = log.truncate_fully_and_start_at(base, self.wall())
        {
            return self.fail("start within a batch", &error);
        }
        // The checksums were verified before the partition was locked.
        let appended = log.append_verified(&records, self.wall());
        if within.is_some() {
            let restored = match &appended {
                Ok(_) => {
                    log.advance_high_watermark(start);
                    log.advance_log_start(start).map(|_| ())
                }
                Err(_) => log.truncate_fully_and_start_at(start, self.wall()),
            };
            if let Err(error) = restored {
                return self.fail("start within a batch", &error);
            }
        }
        match appended {
            Ok(info) => {
                log.note_removed(io.removed_end);
                self.context.metrics.replication_bytes_in.add(records.len() as u64);
                Event::AppendedAsFollower { log_end_offset: info.last_offset.next() }
            }
            Err(error @ (LogAppendError::Storage(_) | LogAppendError::Offline(_))) => {
                tracing::error!(
                    partition = %self.partition, %error,
                    "cannot append records fetched from the leader"
                );
                Event::LogFailed
            }
            Err(error) => {
                let is_known = matches!(error, LogAppendError::Full(_)) && self.lack_room();
                if !is_known {
                    tracing::warn!(
                        partition = %self.partition, %error,
                        "log rejected records fetched from the leader"
                    );
                }
                Event::FollowerAppendDropped
            }
        }
    }

    pub(super) fn wall(&self) -> Timestamp {
        self.context.clock.wall()
    }

    fn truncate_to(&self, offset: Offset) -> Event {
        let before = self.shared.log.log_end_offset();
        match self.shared.log.truncate_to(offset, self.wall()) {
            Ok(log_end_offset) => {
                // The log end may be unchanged if only an epoch without records was removed.
                if log_end_offset < before {
                    tracing::info!(
                        partition = %self.partition, %before, %log_end_offset,
                        "log truncated"
                    );
                }
                Event::Truncated { log_end_offset }
            }
            Err(error) => self.fail("truncate", &error),
        }
    }

    fn restart_at(&self, offset: Offset) -> Event {
        match self.shared.log.truncate_fully_and_start_at(offset, self.wall()) {
            Ok(()) => {
                tracing::info!(
                    partition = %self.partition, %offset,
                    "log emptied; it restarts at the leader's log start offset"
                );
                Event::Truncated { log_end_offset: offset }
            }
            Err(error) => self.fail("empty the log", &error),
        }
    }

    pub(super) fn fail(&self, verb: &str, error: &LogError) -> Event {
        tracing::error!(partition = %self.partition, %error, "cannot {verb}");
        Event::LogFailed
    }

    /// Converts an error after which the log may remain usable into an event for the replica.
    fn classify_log_error(&self, verb: &str, error: &LogError) -> Option<Event> {
        match error {
            LogError::Storage(_) | LogError::Offline(_) => Some(self.fail(verb, error)),
            error => {
                tracing::warn!(partition = %self.partition, %error, "cannot {verb}");
                None
            }
        }
    }

    fn raise(&self, alarm: Alarm) {
        self.context.metrics.alarms.add(1);
        tracing::error!(partition = %self.partition, %alarm, "replication alarm");
    }
}

/// Sends the fetch that was held back, if the follower may catch up again.
pub(super) fn release_fetches(partition: &PartitionHandle, state: &mut State) {
    for effect in state.fetch_gate.release(|| must_stay_out(partition)) {
        partition.carry_out(state, effect, &mut StepIo::default());
    }
}

fn complete_append(
    appends: &WaitingAppends,
    id: AppendId,
    outcome: Result<Acknowledged, AppendError>,
    io: &mut StepIo,
) {
    if io.id == Some(id) {
        io.completed = Some(outcome);
    } else if let Some(waiting) = take_waiting(appends, id) {
        waiting.answer(outcome);
    }
}

/// Also frees the table once it is empty, since most partitions of a large broker are idle.
fn take_waiting(appends: &WaitingAppends, id: AppendId) -> Option<append::Waiting> {
    let mut appends = appends.lock();
    let waiting = appends.remove(&id);
    if appends.is_empty() {
        appends.shrink_to_fit();
    }
    waiting
}

fn complete_deletion(
    state: &mut State,
    id: DeletionId,
    outcome: Result<Offset, DeletionError>,
    io: &mut StepIo,
) {
    if io.deletion == Some(id) {
        io.deleted = Some(outcome);
    } else if let Some(waiting) = state.deletions.remove(&id) {
        waiting.answer(outcome);
    }
}

/// Whether this follower must not catch up, because its disk is demoted.
fn must_stay_out(partition: &PartitionHandle) -> bool {
    let health = partition.shared.disks.current().health();
    health.is_demoted() && {
        let role = partition.role.load();
        !role.in_sync_replicas.contains(&partition.context.node)
            && health.should_stay_out(role.in_sync_replicas.len(), role.min_in_sync_replicas)
    }
}
