//! Finds the log of a new replica, or creates one, and sets aside the logs that belong to no replica.
//!
//! An empty log never stands in for one that had records (the invariant `missing-log-not-recreated`). While
//! the replica is in the ISR, the ELR or the last known ELR, the broker takes any log that may be the right
//! one. If that log is gone, the broker says so in its reports, and the controller elects no empty log.

use std::sync::Arc;

use klamm_log::{Log, LogConfig, ManagerError};
use klamm_metadata::{MetadataImage, PartitionRegistration, ReplicaChange};
use klamm_replica::{FoundLog, Opening};
use klamm_types::{Alarm, AlarmCode, Offset, TopicPartition};

use super::ReplicaManager;
use crate::partition::{PartitionHandle, Setup};

impl ReplicaManager {
    /// Opens the replica of `change`. Without a log it stays offline, unless the broker `may_create` one.
    pub(super) fn open(
        &self,
        change: &ReplicaChange,
        config: Arc<LogConfig>,
        may_create: bool,
    ) -> Result<PartitionHandle, String> {
        let partition = TopicPartition::new(change.name.clone(), change.partition);
        let found = self.find_log(change, &partition, &config).map_err(|error| error.to_string())?;
        let log = match found {
            Some(log) => log,
            None if self.logs().is_in_trash(change.topic, change.partition) => {
                return Err("its log cannot be brought back from the trash".to_owned());
            }
            None if !may_create => {
                return Err("its log may be in a directory that is not in service".to_owned());
            }
            None => {
                let preferred = self.moves.take_preferred(&partition);
                let now = self.context.clock.wall();
                let made = self.logs().create_in(
                    preferred.as_deref(),
                    &partition,
                    change.topic,
                    Arc::clone(&config),
                    now,
                );
                made.map_err(|error| error.to_string())?
            }
        };
        log.set_config(Arc::clone(&config));
        let flush_queue = self.logs().flush_queue(&log).ok_or("its directory is out of service")?.clone();
        let setup = Setup {
            disk: Arc::clone(self.dirs.disk_of(&log).ok_or("its directory is not configured")?),
            context: Arc::clone(&self.context),
            timers: self.timers.clone(),
            broker_epoch: self.broker_epoch(),
            config: self.replica_config(&config, &change.new),
        };
        PartitionHandle::open(change.topic, log, flush_queue, setup).map_err(|error| error.to_string())
    }

    /// The log that this broker has of the replica, if any. Another log with its name is put out of the way.
    pub(super) fn find_log(
        &self,
        change: &ReplicaChange,
        partition: &TopicPartition,
        config: &Arc<LogConfig>,
    ) -> Result<Option<Arc<Log>>, ManagerError> {
        let PartitionRegistration { isr, elr, last_known_elr, .. } = &*change.new;
        let is_counted_on = [isr, elr, last_known_elr].iter().any(|set| set.contains(&self.config.node_id));
        let now = self.context.clock.wall();
        if let Some(log) = self.logs().get(partition) {
            let found = FoundLog {
                is_of_topic: log.is_of_topic(change.topic),
                has_id: log.topic_id().is_some(),
                was_removed: self.removed.remove(&log),
                is_counted_on,
            };
            match found.opening() {
                Opening::Use => return Ok(Some(log)),
                Opening::Adopt => {
                    tracing::warn!(%partition, topic_id = %change.topic, "the log's partition.metadata is lost; writing it again");
                    return self.logs().adopt(partition, change.topic, now).map(Some);
                }
                Opening::SetAside(reason) => self.set_aside(partition, reason),
                Opening::Delete => self.delete_log(partition, "the replica was moved, and its topic deleted"),
            }
        }
        if !is_counted_on || self.logs().is_in_trash(change.topic, change.partition) {
            return Ok(None);
        }
        let stray = self.logs().bring_back(partition, change.topic, Arc::clone(config), now)?;
        if let Some(log) = &stray {
            tracing::warn!(%partition, log_end = %log.log_end_offset(), "a -stray log is in service again: the metadata has its replica");
        }
        Ok(stray)
    }

    /// Renames a log to `-stray`, since no record has said that it was deleted. One that never had a record is
    /// deleted.
    pub(super) fn set_aside(&self, partition: &TopicPartition, reason: &str) {
        let Some(log) = self.logs().get(partition) else { return };
        let bytes = log.size_bytes();
        if bytes == 0 && log.log_end_offset() == Offset::ZERO {
            return self.delete_log(partition, reason);
        }
        let offsets = log.local_start_offset()..log.log_end_offset();
        match self.logs().set_aside(partition) {
            Ok(place) => tracing::warn!(
                %partition, ?offsets, bytes, reason, kept = %place.display(),
                "log renamed to -stray; it may be the only copy of its records"
            ),
            Err(error) => tracing::error!(%partition, %error, "cannot rename stray log"),
        }
    }

    /// Notes the replicas without a log that the controller remembers as complete, before they get empty ones.
    /// An empty disk has no checkpoint that would show them.
    pub(super) fn note_missing_logs(&self, image: &MetadataImage) {
        let me = self.config.node_id;
        let remembered = image.topics.partitions().filter(|(.., known)| known.last_known_elr.contains(&me));
        let names = remembered.map(|(topic, number, _)| TopicPartition::new(topic.name.clone(), number));
        let missing = names.filter(|partition| self.logs().get(partition).is_none()).collect();
        if let Err(error) = self.logs().note_missing(missing) {
            tracing::warn!(%error, "cannot write the list of missing partitions");
        }
    }

    /// Forgets the missing directories of replicas that are in sync again, or are not this broker's.
    pub(super) fn forget_missing_logs(&self, image: &MetadataImage) {
        let me = self.config.node_id;
        let is_behind = |partition: &TopicPartition| {
            let topic = image.topics.topic_by_name(&partition.topic);
            let known = topic.and_then(|topic| topic.partition(partition.partition));
            known.is_some_and(|known| known.replicas.contains(&me) && !known.isr.contains(&me))
        };
        if let Err(error) = self.logs().forget_missing(is_behind) {
            tracing::warn!(%error, "cannot write the list of missing partitions");
        }
    }

    /// One alarm for all replicas whose directory went missing, and that have no leader to copy from.
    pub(crate) fn missing_copy_alarm(&self) -> Option<Alarm> {
        let mut replicas = self.partitions();
        replicas.retain(|replica| {
            replica.role().leader.is_none()
                && replica.log().log_end_offset() == Offset::ZERO
                && self.logs().is_missing(replica.partition())
        });
        let first = replicas.iter().map(|replica| replica.partition()).min()?;
        let others = match replicas.len() - 1 {
            0 => String::new(),
            count => format!(", like those of {count} more partitions"),
        };
        let message = format!(
            "the directory of {first} was gone at a start{others}, and no other replica is known to have all its records; start \
             the other replicas, or stop the node, and mount its disk or put the directory back in place of the empty one. \
             If it is not wanted or cannot return, `klamm partition elect {first} --unclean` elects the longest log, \
             and loses the records that this one lacks"
        );
        Some(Alarm::new(AlarmCode::OnlyCopyMissing, message))
    }

    /// One alarm for all logs that are set aside. It names the largest.
    pub(crate) fn stray_alarm(&self) -> Option<Alarm> {
        let strays = self.logs().strays();
        let largest = strays.iter().max_by_key(|stray| stray.bytes)?.path.display();
        let bytes: u64 = strays.iter().map(|stray| stray.bytes).sum();
        let logs = match strays.len() {
            1 => format!("the log {largest} with {bytes} bytes belongs"),
            count => format!("{count} logs with {bytes} bytes, such as {largest}, belong"),
        };
        let message = format!(
            "{logs} to no replica, and may be the only copy of some records; keep them until you know that the \
             current replicas have their records, or that their topics were deleted on purpose"
        );
        Some(
            Alarm::new(AlarmCode::StrayLogs, message)
                .with_command(format!("klamm partition strays --broker {}", self.config.node_id)),
        )
    }
}
