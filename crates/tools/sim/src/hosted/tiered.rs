//! What a replica of a tiered topic does with its log: it trims, restarts with a state, and takes over tiered
//! records.

use std::ops::Range;

use klamm_log::{Agreement, CutState, LogError, TakeoverError};
use klamm_replica::tier::{
    Evidence, Restart, Sighting, TierEffect, TierLog, TierSegment, TierSettings, TierView, Tiering,
};
use klamm_replica::{
    DeletionId, DeletionRequest, Event, FetchBounds, FetchResponse, FollowerFetchId, Input, Registration,
    TieredStart,
};
use klamm_tier::segment::Trailer;
use klamm_types::{Offset, TierPointer, Timestamp};

use super::{Hosted, Request, position_of};

/// A replica's part in tiered storage.
#[derive(Debug, Default)]
pub(crate) struct TierState {
    pub(crate) machine: Tiering,
    /// The tier pointer in the newest image that the broker has applied.
    pub(crate) pointer: Option<TierPointer>,
    /// The number of the task that runs.
    pub(crate) task: Option<u64>,
    pub(crate) backup_offset: Option<Offset>,
    pub(crate) sighting: Option<Sighting>,
    /// The offsets that the replica must see in the store before it restarts or trims.
    pub(crate) unseen: Option<Range<Offset>>,
    /// The pointer at the start of the grace; `None` if the grace is off.
    pub(crate) aged_pointer: Option<TierPointer>,
}

impl Hosted {
    /// Polls the machine, and carries out its effects on the log. Returns the effects that concern the store.
    pub(crate) fn poll_tiering(
        &mut self,
        now: Timestamp,
        settings: TierSettings,
        metadata_offset: Offset,
        out: &mut Vec<Request>,
    ) -> Vec<TierEffect> {
        let Ok(segments) = self.log.local_segments() else { return Vec::new() };
        let segments = segments.into_iter().map(|segment| TierSegment {
            base_offset: segment.base_offset,
            end_offset: segment.end_offset,
            size: segment.size,
            max_timestamp: segment.max_timestamp,
        });
        let view = TierView {
            now,
            wall: now,
            settings,
            leader_epoch: (self.replica.is_leader() && !self.is_suspended())
                .then(|| self.replica.leader_epoch()),
            log: TierLog {
                log_start_offset: self.log.log_start_offset(),
                local_start_offset: self.log.local_start_offset(),
                last_stable_offset: self.log.last_stable_offset(),
                high_watermark: self.log.high_watermark(),
                compacted_end: Offset::ZERO,
                cleaner_passes: 0,
                segments: &segments.collect::<Vec<_>>(),
            },
            pointer: self.tiered.pointer,
            metadata_offset,
            stored_metadata_offset: metadata_offset,
            backup_offset: self.tiered.backup_offset,
            aged_pointer: self.tiered.aged_pointer.or(self.tiered.pointer),
        };
        let mut effects = Vec::new();
        self.tiered.machine.poll(&view, &mut effects);
        let gap = &self.tiered.machine.status().gap;
        assert!(gap.is_none(), "TIER-1: neither {} nor the store has {gap:?}", self.name());
        effects.retain(|effect| match effect {
            TierEffect::AdvanceLogStart { leader_epoch, offset } => {
                self.submit(
                    now,
                    Input::RemoteRecordsExpired { leader_epoch: *leader_epoch, offset: *offset },
                    out,
                );
                false
            }
            TierEffect::Trim(pointer) => {
                if self.trim(now, *pointer).is_err() {
                    self.submit(now, Input::LogFailed, out);
                }
                false
            }
            TierEffect::FindBackup | TierEffect::Start(_) => true,
        });
        effects
    }

    fn trim(&mut self, now: Timestamp, pointer: TierPointer) -> Result<(), LogError> {
        let expired = self.log.expired_locally(&pointer, now)?;
        let seen = Evidence { now, pointer, sighting: self.tiered.sighting.as_ref() }.trimmable(&expired);
        self.log.trim_seen(&pointer, &seen, now)?;
        if seen.end < expired.end {
            self.tiered.unseen.get_or_insert(self.log.local_start_offset()..expired.end);
        }
        Ok(())
    }

    /// Returns `answer`, or no response in place of a state whose earlier records the replica has not seen.
    pub(super) fn unless_unseen(&mut self, now: Timestamp, answer: FetchResponse) -> FetchResponse {
        let FetchResponse::Tiered(start) = &answer else { return answer };
        let end = self.log.log_end_offset();
        let local = self.log.local_start_offset().max(start.log_start_offset).min(end)..end;
        let restart = Restart { local, offset: start.offset, is_needed: false };
        let pointer = self.tiered.pointer.unwrap_or(TierPointer::EMPTY);
        let evidence = Evidence { now, pointer, sighting: self.tiered.sighting.as_ref() };
        if evidence.allows(&restart) {
            return answer;
        }
        self.tiered.unseen = evidence.may_allow(&restart).then_some(restart.local);
        FetchResponse::Unreachable
    }

    /// Handles a client's DeleteRecords.
    pub(crate) fn delete_records(&mut self, now: Timestamp, offset: Offset, out: &mut Vec<Request>) {
        self.last_id += 1;
        let id = Some(DeletionId(self.last_id));
        let deadline = now.plus_millis(super::APPEND_WAIT_MS);
        self.feed(now, Event::DeletionRequested(DeletionRequest { id, offset, deadline }), out);
    }

    /// Returns the comparison of the log with the store, if `registration` elects this replica and the state
    /// machine does not know the result yet.
    pub(super) fn comparison(&self, registration: &Registration) -> Option<Event> {
        let may_elect = registration.leader == Some(self.broker)
            && (!self.replica.is_leader() || registration.leader_epoch > self.replica.leader_epoch());
        let continues = self.tiered.pointer.is_none_or(|pointer| self.log.continues_tiered(&pointer));
        (may_elect && continues != self.replica.continues_tiered())
            .then_some(Event::TieredCompared { continues })
    }

    /// Lets an elected replica lead after the records in the store. `trailer` is that of the pointer's newest
    /// segment.
    pub(crate) fn take_over(&mut self, now: Timestamp, trailer: Option<&Trailer>, out: &mut Vec<Request>) {
        if !self.enter(now, out) || !self.replica.awaits_tiered_records() {
            return;
        }
        if self.continue_tiered(now, trailer).is_err() {
            return self.fail(now, out);
        }
        self.feed(now, Event::LogReplaced(position_of(&self.log)), out);
        self.feed(now, Event::TieredCompared { continues: true }, out);
    }

    fn continue_tiered(&self, now: Timestamp, trailer: Option<&Trailer>) -> Result<(), TakeoverError> {
        let pointer = self.tiered.pointer.expect("only a pointer makes a replica wait");
        let state =
            trailer.map(|trailer| CutState::from_bytes(&trailer.state).expect("a stored state is sound"));
        if self.log.agreement(&pointer) != Agreement::Agrees {
            self.log.restart_after_tiered(&pointer, state.as_ref(), now)?;
        }
        if let Some((trailer, state)) = trailer.zip(state) {
            let epoch = self.replica.leader_epoch();
            self.log.end_tiered_transactions(&pointer, &state, &trailer.index.aborted, epoch, now)?;
        }
        Ok(())
    }

    /// Responds with a state if the follower is not to copy the records at its offset. Returns whether it
    /// did. Empty followers with even ids skip all that is tiered (KIP-1023).
    pub(super) fn answer_with_state(
        &mut self,
        id: FollowerFetchId,
        bounds: FetchBounds,
        out: &mut Vec<Request>,
    ) -> bool {
        let Some(held) = self.held.get(&id) else { return false };
        let skips = held.from.0 % 2 == 0 && held.fetch.offset == held.fetch.log_start_offset;
        let starts = self.log.follower_starts(bounds.offset, self.tiered.pointer.as_ref().filter(|_| skips));
        let Some(state) = starts.into_iter().flatten().find_map(|offset| self.log.state_at(offset).ok())
        else {
            return false;
        };
        let log_start_offset = bounds.log_start_offset;
        let start = TieredStart { log_start_offset, offset: state.offset(), epochs: state.epochs().clone() };
        self.send_answer(id, FetchResponse::Tiered(start), state.to_bytes(), out);
        true
    }

    pub(super) fn restart_with_state(&mut self, now: Timestamp, log_start: Offset, out: &mut Vec<Request>) {
        let state = CutState::from_bytes(&self.arriving).expect("the response has a state");
        let restarted = self.log.restart_with_state(log_start, &state, now).map(|()| state.offset());
        self.truncated(now, restarted, out);
    }
}
