//! Elects a leader for a partition whose available eligible replicas have all restarted after a crash.
//!
//! Damage to the newest records of such a replica looks like a torn write, so it may lack acknowledged
//! records without knowing. The other replicas would drop them if it led. So the brokers report their logs,
//! and the election waits until a majority of the replicas are eligible and have reported, or all have
//! reported, or the wait has lasted too long. The wait does not begin while fewer replicas have reported than
//! `acks=all` needs: a leader could acknowledge nothing.
//!
//! Eligible replicas agree on everything committed, so the longest log of the newest epoch among them has all
//! committed records that any of them has. With `min.insync.replicas=1` only one replica is eligible,
//! although others may have been in sync until the crash. Such a replica leads if its log continues that one.
//! The election is clean in both cases.

use std::collections::BTreeMap;

use klamm_types::{BrokerId, LeaderEpoch, LeaderEpochCache, Offset, Timestamp};

use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::Located;
use crate::{ControlResult, LogReport, RecoveryKind, ReplicationControl};

/// How long an eligible replica waits for the reports of the others, in milliseconds.
const COMPARISON_WAIT_MS: i64 = 15_000;

/// The reported logs of one partition, by broker.
#[derive(Clone, Default, Debug)]
pub(super) struct ComparedLogs(BTreeMap<BrokerId, ComparedLog>);

#[derive(Clone, Debug)]
struct ComparedLog {
    report: LogReport,
    recent_epochs: LeaderEpochCache,
    /// When the broker first reported it under its present registration.
    since: Timestamp,
}

impl ComparedLogs {
    pub(super) fn insert(
        &mut self,
        broker: BrokerId,
        report: LogReport,
        recent_epochs: LeaderEpochCache,
        now: Timestamp,
    ) {
        let earlier =
            self.0.get(&broker).filter(|earlier| earlier.report.broker_epoch == report.broker_epoch);
        let since = earlier.map_or(now, |earlier| earlier.since);
        self.0.insert(broker, ComparedLog { report, recent_epochs, since });
    }
}

impl ComparedLog {
    fn length(&self) -> (LeaderEpoch, Offset) {
        (self.report.last_epoch, self.report.log_end_offset)
    }

    /// Whether it has all records of `other`, and more. A newer epoch alone does not show that: a later
    /// leader may have committed records of an older one.
    fn continues(&self, other: &Self) -> bool {
        let end = other.report.log_end_offset;
        let last = Offset(end.0 - 1);
        let is_matching = |epoch| self.recent_epochs.epoch_at(last) == Some(epoch);
        self.report.log_end_offset > end
            && self.length() > other.length()
            && (end == Offset::ZERO || other.recent_epochs.epoch_at(last).is_some_and(is_matching))
    }
}

impl ReplicationControl<'_> {
    /// Elects the leader, and returns its broker; `None` while reports are missing.
    pub(super) fn elect_compared(
        &self,
        located: Located<'_>,
        logs: &ComparedLogs,
        now: Timestamp,
    ) -> Option<(ControlResult<BrokerId>, RecoveryKind)> {
        let partition = located.registration;
        let log_of = |broker: &BrokerId| {
            let log = logs.0.get(broker).filter(|log| self.is_current(*broker, located, &log.report))?;
            Some((*broker, log))
        };
        let reported = partition.replicas.iter().filter_map(log_of);
        let (eligible, others): (Vec<_>, Vec<_>) =
            reported.partition(|(broker, _)| partition.elr.contains(broker));
        let is_missing = |broker: &BrokerId| log_of(broker).is_none() && self.is_awaited(*broker, located);
        // A replica with an empty log may have lost its files. So it does not count towards the majority
        // while an eligible replica on an active broker has yet to report.
        let is_running = |broker: &BrokerId| is_missing(broker) && self.is_active_replica(*broker, located);
        let expects_more = partition.elr.iter().any(is_running);
        let counted_logs =
            eligible.iter().filter(|(_, log)| !expects_more || log.report.log_end_offset > Offset::ZERO);
        let is_enough =
            counted_logs.count() * 2 > partition.replicas.len() || !partition.replicas.iter().any(is_missing);
        let waiting = |logs: &[(BrokerId, &ComparedLog)]| {
            logs.iter().filter(|(_, log)| now.millis_since(log.since) >= COMPARISON_WAIT_MS).count()
        };
        let has_waited = waiting(&eligible) > 0
            && waiting(&eligible) + waiting(&others) >= partition.effective_min_isr(located.min_isr);
        if !is_enough && !has_waited {
            return None;
        }
        // Among equals this finds the first replica, which is the preferred leader.
        let (best, best_log) = eligible.into_iter().rev().max_by_key(|(_, log)| log.length())?;
        let longer = others.into_iter().rev().filter(|(_, log)| log.continues(best_log));
        let leader = longer.max_by_key(|(_, log)| log.length()).map_or(best, |(broker, _)| broker);
        let record = self.hold(located, Election::Compared(leader))?;
        let kind = if is_enough { RecoveryKind::Compared } else { RecoveryKind::TimedOut };
        Some((ControlResult::atomic(vec![record], leader), kind))
    }

    /// Whether the report of `broker` is worth waiting for. It is not if the broker had a controlled shutdown
    /// and is not in the ELR, since it had then left the ISR before the others crashed.
    fn is_awaited(&self, broker: BrokerId, located: Located<'_>) -> bool {
        let was_stopped = self.image.cluster.broker(broker).is_some_and(|known| known.shutting_down);
        self.is_registered_replica(broker, located)
            && (!was_stopped || located.registration.elr.contains(&broker))
    }
}
