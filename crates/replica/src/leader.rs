//! The leader role: appends records, tracks followers, advances the high watermark.

mod early_acks;
mod in_sync;
mod progress;
mod transfer;
mod witnesses;

use klamm_types::{BrokerId, EpochEntry, LeaderEpoch, Offset, Timestamp, mutant};

use crate::acks::{PendingAcks, PendingDeletions};
use crate::broker_map::BrokerMap;
use crate::effect::{Acknowledged, Effect};
use crate::errors::{AppendError, DeletionError, FetchError};
use crate::event::{Acks, AppendId, AppendRequest, DeletionRequest, FollowerFetch, FollowerFetchId};
use crate::isr::{Delivery, IsrState};
use crate::partition::{LogOperation, Partition, Step};
use crate::registration::Registration;
use early_acks::EarlyAcks;
use transfer::Drain;

pub use progress::{Fetched, FollowerProgress};
pub use witnesses::{CONFIRMED_LEASE_MS, Confirmation, Witnesses};

/// A leader of one leader epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    pub(crate) epoch: LeaderEpoch,
    /// The log end when this epoch began.
    pub(crate) epoch_start_offset: Offset,
    pub(crate) followers: BrokerMap<FollowerProgress>,
    pub(crate) isr: IsrState,
    /// When to look for changes of the set again after a rejected proposal, unless an event does so earlier.
    reconsider_at: Option<Timestamp>,
    pub(crate) acks: PendingAcks,
    deletions: PendingDeletions,
    early: EarlyAcks,
    /// Set while the registration has a transfer.
    drain: Option<Box<Drain>>,
}

impl Leader {
    /// Starts a leader epoch. `previous` is this replica's state as leader of an earlier epoch, provided that
    /// it knows of no other leader since: the appends its clients wait for are then still in its log. `source` is the
    /// leader that it has followed until now.
    pub(crate) fn elected(
        registration: &Registration,
        previous: Option<Self>,
        source: Option<BrokerId>,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) -> Self {
        // The epoch may have begun already: a replica that first had to bring its log in line with the object
        // store may have written markers in it (see `replica::tiered`).
        let begun = partition.log.epochs.latest().filter(|latest| latest.epoch == registration.leader_epoch);
        let epoch_start_offset = begun.map_or(partition.log.log_end_offset, |begun| begun.start_offset);
        let entry = EpochEntry { epoch: registration.leader_epoch, start_offset: epoch_start_offset };
        // KAFKA-7415: record the epoch even if it never writes, or later leaders would compare logs at the
        // wrong epoch.
        partition.log.epochs.assign(entry.epoch, entry.start_offset);
        step.push(Effect::RecordEpochStart(entry));
        let (early, (acks, deletions, drain)) = match previous {
            Some(leader) => (leader.early, (leader.acks, leader.deletions, leader.drain)),
            None => (EarlyAcks::inherited(epoch_start_offset, source), Default::default()),
        };
        let isr = IsrState::Committed(registration.in_sync_replicas.clone());
        // Positions that followers reported in an earlier epoch do not count.
        let followers = BrokerMap::new();
        let mut leader = Self {
            epoch: entry.epoch,
            epoch_start_offset,
            followers,
            isr,
            reconsider_at: None,
            acks,
            deletions,
            early,
            drain,
        };
        leader.adopt_replicas(registration, partition.broker, step.now);
        leader.on_in_sync_set_known(partition, step);
        leader
    }

    /// Applies a newer metadata image of the same leader epoch. `is_new` says that its partition epoch is
    /// higher than the known one.
    pub(crate) fn on_registration_changed(
        &mut self,
        registration: &Registration,
        is_new: bool,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        self.adopt_replicas(registration, partition.broker, step.now);
        // The metadata of the partition epoch that a proposal is based on does not show the proposal's
        // result. That of a later epoch does: the proposal has been applied, or can no longer be.
        if is_new {
            self.isr = IsrState::Committed(registration.in_sync_replicas.clone());
        }
        self.on_in_sync_set_known(partition, step);
    }

    fn adopt_replicas(&mut self, registration: &Registration, me: BrokerId, now: Timestamp) {
        self.followers.retain(|broker| registration.replicas.contains(broker));
        for &broker in registration.replicas.iter().filter(|&&broker| broker != me) {
            self.followers.get_or_insert_with(broker, || {
                let in_sync = registration.in_sync_replicas.contains(&broker);
                if in_sync { FollowerProgress::in_sync_since(now) } else { FollowerProgress::default() }
            });
        }
    }

    /// Ends the leadership. Pending requests get an error, since their result is unknown.
    pub(crate) fn resign(mut self, append: AppendError, deletion: DeletionError, step: &mut Step<'_>) {
        if let Some(drain) = &mut self.drain {
            drain.reject_held(append.before_append(), step);
        }
        while let Some(id) = self.acks.pop_any().or_else(|| self.early.deferred.pop_any()) {
            step.push(Effect::CompleteAppend { id, outcome: Err(append) });
        }
        while let Some(id) = self.deletions.pop_any() {
            step.push(Effect::CompleteDeletion { id, outcome: Err(deletion) });
        }
    }

    /// Checks an append before anything is written.
    pub(crate) fn admit(
        &self,
        request: &AppendRequest,
        partition: &Partition,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        if now >= request.lease_until {
            return Err(AppendError::LeaseExpired);
        }
        let (in_sync, required) = (self.isr.committed().len(), partition.required_in_sync());
        if request.acks == Acks::All && in_sync < required {
            return Err(AppendError::NotEnoughReplicas { in_sync, required });
        }
        Ok(())
    }

    pub(crate) fn on_appended(
        &mut self,
        request: AppendRequest,
        records: std::ops::Range<Offset>,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let log_end_offset = partition.log.log_end_offset;
        assert!(records.start < records.end, "append {:?} of no records: {records:?}", request.id);
        assert!(
            records.start == log_end_offset || records.end <= log_end_offset,
            "append {records:?} leaves the log end {log_end_offset}"
        );
        if partition.log.log_end_offset.advance_to(records.end) {
            // A follower that had everything counts as caught up at this append. An unreachable one does not,
            // or each idle partition would wait the whole lag time for it at its next append.
            let reachable =
                self.followers.iter_mut().filter(|(broker, _)| !partition.unreachable.contains(broker));
            for (_, progress) in reachable {
                progress.before_append(step.now, log_end_offset);
            }
            step.push(Effect::AdvanceLogEnd(records.end));
            partition.request_flush(step);
        }
        match request.acks {
            Acks::None => step.push(acknowledgement(request.id, records.start, partition)),
            Acks::Leader => self.acknowledge_early(request, records, partition, step),
            Acks::All => self.acks.defer(request.id, records, request.deadline),
        }
        self.maybe_advance_high_watermark(partition, step);
        // A retried batch may already be committed.
        self.complete_committed(partition, step);
    }

    pub(crate) fn on_flushed(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        self.maybe_advance_high_watermark(partition, step);
    }

    /// Records a fetch that passed all checks, so that the bounds of its response include its effect.
    pub(crate) fn on_follower_fetched(
        &mut self,
        fetch: &FollowerFetch,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let progress = self.followers.get_or_insert_with(fetch.broker, FollowerProgress::default);
        // In a burst all disks are behind, so a follower lags only if it has flushed less than the leader.
        progress.record(step.now, fetch, partition.log.held_end_offset(partition.config.durability));
        self.maybe_propose(partition, step);
        self.maybe_advance_high_watermark(partition, step);
        self.complete_deletions(partition, step);
    }

    pub(crate) fn on_follower_disconnected(
        &mut self,
        broker: BrokerId,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        for (_, progress) in self.followers.iter_mut().filter(|(follower, _)| **follower == broker) {
            progress.discount(step.now);
        }
        self.maybe_advance_high_watermark(partition, step);
    }

    pub(crate) fn on_brokers_changed(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        self.maybe_propose(partition, step);
        self.maybe_advance_high_watermark(partition, step);
        self.complete_deletions(partition, step);
    }

    pub(crate) fn on_deletion_requested(
        &mut self,
        request: DeletionRequest,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let DeletionRequest { id, offset, deadline } = request;
        let high_watermark = partition.log.high_watermark;
        if offset > high_watermark {
            if let Some(id) = id {
                let outcome = Err(DeletionError::OffsetOutOfRange { offset, high_watermark });
                step.push(Effect::CompleteDeletion { id, outcome });
            }
            return;
        }
        if partition.log.advance_log_start(offset) {
            step.push(Effect::AdvanceLogStart(offset));
        }
        if let Some(id) = id {
            self.deletions.defer(id, offset, deadline);
        }
        self.complete_deletions(partition, step);
    }

    pub(crate) fn on_tick(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        for acks in [&mut self.acks, &mut self.early.deferred] {
            while let Some(id) = acks.pop_expired(step.now) {
                step.push(Effect::CompleteAppend { id, outcome: Err(AppendError::TimedOut) });
            }
        }
        while let Some(id) = self.deletions.pop_expired(step.now) {
            step.push(Effect::CompleteDeletion { id, outcome: Err(DeletionError::TimedOut) });
        }
        self.update_drain(partition, step);
        self.maybe_propose(partition, step);
        // A replica that was about to join may have exceeded the lag limit.
        self.maybe_advance_high_watermark(partition, step);
    }

    /// When the next change due to time alone happens. `ticked_at` is the time of the last tick.
    pub(crate) fn next_wakeup(&self, partition: &Partition, ticked_at: Timestamp) -> Option<Timestamp> {
        let retry = self.isr.pending().and_then(|pending| match pending.delivery {
            Delivery::RetryAt(at) => Some(at),
            Delivery::Sent | Delivery::AwaitingMetadata => None,
        });
        // Time also matters when a member exceeds the lag limit, and when another replica then stops holding
        // back the high watermark.
        let log_end_offset = partition.log.log_end_offset;
        let may_propose = self.isr.pending().is_none();
        let lag = self.followers.iter().filter_map(|(broker, progress)| {
            let lag_ms = self.lag_max_ms(*broker, partition).saturating_add(1);
            let ends = progress.caught_up_at()?.plus_millis(lag_ms);
            let is_lagging = !progress.holds_all(log_end_offset);
            // A tick removes a member from the set only if no change is pending. Other replicas matter only
            // once, at the moment they exceed the limit.
            let changes = ends > ticked_at || (may_propose && self.isr.committed().contains(broker));
            let silent_at = progress.silent_at().filter(|at| *at > ticked_at);
            changes.then_some(ends).into_iter().chain(silent_at).min().filter(|_| is_lagging)
        });
        let lag = lag.min();
        let drain = self.drain.as_ref().and_then(|drain| drain.next_wakeup(ticked_at));
        let deadlines =
            [self.acks.next_deadline(), self.early.deferred.next_deadline(), self.deletions.next_deadline()];
        [retry, self.reconsider_at, lag, drain].into_iter().chain(deadlines).flatten().min()
    }

    /// Advances the high watermark to the lowest end offset of all replicas that are, may be, or are about to
    /// be in sync.
    pub(crate) fn maybe_advance_high_watermark(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        let held_end_offset = partition.log.held_end_offset(partition.config.durability);
        self.acks.on_held(held_end_offset);
        if self.isr.committed().len() < partition.required_in_sync() {
            return;
        }
        let mut committed_end = held_end_offset;
        for (broker, progress) in self.followers.iter() {
            let waited_for = self.is_waited_for(*broker, progress, partition, step.now);
            if waited_for {
                let Some(fetched) = progress.fetched() else { return };
                committed_end = committed_end.min(fetched.end_offset);
            }
        }
        if partition.log.high_watermark.advance_to(committed_end) {
            self.check_high_watermark(partition);
            step.push(Effect::AdvanceHighWatermark(committed_end));
            self.complete_committed(partition, step);
        }
    }

    fn is_waited_for(
        &self,
        broker: BrokerId,
        progress: &FollowerProgress,
        partition: &Partition,
        now: Timestamp,
    ) -> bool {
        // Wait for proposed members too: the controller may already have the larger set.
        let mut members = self.isr.maximal();
        if mutant!("commit-without-proposed-member") {
            members = self.isr.committed();
        }
        if members.contains(&broker) {
            return true;
        }
        // KAFKA-15021: a replica that may not join must not hold back the high watermark, however close it
        // is.
        let may_join = self.may_join(broker, progress, partition);
        let lag_max_ms = self.lag_max_ms(broker, partition);
        may_join && progress.is_about_to_join(now, partition.log.log_end_offset, lag_max_ms)
    }

    fn complete_committed(&mut self, partition: &Partition, step: &mut Step<'_>) {
        let (in_sync, required) = (self.isr.maximal().len(), partition.required_in_sync());
        while let Some(released) = self.acks.pop_committed(partition.log.high_watermark) {
            if in_sync >= required {
                step.push(acknowledgement(released.id, released.base_offset, partition));
            } else {
                let outcome = Err(AppendError::NotEnoughReplicasAfterAppend { in_sync, required });
                step.push(Effect::CompleteAppend { id: released.id, outcome });
            }
        }
    }

    /// Answers the deletions whose offset is the flushed log start of every replica that runs or may be elected
    /// (`deleted-stays-deleted`).
    pub(crate) fn complete_deletions(&mut self, partition: &Partition, step: &mut Step<'_>) {
        if self.deletions.is_empty() {
            return;
        }
        // While the in-sync set is below its minimum, any other replica may be in the ELR.
        let has_elr = self.isr.committed().len() < partition.required_in_sync();
        let mut lowest = partition.log.flushed_start_offset;
        for (broker, progress) in self.followers.iter() {
            let is_running = partition.brokers.get(*broker).is_some_and(|state| !state.fenced);
            if is_running || has_elr || self.isr.maximal().contains(broker) {
                lowest =
                    lowest.min(progress.fetched().map_or(Offset::ZERO, |known| known.flushed_start_offset));
            }
        }
        while let Some(id) = self.deletions.pop_done(lowest) {
            step.push(Effect::CompleteDeletion { id, outcome: Ok(lowest) });
        }
    }
}

fn acknowledgement(id: AppendId, base_offset: Offset, partition: &Partition) -> Effect {
    let log_start_offset = partition.log.log_start_offset;
    Effect::CompleteAppend { id, outcome: Ok(Acknowledged { base_offset, log_start_offset }) }
}

/// The checks of a follower's fetch that need the leader's log. Their order matters.
pub(crate) fn check_offset(fetch: &FollowerFetch, partition: &Partition) -> Result<(), FetchError> {
    let log = &partition.log;
    let (log_start_offset, log_end_offset) = (log.log_start_offset, log.log_end_offset);
    let out_of_range = FetchError::OffsetOutOfRange { log_start_offset, log_end_offset };
    // KAFKA-12996: this check comes first, because deleted records cannot be compared.
    if fetch.offset < log_start_offset {
        return Err(out_of_range);
    }
    if fetch.last_epoch != LeaderEpoch::NONE {
        let Some(end) = log.epochs.end_offset_for(fetch.last_epoch, log_end_offset) else {
            return Err(out_of_range);
        };
        // The history lacks the follower's last epoch. Unless its last record is the one that was deleted last, it is
        // unknown whether the logs agree. The follower then restarts its log here, which loses nothing but is costly.
        if fetch.offset == log_start_offset
            && log.is_before_history(fetch.last_epoch)
            && fetch.last_epoch != log.last_deleted_epoch
        {
            return Err(out_of_range);
        }
        if end.epoch < fetch.last_epoch || end.end_offset < fetch.offset {
            let high_watermark = log.high_watermark;
            return Err(FetchError::Diverging {
                epoch: end.epoch,
                end_offset: end.end_offset,
                high_watermark,
            });
        }
    }
    if fetch.offset > log_end_offset || fetch.flushed_offset > fetch.offset {
        return Err(out_of_range);
    }
    Ok(())
}

/// Starts writing an append that passed the checks.
pub(crate) fn begin_append(request: AppendRequest, partition: &mut Partition, step: &mut Step<'_>) {
    let leader_epoch = partition.leader_epoch();
    partition.operation = Some(LogOperation::Append(request));
    step.push(Effect::Append { id: request.id, leader_epoch });
}

pub(crate) fn answer_fetch(id: FollowerFetchId, offset: Offset, partition: &Partition, step: &mut Step<'_>) {
    step.push(Effect::RespondToFetch { id, bounds: partition.fetch_bounds(offset) });
}
