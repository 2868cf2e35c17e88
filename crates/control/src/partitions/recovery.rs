//! Balanced recovery (KIP-966): elects a leader for a *lost* partition, whose ISR and ELR are both empty.
//!
//! Each broker that has a replica of the partition repeatedly reports how far its log reaches. Once all
//! needed reports are there, the replica with the longest log of the newest epoch becomes leader. The
//! controller waits without a limit for the replicas of the last known ELR, and for 30 seconds for other
//! replicas whose brokers may still be starting.
//!
//! Acknowledged records may be lost. Kafka elects the last known leader without checking its log, which may
//! be empty while another replica still has nearly everything. If the logs of all last known replicas went
//! missing, their disks may only be unmounted. Then only an operator's unclean election gives the partition
//! a leader, and it too takes the longest log.
//!
//! The same reports decide which replica leads if the eligible ones have crashed (`comparison`).

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{MetadataRecord, PartitionRegistration};
use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, LeaderEpochCache, Offset, PartitionId, Timestamp, TopicId,
    TopicPartition, mutant,
};

use crate::partitions::comparison::ComparedLogs;
use crate::partitions::election::ElectionError;
use crate::partitions::log_report::{LogReport, RecoveryKind};
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::{LeaderEligibility, Located};
use crate::restore::MEMBERS_WAIT_MS;
use crate::{ControlResult, LifecycleError, ReplicationControl};

/// How long to wait for replicas on inactive brokers that are not in the last known ELR, in milliseconds.
const OTHER_REPLICAS_WAIT_MS: i64 = 30_000;

/// The reports about the logs of partitions without a leader. They are only kept in memory, since brokers
/// repeat them until there is one.
#[derive(Clone, Default, Debug)]
pub struct LogReports(BTreeMap<(TopicId, PartitionId), PartitionLogReports>);

impl LogReports {
    /// The reports about a partition, if it is lost and any have arrived in its leader epoch.
    pub(super) fn of_lost(&self, located: Located<'_>) -> Option<&BTreeMap<BrokerId, LogReport>> {
        let partition = located.registration;
        let received = self.0.get(&(located.topic.id, located.partition))?;
        (partition.is_lost() && received.leader_epoch == partition.leader_epoch)
            .then_some(&received.by_broker)
    }
}

/// The reports about one partition in one leader epoch.
#[derive(Clone, Debug)]
struct PartitionLogReports {
    leader_epoch: LeaderEpoch,
    /// When the first report arrived.
    since: Timestamp,
    by_broker: BTreeMap<BrokerId, LogReport>,
    compared: ComparedLogs,
    /// Whether a replica has reported that its log went missing, and so may have had records.
    had_records: bool,
    /// The replicas whose log went missing, and which still have no record.
    gone: BTreeSet<BrokerId>,
}

impl PartitionLogReports {
    /// Whether the newest records may be in a directory that can come back (`missing-log-not-recreated`).
    fn awaits_missing_logs(&self, partition: &PartitionRegistration) -> bool {
        let last_known = &partition.last_known_elr;
        let are_gone = !last_known.is_empty() && last_known.iter().all(|broker| self.gone.contains(broker));
        let are_all_empty = self.by_broker.values().all(|report| report.log_end_offset == Offset::ZERO);
        are_gone || (self.had_records && are_all_empty)
    }
}

/// A broker's report about its logs of partitions that [need
/// reports](PartitionRegistration::needs_log_reports).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostLogs {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// Entries are ignored if the broker has no replica of the partition, if the partition needs no reports,
    /// or if they are of another leader epoch.
    pub logs: Vec<LostLog>,
}

/// How far the broker's log of such a partition reaches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostLog {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The leader epoch that the broker knows.
    pub leader_epoch: LeaderEpoch,
    /// The newest leader epoch in the log; [`LeaderEpoch::NONE`] if it has none.
    pub last_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
    /// The end of the log's history of leader epochs. Empty if the broker is too old to report it.
    pub recent_epochs: LeaderEpochCache,
    /// The replica has not been in sync since its directory or its whole disk went missing.
    pub was_missing: bool,
}

/// A partition that has a leader again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    pub partition: TopicPartition,
    /// The new leader. Its log now defines the partition's content.
    pub leader: BrokerId,
    pub log_end_offset: Offset,
    pub kind: RecoveryKind,
}

impl ReplicationControl<'_> {
    /// Adds a broker's report to `reports` at the monotonic time `now`, and elects a leader for each
    /// partition whose needed reports are all there. Returns these partitions.
    ///
    /// # Errors
    /// [`LifecycleError::StaleEpoch`] and [`LifecycleError::NotRegistered`]; nothing changes then.
    pub fn logs_reported(
        &self,
        reports: &mut LogReports,
        lost_logs: &LostLogs,
        now: Timestamp,
    ) -> Result<ControlResult<Vec<Recovered>>, LifecycleError> {
        let LostLogs { broker, epoch: broker_epoch, .. } = *lost_logs;
        let known = self.image.cluster.broker(broker).ok_or(LifecycleError::NotRegistered { broker })?;
        if known.epoch != broker_epoch {
            let (found, current) = (broker_epoch, known.epoch);
            return Err(LifecycleError::StaleEpoch { broker, found, current });
        }
        let waiting = |topic, partition| {
            self.locate_id(topic, partition).filter(|located| located.registration.needs_log_reports())
        };
        reports.0.retain(|(topic, partition), received| {
            waiting(*topic, *partition)
                .is_some_and(|located| located.registration.leader_epoch == received.leader_epoch)
        });
        let (mut records, mut recovered) = (Vec::new(), BTreeMap::new());
        for log in &lost_logs.logs {
            let key = (log.topic, log.partition);
            let Some(located) = waiting(log.topic, log.partition) else { continue };
            if recovered.contains_key(&key) || !is_valid_report(log, broker, located.registration) {
                continue;
            }
            let LostLog { leader_epoch, last_epoch, log_end_offset, .. } = *log;
            let received = reports.0.entry(key).or_insert_with(|| PartitionLogReports {
                leader_epoch,
                since: now,
                by_broker: BTreeMap::new(),
                compared: ComparedLogs::default(),
                had_records: false,
                gone: BTreeSet::new(),
            });
            received.had_records |= log.was_missing;
            if log.was_missing && log_end_offset == Offset::ZERO {
                received.gone.insert(broker);
            } else {
                received.gone.remove(&broker);
            }
            let report = LogReport { leader_epoch, broker_epoch, last_epoch, log_end_offset };
            received.by_broker.insert(broker, report);
            received.compared.insert(broker, report, log.recent_epochs.clone(), now);
            let partition = TopicPartition::new(located.topic.name.clone(), log.partition);
            let elected = match located.registration.is_lost() {
                true => self.elect_for_lost(&partition, located, received, now),
                false => self.elect_compared(located, &received.compared, now),
            };
            // Reports are missing. The next one will try again.
            let Some((result, kind)) = elected else { continue };
            let (entries, leader) = result.into_entries();
            records.extend(entries.into_iter().flatten());
            let log_end_offset =
                received.by_broker.get(&leader).map_or(Offset::ZERO, |report| report.log_end_offset);
            recovered.insert(key, Recovered { partition, leader, log_end_offset, kind });
        }
        Ok(ControlResult::stepwise(records, recovered.into_values().collect()))
    }

    fn elect_for_lost(
        &self,
        name: &TopicPartition,
        located: Located<'_>,
        received: &PartitionLogReports,
        now: Timestamp,
    ) -> Option<(ControlResult<BrokerId>, RecoveryKind)> {
        let (kind, wait_ms) = match located.registration.is_restored_without_leader() {
            true => (RecoveryKind::Restored, MEMBERS_WAIT_MS),
            false => (RecoveryKind::Lost, OTHER_REPLICAS_WAIT_MS),
        };
        // Missing logs are not awaited after a restore, which begins with empty disks on purpose.
        if kind == RecoveryKind::Lost
            && received.awaits_missing_logs(located.registration)
            && !mutant!("empty-log-elected")
        {
            return None;
        }
        let wait_for_all = now.millis_since(received.since) < wait_ms;
        Some((self.recover_partition(name, &received.by_broker, wait_for_all).ok()?, kind))
    }

    /// Elects the replica with the longest log of the newest epoch, and returns its broker. Needs the reports
    /// of all replicas in the last known ELR and of all others on active brokers; if `wait_for_all`, also of
    /// those on brokers that are registered but not active.
    ///
    /// # Errors
    /// [`ElectionError::EligibleNotAvailable`] while a needed report is missing or from an earlier epoch; the
    /// other variants if the partition does not exist or is not lost.
    pub fn recover_partition(
        &self,
        wanted: &TopicPartition,
        reports: &BTreeMap<BrokerId, LogReport>,
        wait_for_all: bool,
    ) -> Result<ControlResult<BrokerId>, ElectionError> {
        let located = self.locate(&wanted.topic, wanted.partition)?;
        let partition = located.registration;
        if !partition.is_lost() {
            return Err(ElectionError::NotLost);
        }
        let leader = match partition.is_restored_without_leader() {
            true => self.leader_after_restore(located, reports, wait_for_all),
            false => self.longest_log(located, reports, |broker| {
                partition.last_known_elr.contains(&broker)
                    || self.is_active_replica(broker, located)
                    || (wait_for_all && self.is_registered_replica(broker, located))
            }),
        };
        let leader = leader.ok_or(ElectionError::EligibleNotAvailable)?;
        let record = self.hand_over_lost(located, leader).ok_or(ElectionError::EligibleNotAvailable)?;
        Ok(ControlResult::atomic(vec![record], leader))
    }

    /// The unclean election of `leader` in a lost partition.
    fn hand_over_lost(&self, located: Located<'_>, leader: BrokerId) -> Option<MetadataRecord> {
        let may_lead = |broker| broker == leader;
        let may_stay = |_| false;
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
        builder.election = Election::Unclean;
        builder.build()
    }

    /// An operator's election in a lost partition. It waits only for the reports of active replicas.
    pub(super) fn elect_longest_active(
        &self,
        located: Located<'_>,
        reports: &BTreeMap<BrokerId, LogReport>,
    ) -> Option<MetadataRecord> {
        let leader = self.longest_log(located, reports, |broker| self.is_active_replica(broker, located))?;
        self.hand_over_lost(located, leader)
    }

    /// The replica with the longest log of the newest epoch; `None` while a needed report is missing.
    fn longest_log(
        &self,
        located: Located<'_>,
        reports: &BTreeMap<BrokerId, LogReport>,
        is_needed: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let mut best: Option<((LeaderEpoch, Offset), BrokerId)> = None;
        for broker in located.registration.replicas.iter().copied().filter(|broker| is_needed(*broker)) {
            let report = self.current_report(broker, located, reports)?;
            let length = (report.last_epoch, report.log_end_offset);
            if best.is_none_or(|(longest, _)| length > longest) {
                best = Some((length, broker));
            }
        }
        best.map(|(_, leader)| leader)
    }
}

/// Whether the broker has a replica, the report is of the current leader epoch, and its values are possible.
fn is_valid_report(log: &LostLog, broker: BrokerId, registration: &PartitionRegistration) -> bool {
    let epochs = LeaderEpoch::NONE..=registration.leader_epoch;
    registration.replicas.contains(&broker)
        && log.leader_epoch == registration.leader_epoch
        && epochs.contains(&log.last_epoch)
        && log.log_end_offset >= Offset::ZERO
}
