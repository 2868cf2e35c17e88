//! How a leader maintains the in-sync set: which replicas may join, which must leave, and what to propose.
//!
//! A *proposal* asks the controller to change the set, like Kafka's AlterPartition. The module `isr`
//! describes its states, and how a *withdrawal* invalidates a proposal that may still arrive.

use klamm_types::{BrokerEpoch, BrokerId, Timestamp, mutant};

use super::{Fetched, FollowerProgress, Leader};
use crate::effect::{Effect, IsrMember, IsrProposal};
use crate::errors::{Alarm, AppendError};
use crate::event::{IsrResponse, ProposalId};
use crate::isr::{Delivery, IsrChange, IsrState, ProposalOutcome};
use crate::partition::{Partition, Step, backoff_ms};
use crate::registration::LeaderRecovery;

/// How long a follower on a broker that cannot be reached may go without catching up.
const UNREACHABLE_LAG_MAX_MS: i64 = 500;
/// The pause after a proposal that was rejected for a member that may not be in the set.
const RECONSIDER_AFTER_MS: i64 = 200;

impl Leader {
    /// How long the follower may go without catching up. An unreachable follower gets less time, since
    /// waiting for it only stalls producers. It keeps the full time if the set would be too small without it,
    /// since its removal would then help no producer.
    pub(super) fn lag_max_ms(&self, broker: BrokerId, partition: &Partition) -> i64 {
        let configured = partition.config.replica_lag_time_max_ms;
        let reachable = || self.isr.committed().difference(&partition.unreachable).count();
        if partition.unreachable.contains(&broker) && reachable() >= partition.required_in_sync() {
            configured.min(UNREACHABLE_LAG_MAX_MS)
        } else {
            configured
        }
    }

    /// Whether the follower may be in the set: its fetches come from the registered broker epoch, and it is
    /// neither fenced nor shutting down. A follower that cannot serve some old records may join only while
    /// the set is below its minimum.
    pub(super) fn may_join(
        &self,
        broker: BrokerId,
        progress: &FollowerProgress,
        partition: &Partition,
    ) -> bool {
        let Some(fetched) = progress.fetched() else { return false };
        let is_active = partition.brokers.get(broker).is_some_and(|state| {
            !state.fenced && !state.shutting_down && state.epoch == fetched.broker_epoch
        });
        is_active
            && (!self.lacks_records(broker, partition)
                || self.isr.committed().len() < partition.required_in_sync())
    }

    /// Whether the follower cannot serve some old records that this leader can (`in-sync-serves-all`).
    fn lacks_records(&self, broker: BrokerId, partition: &Partition) -> bool {
        let served_from = partition.log.log_start_offset.max(partition.lacks_until);
        let fetched = self.followers.get(broker).and_then(FollowerProgress::fetched);
        fetched.is_some_and(|fetched| fetched.lacks_until > served_from)
            && !mutant!("incomplete-replica-in-sync")
    }

    fn wants_to_join(
        &self,
        broker: BrokerId,
        progress: &FollowerProgress,
        partition: &Partition,
        now: Timestamp,
    ) -> bool {
        // KAFKA-7128: a new leader's high watermark may be too low, so followers must also reach the start of
        // its epoch.
        let mut needed = partition.log.high_watermark;
        if !mutant!("join-before-epoch-start") {
            needed = needed.max(self.epoch_start_offset);
        }
        // `deleted-stays-deleted`: a replica that has missed a deletion must not become eligible to lead.
        let has_deleted =
            |fetched: &Fetched| fetched.flushed_start_offset >= partition.log.flushed_start_offset;
        // With too few replicas in sync, the high watermark does not move, so even a lagging follower reaches
        // it. Without the check of `has_to_leave`, that follower would join and leave repeatedly.
        self.may_join(broker, progress, partition)
            && progress.fetched().is_some_and(|fetched| fetched.end_offset >= needed && has_deleted(&fetched))
            && !self.has_to_leave(broker, partition, now)
    }

    fn has_to_leave(&self, broker: BrokerId, partition: &Partition, now: Timestamp) -> bool {
        let fenced = partition.brokers.get(broker).is_none_or(|state| state.fenced);
        let lag_max_ms = self.lag_max_ms(broker, partition);
        let log_end_offset = partition.log.log_end_offset;
        let keeps_up = |progress: &FollowerProgress| progress.is_caught_up(now, log_end_offset, lag_max_ms);
        fenced || !self.followers.get(broker).is_some_and(keeps_up)
    }

    /// Proposes a change if one is due and none is pending; resends a lost proposal.
    pub(super) fn maybe_propose(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        self.reconsider_at = None;
        if self.isr.pending().is_some() {
            self.maybe_resend(step);
            return;
        }
        let Some(recovery) = partition.registration.as_ref().map(|registration| registration.recovery) else {
            return;
        };
        if recovery == LeaderRecovery::Recovering {
            // After an unclean election, the leader must be the only member until it has confirmed its log
            // (KIP-704).
            self.propose(IsrChange::ConfirmRecovery, vec![partition.broker], partition, step);
            return;
        }
        if let Some(drained) = self.finish_drain(partition, step.now) {
            let members = self.isr.committed().iter().copied().collect();
            self.propose_with(IsrChange::Transfer, (members, drained), partition, step);
            return;
        }
        let committed = self.isr.committed();
        if self.drain.is_none() && self.must_clear_elr(partition) {
            let members = committed.iter().copied().collect();
            self.propose_with(IsrChange::ClearElr, (members, vec![partition.broker]), partition, step);
            return;
        }
        let joins = |(broker, progress): &(&BrokerId, &FollowerProgress)| {
            !committed.contains(broker) && self.wants_to_join(**broker, progress, partition, step.now)
        };
        let joining: Vec<BrokerId> = self.followers.iter().filter(joins).map(|(broker, _)| *broker).collect();
        if !joining.is_empty() {
            let mut members: Vec<BrokerId> = committed.iter().copied().chain(joining).collect();
            members.sort_unstable();
            self.propose(IsrChange::Expand, members, partition, step);
            return;
        }
        let stays = |broker: &BrokerId| {
            *broker == partition.broker || !self.has_to_leave(*broker, partition, step.now)
        };
        // A follower that lacks old records still makes new ones durable, so it stays while producers need it.
        let is_complete = |broker: &BrokerId| !self.lacks_records(*broker, partition);
        if committed.iter().all(|broker| stays(broker) && is_complete(broker)) {
            return;
        }
        let (mut members, incomplete): (Vec<_>, Vec<_>) =
            committed.iter().copied().filter(stays).partition(is_complete);
        let needed = partition.required_in_sync().saturating_sub(members.len());
        members.extend(incomplete.into_iter().take(needed));
        if members.len() < committed.len() {
            members.sort_unstable();
            self.propose(IsrChange::Shrink, members, partition, step);
        }
    }

    fn propose(
        &mut self,
        change: IsrChange,
        members: Vec<BrokerId>,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        self.propose_with(change, (members, Vec::new()), partition, step);
    }

    fn propose_with(
        &mut self,
        change: IsrChange,
        (members, drained): (Vec<BrokerId>, Vec<BrokerId>),
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let Some(registration) = &partition.registration else { return };
        let (leader_epoch, partition_epoch) = (registration.leader_epoch, registration.partition_epoch);
        let member = |broker| IsrMember { broker, broker_epoch: self.member_epoch(broker, partition) };
        let members = members.into_iter().map(member).collect();
        let id = ProposalId(partition.next_id());
        let broker_epoch = partition.broker_epoch;
        let proposal = IsrProposal { id, broker_epoch, leader_epoch, partition_epoch, members, drained };
        step.push(Effect::ProposeIsr(proposal.clone()));
        self.isr.propose(change, proposal);
    }

    /// The broker epoch of a member: that of its last fetch, so that the controller can check it against the
    /// registered one (KIP-903). For a member that has not fetched yet, the registered one.
    fn member_epoch(&self, broker: BrokerId, partition: &Partition) -> BrokerEpoch {
        let registered = partition.brokers.get(broker).map_or(BrokerEpoch::NONE, |state| state.epoch);
        if broker == partition.broker {
            return partition.broker_epoch;
        }
        let fetched = self.followers.get(broker).and_then(FollowerProgress::fetched);
        fetched.map_or(registered, |fetched| fetched.broker_epoch)
    }

    fn maybe_resend(&mut self, step: &mut Step<'_>) {
        let IsrState::Pending(pending) = &mut self.isr else { return };
        if let Delivery::RetryAt(at) = pending.delivery
            && step.now >= at
        {
            pending.delivery = Delivery::Sent;
            pending.attempts = pending.attempts.saturating_add(1);
            step.push(Effect::ProposeIsr(pending.proposal.clone()));
        }
    }

    pub(crate) fn on_proposal_answered(
        &mut self,
        id: ProposalId,
        answer: IsrResponse,
        partition: &mut Partition,
        step: &mut Step<'_>,
    ) {
        let Some(pending) = self.isr.pending().filter(|pending| pending.proposal.id == id) else { return };
        let verdict = match answer {
            IsrResponse::Accepted {
                leader_epoch,
                partition_epoch,
                in_sync_replicas,
                min_in_sync_replicas,
            } => {
                let known = partition.registration.as_ref().map(|known| known.partition_epoch);
                // A withdrawal invalidates the old proposal only by raising the partition epoch. If the epoch
                // has not risen, the old proposal may still be applied.
                let proves = pending.change != IsrChange::Withdraw
                    || partition_epoch > pending.proposal.partition_epoch;
                if !proves {
                    ProposalOutcome::Resend
                } else if leader_epoch == self.epoch && known.is_some_and(|known| partition_epoch >= known) {
                    partition.adopt_accepted(
                        partition_epoch,
                        &in_sync_replicas,
                        min_in_sync_replicas,
                        pending.change,
                    );
                    self.isr = IsrState::Committed(in_sync_replicas);
                    self.on_in_sync_set_known(partition, step);
                    return;
                } else {
                    ProposalOutcome::AwaitMetadata
                }
            }
            IsrResponse::Rejected(rejection) => pending.classify(rejection),
            // Never roll back when the result is unknown: the controller may have applied the larger set.
            IsrResponse::Lost if !mutant!("lost-proposal-rolled-back") => ProposalOutcome::Resend,
            IsrResponse::Lost => ProposalOutcome::RollBack,
        };
        self.act_on(verdict, partition, step);
    }

    fn act_on(&mut self, verdict: ProposalOutcome, partition: &mut Partition, step: &mut Step<'_>) {
        let IsrState::Pending(pending) = &mut self.isr else { return };
        match verdict {
            ProposalOutcome::Resend => {
                let at = step.now.plus_millis(backoff_ms(pending.attempts));
                pending.delivery = Delivery::RetryAt(at);
            }
            ProposalOutcome::AwaitMetadata => pending.delivery = Delivery::AwaitingMetadata,
            ProposalOutcome::AwaitMetadataAlarmed => {
                pending.delivery = Delivery::AwaitingMetadata;
                step.push(Effect::RaiseAlarm(Alarm::InvalidProposal));
            }
            ProposalOutcome::RollBack => {
                self.isr = IsrState::Committed(std::mem::take(&mut pending.committed));
                // The member may have become eligible again while the proposal was pending. On an idle
                // partition no further event would come, since a fetch waits until there are records.
                self.reconsider_at = Some(step.now.plus_millis(RECONSIDER_AFTER_MS));
                self.maybe_advance_high_watermark(partition, step);
            }
            ProposalOutcome::Withdraw => {
                let members = pending.committed.iter().copied().collect();
                self.propose(IsrChange::Withdraw, members, partition, step);
            }
        }
    }

    /// The committed set has changed: the high watermark may advance, or the set may be too small for pending
    /// appends.
    pub(crate) fn on_in_sync_set_known(&mut self, partition: &mut Partition, step: &mut Step<'_>) {
        self.update_drain(partition, step);
        let committed = self.isr.committed();
        for (broker, progress) in self.followers.iter_mut() {
            progress.set_in_sync(step.now, committed.contains(broker));
        }
        // KAFKA-13091: also when the set grew; there may be no later event that advances the high watermark.
        self.maybe_advance_high_watermark(partition, step);
        let (in_sync, required) = (self.isr.committed().len(), partition.required_in_sync());
        if in_sync < required {
            let outcome = Err(AppendError::NotEnoughReplicasAfterAppend { in_sync, required });
            while let Some(id) = self.acks.pop_any() {
                step.push(Effect::CompleteAppend { id, outcome });
            }
        }
        self.release_early_acks(partition, step);
        self.maybe_propose(partition, step);
        self.complete_deletions(partition, step);
    }
}
