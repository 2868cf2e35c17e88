//! A replica's report of how far its log reaches, and when such a report still counts. Three elections
//! compare these reports: `recovery`, `comparison` and the one after a restore.

use std::collections::BTreeMap;

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

use crate::ReplicationControl;
use crate::partitions::replication_control::Located;

/// A broker's report about its log of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogReport {
    /// The partition's leader epoch at the time of the report. In a later one, the log may have changed.
    pub leader_epoch: LeaderEpoch,
    /// The broker's epoch at the time of the report. After a restart, the broker must report again.
    pub broker_epoch: BrokerEpoch,
    /// The newest leader epoch in the log; [`LeaderEpoch::NONE`] if it has none.
    pub last_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
}

/// Why the logs had to decide which replica leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryKind {
    /// All complete replicas were lost.
    Lost,
    /// The metadata was restored.
    Restored,
    /// The eligible replicas had crashed, and enough logs were compared.
    Compared,
    /// The eligible replicas had crashed, and others did not report in time.
    TimedOut,
}

impl ReplicationControl<'_> {
    /// Whether the broker is registered, active or not, and has not reported its replica as offline.
    pub(super) fn is_registered_replica(&self, broker: BrokerId, located: Located<'_>) -> bool {
        let offline = self.image.offline.contains(broker, located.topic.id, located.partition);
        !offline && self.image.cluster.broker(broker).is_some()
    }

    /// Whether the broker is active and has not reported its replica as offline.
    pub(super) fn is_active_replica(&self, broker: BrokerId, located: Located<'_>) -> bool {
        self.is_registered_replica(broker, located) && self.image.cluster.is_active(broker)
    }

    /// The report of `broker`, if it is active, its replica is online, and the report is of its current
    /// registration and the current leader epoch.
    pub(crate) fn current_report(
        &self,
        broker: BrokerId,
        located: Located<'_>,
        reports: &BTreeMap<BrokerId, LogReport>,
    ) -> Option<LogReport> {
        reports.get(&broker).copied().filter(|report| self.is_current(broker, located, report))
    }

    pub(super) fn is_current(&self, broker: BrokerId, located: Located<'_>, report: &LogReport) -> bool {
        self.is_active_replica(broker, located)
            && self.image.cluster.broker(broker).is_some_and(|known| known.epoch == report.broker_epoch)
            && report.leader_epoch == located.registration.leader_epoch
    }
}
