//! Opens logs of the trash again, under the name that their topic has after the undelete.
//!
//! ```text
//!   step                                        after a crash
//!   1. rename to NEW-3.<id>-trash               the log is in the trash
//!   2. write its entries into the checkpoints   the same; the start drops the entries
//!   3. rename to NEW-3                          the log is opened with its entries
//! ```
//! Each step is durable before the next. Without the first, an entry of the second would have no directory of
//! its name, which looks like a lost log. The logs of a topic take each step together, because the second one
//! rewrites whole files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition};

use super::{TrashedLog, ending, remove_note};
use crate::config::LogConfig;
use crate::disk::log_dir::OffsetKind;
use crate::error::LogError;
use crate::log::Log;
use crate::manager::deletion::name_out_of_the_way;
use crate::manager::{LogManager, ManagedDir, ManagerError};
use crate::recovery::{FlushPoint, OpenOptions};

/// The logs of a topic that are to be opened again.
#[derive(Clone, Debug)]
pub struct Revival {
    pub topic_id: TopicId,
    pub name: TopicName,
    pub partitions: BTreeSet<PartitionId>,
    pub config: Arc<LogConfig>,
}

impl LogManager {
    /// Opens those of the wanted logs that are in the trash, as after a crash.
    ///
    /// # Errors
    /// The first error. The other logs are opened nevertheless, and no file is removed.
    pub fn revive(&self, wanted: &Revival, now: Timestamp) -> Result<(), ManagerError> {
        let _changing = self.changes.lock();
        let mut result = Ok(());
        let mut chosen = BTreeMap::new();
        let mut logs = self.trashed_logs(wanted.topic_id);
        // Of two logs of a partition, the longer one is opened.
        logs.sort_by_key(|log| log.note.as_ref().map(|note| note.offset(OffsetKind::RecoveryPoint)));
        for log in logs.into_iter().filter(|log| wanted.partitions.contains(&log.partition.partition)) {
            let partition = TopicPartition::new(wanted.name.clone(), log.partition.partition);
            match self.check_revivable(&log, &partition) {
                Ok(()) => _ = chosen.insert(partition, log),
                Err(error) => result = result.and(Err(error)),
            }
        }
        for managed in &self.dirs {
            let here = chosen.iter().filter(|(_, log)| Arc::ptr_eq(&log.dir, &managed.dir));
            let mut here: Vec<_> = here.map(|(partition, log)| (partition.clone(), log.clone())).collect();
            if here.is_empty() {
                continue;
            }
            if let Err(error) = self.put_in_place(managed, &mut here) {
                result = result.and(Err(error.into()));
                continue;
            }
            for (partition, log) in &here {
                let opened = self.open_revived(managed, (partition, log), &wanted.config, now);
                result = result.and(opened.map_err(ManagerError::from));
            }
        }
        result
    }

    fn check_revivable(&self, log: &TrashedLog, partition: &TopicPartition) -> Result<(), ManagerError> {
        log.dir.check().map_err(LogError::Offline)?;
        if self.get(partition).is_some() {
            return Err(ManagerError::Exists(partition.clone()));
        }
        if log.is_gone() {
            let reason = "the directory was removed from the trash".to_owned();
            return Err(LogError::Damaged { path: log.path.clone(), reason }.into());
        }
        self.check_unoccupied(partition)
    }

    /// Takes the three steps for logs of one log directory.
    fn put_in_place(
        &self,
        managed: &ManagedDir,
        logs: &mut [(TopicPartition, TrashedLog)],
    ) -> Result<(), LogError> {
        for (partition, log) in logs.iter_mut().filter(|(partition, log)| log.partition != *partition) {
            let before = log.clone();
            log.rename(&name_out_of_the_way(partition, &ending(log.topic_id)))?;
            log.partition = partition.clone();
            self.forget_trashed(&before);
            self.remember_trashed(log.clone());
        }
        managed.dir.sync()?;
        // Periodic checkpoints keep the entries of these partitions although they have no open log.
        managed.switching.lock().extend(logs.iter().map(|(partition, _)| partition.clone()));
        for kind in OffsetKind::ALL {
            if kind == OffsetKind::RecoveryPoint && managed.points_lost {
                continue;
            }
            managed.dir.update_offsets(kind, |stored| {
                let mut next = stored.clone();
                for (partition, log) in logs.iter() {
                    match log.note.as_ref().map_or(Offset::ZERO, |note| note.offset(kind)) {
                        Offset::ZERO => next.0.remove(partition),
                        offset => next.0.insert(partition.clone(), offset),
                    };
                }
                (next != *stored).then_some(next)
            })?;
        }
        for (partition, log) in logs.iter_mut() {
            let before = log.clone();
            log.rename(&partition.to_string())?;
            self.forget_trashed(&before);
        }
        Ok(managed.dir.sync()?)
    }

    fn open_revived(
        &self,
        managed: &ManagedDir,
        (partition, trashed): (&TopicPartition, &TrashedLog),
        config: &Arc<LogConfig>,
        now: Timestamp,
    ) -> Result<(), LogError> {
        let offset = |kind| trashed.note.as_ref().map(|note| note.offset(kind));
        let (log, _) = Log::open(OpenOptions {
            log_dir: Arc::clone(&managed.dir),
            partition: partition.clone(),
            topic_id: Some(trashed.topic_id),
            config: Arc::clone(config),
            producers: self.options.producers,
            flush_point: offset(OffsetKind::RecoveryPoint).map_or(FlushPoint::Lost, FlushPoint::Known),
            log_start_offset: offset(OffsetKind::LogStart).unwrap_or(Offset::ZERO),
            high_watermark: offset(OffsetKind::HighWatermark).unwrap_or(Offset::ZERO),
            now,
        })?;
        remove_note(self.fs.as_ref(), &trashed.path);
        // Only its leader may apply retention, and it has none yet.
        log.set_retention(false);
        log.use_journal(&managed.journal);
        managed.log_count.fetch_add(1, Ordering::Relaxed);
        self.logs.write().insert(partition.clone(), log);
        managed.switching.lock().remove(partition);
        Ok(())
    }
}
