//! Raises `deletion-overdue` while this broker keeps something for longer than the settings allow.
//!
//! It compares what exists with the settings, apart from the tasks that delete. So it also notices a task that
//! hangs, or that waits for a reason without an alarm. A cause only explains the alarm, and never decides on it.

mod rules;
#[cfg(test)]
mod rules_test;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Log, LogMove};
use klamm_metadata::MetadataImage;
use klamm_types::Timestamp;
use tokio::sync::watch;

use self::rules::{BrokerFacts, ReplicaFacts, StoreFacts};
use self::waits::{Due, Waits};
use crate::backup::BackupStatus;
use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;
use crate::scan_pause::rare_scan_pause;
use crate::tier::TierService;

/// The bounds of the pause between two rounds, which is otherwise a tenth of the interval of retention.
const PAUSE_MS: (i64, i64) = (1_000, 30_000);

pub(crate) struct OverdueWatch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) tiering: Option<Arc<TierService>>,
    pub(crate) backups: Option<watch::Receiver<BackupStatus>>,
}

impl OverdueWatch {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let watch = Arc::new(self);
        let replicas = &watch.replicas;
        let mut waits = Waits::default();
        loop {
            let pause_ms = (replicas.config.retention_interval_ms / 10).clamp(PAUSE_MS.0, PAUSE_MS.1);
            let pause_ms = pause_ms.max(scan_pause_ms(replicas));
            tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
            // Until then the logs may have other settings than their topics.
            if !replicas.is_caught_up() {
                continue;
            }
            let searching = Arc::clone(&watch);
            let Ok(due) = run_blocking(move || searching.find_due()).await else { continue };
            // Only the pauses count, so the time for which the machine was suspended does not.
            let alarm = waits.on_round(pause_ms, due);
            let before = std::mem::replace(&mut *replicas.overdue_alarm.lock(), alarm.clone());
            match (before, alarm) {
                (None, Some(alarm)) => tracing::warn!("{}", alarm.message),
                (Some(_), None) => tracing::info!("no deletion is overdue any more"),
                _ => {}
            }
        }
    }

    fn find_due(&self) -> Vec<Due> {
        let manager = self.replicas.as_ref();
        let time = manager.context.clock.deletion_time();
        let image = manager.image();
        let mut replicas = manager.partitions();
        // A failed or hung disk has its own finding, and would block this search.
        replicas.retain(|replica| {
            replica.log().log_dir().check().is_ok() && !replica.log().log_dir().is_avoided()
        });
        let compacted = replicas.iter().filter(|replica| replica.log().config().cleanup_policy.compact);
        let maintenance_errors = manager.maintenance_errors.lock().clone();
        let broker = BrokerFacts {
            store: self.store_facts(&image),
            image,
            now: time.agreed.unwrap_or(time.wall),
            is_time_agreed: time.agreed.is_some(),
            interval_ms: manager.config.retention_interval_ms.saturating_add(scan_pause_ms(manager)),
            cleaner: manager.cleaner_config(),
            compacted_bytes: compacted.map(|replica| replica.log().size_bytes()).sum(),
            trashed_logs: manager.log_dirs().manager.trashed_topics(),
            maintenance_errors,
        };
        rules::find_due(&broker, replicas.iter().map(|replica| self.replica_facts(replica, broker.now)))
    }

    fn store_facts(&self, image: &MetadataImage) -> Option<StoreFacts> {
        let tiering = self.tiering.as_ref()?;
        let backups = self.backups.as_ref()?.borrow().clone();
        Some(StoreFacts {
            limits: self.replicas.tier()?.limits(),
            backups,
            backup_offset: tiering.bucket().backup_offset(image),
            unreadable_backup: tiering.bucket().unreadable_backup(),
            unswept_topic: tiering.unswept_topic(),
        })
    }

    fn replica_facts(&self, replica: &PartitionHandle, now: Timestamp) -> ReplicaFacts {
        let log = replica.log();
        let backlog = log.cleanup_backlog(now).map_err(|error| error.to_string());
        let is_blocked = backlog.as_ref().is_ok_and(|backlog| backlog.uncompacted.is_some())
            && is_held_by_transaction(log, now);
        let tiering = self.tiering.as_ref();
        let key = replica.tier_key();
        ReplicaFacts {
            partition: replica.partition().clone(),
            config: log.config(),
            is_leader: replica.role().is_leader,
            is_moving: LogMove::is_copying(log),
            log_start: log.log_start_offset(),
            backlog,
            cleaner_passes: log.cleaner_passes(),
            blocking_transaction: is_blocked.then(|| log.last_stable_offset()),
            pointer: replica.tier_pointer(),
            size_retention_progress: tiering.and_then(|tiering| tiering.size_retention_progress(key)),
            collection_due_after: tiering.and_then(|tiering| tiering.collection_due_after(key)),
        }
    }
}

fn scan_pause_ms(replicas: &ReplicaManager) -> i64 {
    i64::try_from(rare_scan_pause(replicas.log_dirs().manager.count()).as_millis()).unwrap_or(0)
}

fn is_held_by_transaction(log: &Log, now: Timestamp) -> bool {
    matches!(log.cleanable_range(now), Ok(Some(range)) if range.held_bytes > 0 && range.dirty_bytes == 0)
}
