//! Runs the replica's state machine, and carries out its effects on the log, the waiters and the network.
//!
//! Everything here runs under the partition's lock. The result of each write is the replica's next event.

use std::cell::Cell;
use std::collections::VecDeque;

use klamm_log::{AppendError as LogAppendError, LogError};
use klamm_replica::{Alarm, AppendId, DeletionError, DeletionId, Durability, Effect, Effects, Event};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use super::isr_log::{IsrBefore, log_proposal};
use super::step_io::{Records, StepIo};
use super::{Interest, PartitionHandle, State};

thread_local! {
    /// Buffers for the new and the remaining effects of a step, which are empty between steps. One pair for
    /// each partition would take a tenth of a large broker's memory.
    static BUFFERS: Cell<(Effects, VecDeque<Effect>)> = Cell::default();
}

impl PartitionHandle {
    /// Runs a step that carries no records and has no result for the caller.
    pub(super) fn run_event(&self, state: &mut State, event: Event) {
        self.run(state, event, &mut StepIo::default());
    }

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
            let is_closed = || state.turn.is_some() || self.must_hold_fetch();
            let effect = state.fetch_gate.pass(effect, is_closed);
            next = effect.and_then(|effect| self.carry_out(state, effect, io));
        }
        BUFFERS.set((effects, queue));
    }

    /// Carries out one effect, and returns the event that reports its result, if it has one.
    fn carry_out(&self, state: &mut State, effect: Effect, io: &mut StepIo) -> Option<Event> {
        let waiters = &self.waiters;
        let context = &self.context;
        match effect {
            Effect::Append { id, leader_epoch } => {
                self.shared.log.set_awaited(!io.is_acknowledged_unflushed || !self.shared.appends.is_empty());
                return Some(self.append_as_leader(id, leader_epoch, io));
            }
            Effect::AppendAsFollower { .. } => {
                self.shared.log.set_awaited(!io.is_acknowledged_unflushed);
                return Some(self.append_as_follower(io));
            }
            Effect::TruncateTo { offset } => {
                return self.save_committed(state, offset).or_else(|| Some(self.truncate_to(offset)));
            }
            Effect::TruncateFullyAndStartAt { offset } => {
                return self.save_committed(state, offset).or_else(|| Some(self.restart_at(offset)));
            }
            Effect::RestartWithState { log_start_offset, .. } => {
                return Some(self.restart_with_state(log_start_offset, io));
            }
            Effect::RecordEpochStart(entry) => {
                self.shared.log.assign_epoch_start(entry.epoch);
            }
            Effect::Flush(_) if io.is_acknowledged_unflushed && !self.shared.log.is_awaited() => {
                self.shared.flush_queue.request_soon(&self.shared.log);
            }
            Effect::Flush(_) => self.shared.flush_queue.request(&self.shared.log),
            Effect::AdvanceLogStart(offset) => {
                if let Err(error) = self.shared.log.advance_log_start(offset) {
                    return self.classify_log_error("move the log start", &error);
                }
                self.shared.flush_queue.request_log_start(&self.shared.log);
                waiters.wake(Interest::Anything);
            }
            Effect::AdvanceLogEnd(_) => {
                waiters.wake(Interest::Anything);
                if state.config.durability != Durability::Flushed {
                    self.shared.flush_queue.write_back_if_due(&self.shared.log);
                }
            }
            Effect::AdvanceHighWatermark(offset) => {
                self.shared.log.advance_high_watermark(offset);
                waiters.wake(Interest::Committed);
            }
            // The log has already lowered its high watermark when it was truncated.
            Effect::LowerHighWatermark(_) => waiters.wake(Interest::Committed),
            Effect::CompleteAppend { id, outcome } if io.id == Some(id) => io.completed = Some(outcome),
            Effect::CompleteAppend { id, outcome } => self.shared.appends.complete(id, outcome),
            Effect::CompleteDeletion { id, outcome } => complete_deletion(state, id, outcome, io),
            Effect::Fetch { id, leader, fetch } => context.fetches.send(self, id, leader, fetch),
            Effect::ReportFlushed { leader, fetch } => context.fetches.report_flushed(self, leader, fetch),
            Effect::CancelFetch(id) => context.fetches.cancel(self, id),
            Effect::RespondToFetch { bounds, .. } => io.follower = Some(Ok(bounds)),
            Effect::RejectFetch { rejection, .. } => io.follower = Some(Err(rejection)),
            Effect::ProposeIsr(proposal) => {
                log_proposal(&self.partition, &state.replica, &proposal, self.now());
                // From now on, the proposed members too must confirm a leader that has no session.
                self.publish_role(state);
                context.proposals.propose(self, proposal);
            }
            Effect::RaiseAlarm(alarm) => {
                // The role shows that a follower has halted.
                self.publish_role(state);
                self.raise(alarm);
            }
        }
        None
    }

    fn append_as_leader(&self, id: AppendId, epoch: LeaderEpoch, io: &mut StepIo) -> Event {
        if let Some(mirror) = &mut io.mirror {
            return self.write_mirrored(id, epoch, mirror);
        }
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
                    self.mark_disk_full();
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
        // A log that starts within a batch must store the whole batch, as the leader's log does.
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
                    // The replica has already reported this start as flushed.
                    let flushed = log.advance_log_start(start).and_then(|_| log.flush_log_start());
                    // That has flushed the records too. The request calls the listener outside of this lock.
                    self.shared.flush_queue.request_log_start(log);
                    flushed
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
                let is_known = matches!(error, LogAppendError::Full(_)) && self.mark_disk_full();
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

    /// Saves the records from `offset` on as a stray log, if an unclean election truncates them although they
    /// may have been acknowledged. Returns the failure if that is not possible; the log must then stay as it
    /// is.
    fn save_committed(&self, state: &State, offset: Offset) -> Option<Event> {
        let log = &self.shared.log;
        if log.size_bytes() == 0 || !state.replica.loses_committed_from(offset) {
            return None;
        }
        match log.save_tail(offset) {
            Ok(place) => {
                tracing::warn!(
                    partition = %self.partition, offsets = ?(offset.max(log.local_start_offset())..log.log_end_offset()),
                    kept = %place.display(),
                    "an unclean election has replaced records that may have been acknowledged; they are kept as -stray"
                );
                None
            }
            Err(error) => Some(self.fail("keep the records that an unclean election has replaced", &error)),
        }
    }

    fn truncate_to(&self, offset: Offset) -> Event {
        let before = self.shared.log.log_end_offset();
        let bytes_before = self.shared.log.size_bytes();
        let high_watermark = self.shared.log.high_watermark();
        match self.shared.log.truncate_to(offset, self.wall()) {
            Ok(log_end_offset) => {
                // The log end may be unchanged if only an epoch without records was removed.
                if log_end_offset < before {
                    let dropped_bytes = bytes_before.saturating_sub(self.shared.log.size_bytes());
                    let reason = match log_end_offset < high_watermark {
                        true => "an unclean election has replaced these records",
                        false => "the leader has not committed these records",
                    };
                    tracing::info!(
                        partition = %self.partition, %before, %log_end_offset, dropped_bytes, reason,
                        "log truncated"
                    );
                }
                Event::Truncated { log_end_offset }
            }
            Err(error) => self.fail("truncate", &error),
        }
    }

    fn restart_at(&self, offset: Offset) -> Event {
        let log = &self.shared.log;
        let dropped = log.local_start_offset()..log.log_end_offset();
        let dropped_bytes = log.size_bytes();
        match log.truncate_fully_and_start_at(offset, self.wall()) {
            Ok(()) => {
                tracing::info!(
                    partition = %self.partition, %offset, ?dropped, dropped_bytes,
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

    /// Sends the fetch that was held back, if the follower may catch up again.
    pub(super) fn release_fetches(&self, state: &mut State) {
        if self.waits_for_turn(state) || !state.fetch_gate.is_holding() || self.must_hold_fetch() {
            return;
        }
        for effect in state.fetch_gate.release() {
            self.carry_out(state, effect, &mut StepIo::default());
        }
    }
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
