//! Asserts a replica's invariants after every step, also in release builds. Most messages begin with the id
//! of their invariant, which `docs/internals/invariants.md` lists. The *maximal* in-sync set is the committed
//! one plus the members of a pending proposal (see `isr`).

use klamm_types::Offset;

use crate::isr::{IsrChange, IsrState};
use crate::leader::Leader;
use crate::partition::{LogOperation, Partition};
use crate::registration::Durability;
use crate::replica::{Replica, Role};

impl Replica {
    /// Checks the state after a step. `old_high_watermark` is the high watermark before the step, or a lower
    /// offset if the step has replaced the log.
    ///
    /// # Panics
    /// If an invariant is broken.
    pub(crate) fn check_invariants(&self, old_high_watermark: Offset) {
        self.check_log(old_high_watermark);
        match &self.role {
            Role::Leader(leader) => {
                leader.check(&self.partition);
                assert_eq!(
                    self.partition.leader(),
                    Some(self.partition.broker),
                    "one-leader-per-epoch: leads unelected"
                );
            }
            Role::Follower(follower) => {
                assert_eq!(
                    follower.epoch,
                    self.partition.leader_epoch(),
                    "role-in-current-epoch: follows in another epoch"
                );
                assert!(
                    follower.leader != Some(self.partition.broker),
                    "one-fetch-in-flight: follows itself"
                );
            }
            Role::Unassigned | Role::Failed => {
                assert!(self.partition.operation.is_none(), "a replica without a role writes its log");
            }
        }
    }

    fn check_log(&self, old_high_watermark: Offset) {
        let partition = &self.partition;
        let log = &partition.log;
        assert!(
            log.log_start_offset <= log.high_watermark && log.high_watermark <= log.log_end_offset,
            "offsets-in-order: log_start <= high_watermark <= log_end is broken: {log:?}"
        );
        assert!(
            log.flushed_end_offset <= log.log_end_offset,
            "offsets-in-order: flushed past the log end: {log:?}"
        );
        let entries = log.epochs.entries();
        let ordered =
            |w: &[klamm_types::EpochEntry]| w[0].epoch < w[1].epoch && w[0].start_offset < w[1].start_offset;
        assert!(entries.windows(2).all(ordered), "epoch-history-in-order: epochs out of order: {entries:?}");
        let past_end = entries.last().is_some_and(|latest| latest.start_offset > log.log_end_offset);
        assert!(!past_end, "epoch-history-in-order: an epoch starts past the log end: {log:?}");
        // The high watermark may fall only by a truncation after an unclean election, which the registration
        // shows. It then equals the log end.
        let fell = log.high_watermark < old_high_watermark;
        let explained = || partition.registration.as_ref().is_some_and(|r| r.last_unclean_epoch.is_some());
        assert!(
            !fell || (explained() && log.high_watermark == log.log_end_offset),
            "high-watermark-never-falls: the high watermark fell from {old_high_watermark}: {log:?}"
        );
    }
}

impl Leader {
    fn check(&self, partition: &Partition) {
        let log = &partition.log;
        let latest = log.epochs.latest();
        assert!(
            latest.is_some_and(|latest| latest.epoch == self.epoch
                && latest.start_offset == self.epoch_start_offset.max(log.log_start_offset)),
            "epoch-history-in-order: the leader of epoch {} that began at {} has the history {latest:?}",
            self.epoch,
            self.epoch_start_offset
        );
        assert_eq!(self.epoch, partition.leader_epoch(), "role-in-current-epoch: leads in another epoch");
        assert!(
            matches!(partition.operation, None | Some(LogOperation::Append(_))),
            "one-fetch-in-flight: a leader copies or truncates: {:?}",
            partition.operation
        );
        assert!(!self.followers.contains(partition.broker), "a leader does not follow itself");
        let (committed, maximal) = (self.isr.committed(), self.isr.maximal());
        assert!(
            committed.is_subset(maximal),
            "high-watermark-is-replicated: {maximal:?} lacks some of {committed:?}"
        );
        assert!(
            self.acks.first_end().is_none_or(|end| end > log.high_watermark),
            "acknowledged-is-committed: an append waits below the high watermark {}",
            log.high_watermark
        );
        if let IsrState::Pending(pending) = &self.isr {
            let proposed = pending.proposal.members.iter().map(|member| member.broker);
            let includes = |broker| maximal.contains(&broker);
            assert!(
                proposed.into_iter().all(includes),
                "maximal-isr-has-candidates: proposes who is not waited for: {pending:?}"
            );
            assert!(
                pending.proposal.leader_epoch == self.epoch
                    && partition.registration.as_ref().is_some_and(|registration| {
                        registration.partition_epoch == pending.proposal.partition_epoch
                    }),
                "one-isr-proposal: the proposal of another epoch is under way: {pending:?}"
            );
            let grows = matches!(pending.change, IsrChange::Expand | IsrChange::Withdraw);
            assert!(grows || committed == maximal, "one-isr-proposal: {pending:?} waits for strangers");
        }
    }

    /// Called when the high watermark has moved: every member of the maximal in-sync set must have the
    /// records below it.
    pub(crate) fn check_high_watermark(&self, partition: &Partition) {
        let high_watermark = partition.log.high_watermark;
        let held = match partition.config.durability {
            Durability::Flushed => partition.log.flushed_end_offset,
            Durability::PageCache => partition.log.log_end_offset,
        };
        assert!(
            high_watermark <= held,
            "high-watermark-is-replicated: {high_watermark} is past what the leader holds, {held}"
        );
        for broker in self.isr.maximal().iter().filter(|&&broker| broker != partition.broker) {
            let end = self.followers.get(*broker).and_then(|progress| progress.fetched());
            assert!(
                end.is_some_and(|fetched| high_watermark <= fetched.end_offset),
                "high-watermark-is-replicated: {high_watermark} is past what in-sync replica {broker} holds: {end:?}"
            );
        }
    }
}
