//! Chooses the first leader of a partition after its metadata was restored. `partitions/recovery.rs` calls
//! this whenever a replica reports its log.
//!
//! The *members* are the replicas that had all committed records according to the restored image, and the
//! broker that has offered it. That image may be a little old, so their logs are compared. Another replica
//! leads only if all members have lost their logs: the restored quorum may have elected that replica before it
//! learned of the loss, and then its newer epoch says nothing about its records.

use std::collections::BTreeMap;

use klamm_types::{BrokerId, Offset};

use crate::partitions::replication_control::Located;
use crate::{LogReport, ReplicationControl};

/// How long to wait for all members, in milliseconds.
pub(crate) const MEMBERS_WAIT_MS: i64 = 15_000;

impl ReplicationControl<'_> {
    /// Returns the leader, or `None` while reports are missing. Once `wait_for_all` is false, fewer reports
    /// suffice if one of the reported logs must have every acknowledged record.
    pub(crate) fn leader_after_restore(
        &self,
        located: Located<'_>,
        reports: &BTreeMap<BrokerId, LogReport>,
        wait_for_all: bool,
    ) -> Option<BrokerId> {
        let partition = located.registration;
        let report_of = |broker: &BrokerId| Some((*broker, self.current_report(*broker, located, reports)?));
        let logs: Vec<_> = partition.replicas.iter().filter_map(report_of).collect();
        let is_member = |broker: &BrokerId| partition.last_known_elr.contains(broker);
        let has_records = |report: &LogReport| report.log_end_offset > Offset::ZERO;
        let is_trusted = |(broker, report): &(BrokerId, LogReport)| is_member(broker) && has_records(report);
        let has_all_members = partition.last_known_elr.iter().all(|member| report_of(member).is_some());
        let has_all = logs.len() == partition.replicas.len();
        // An acknowledged record is on `min_isr` replicas, so enough reports must include one of them. An
        // empty log does not count if others have records, since it may be on a new disk.
        let filled = logs.iter().filter(|(_, report)| has_records(report)).count();
        let counted_logs = if filled == 0 { logs.len() } else { filled };
        let has_enough_logs =
            counted_logs + partition.effective_min_isr(located.min_isr) > partition.replicas.len();
        // The minimum may have been lower when a record was acknowledged, but then a member has the record.
        let has_member = logs.iter().any(|log| is_trusted(log) || (filled == 0 && is_member(&log.0)));
        let is_decided = has_all
            || (has_all_members && logs.iter().any(is_trusted))
            || (!wait_for_all && (has_all_members || (has_enough_logs && has_member)));
        // Among equals this finds the first replica, which is the preferred leader.
        let best =
            logs.iter().rev().max_by_key(|log| (is_trusted(log), log.1.last_epoch, log.1.log_end_offset));
        best.filter(|_| is_decided).map(|(broker, _)| *broker)
    }
}
