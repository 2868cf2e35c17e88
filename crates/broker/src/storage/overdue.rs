//! Raises `deletion-overdue` while this broker keeps something for longer than the settings allow.
//!
//! It compares what exists with the settings, apart from the tasks that delete. So it also notices a task that
//! hangs, or that waits for a reason without an alarm. A cause only explains the alarm, and never decides on it.

mod waits;

use std::sync::Arc;
use std::time::Duration;

use klamm_log::{CleanupBacklog, Log, LogMove};
use klamm_metadata::{METADATA_VERSION, MetadataImage, TIER_LEVEL};
use klamm_types::Timestamp;
use tokio::sync::watch;

use self::waits::{Due, Waits};
use crate::backup::BackupStatus;
use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;
use crate::scan_pause::rare_scan_pause;
use crate::tier::TierService;

/// The bounds of the pause between two rounds, which is otherwise a tenth of the interval of retention.
const PAUSE_MS: (i64, i64) = (1_000, 30_000);
/// How much longer than its interval any work may take on a busy machine.
const SLACK_MS: i64 = 60_000;
/// A sound cleaner is at least this fast. A log may have to wait for a pass over all others.
const CLEANER_BYTES_PER_MS: u64 = 10_000;
/// A cleaner that is late and has a lower limit should get this one.
const ADVISED_CLEANER_BYTES_PER_SECOND: f64 = 100e6;
/// Within this many backup intervals a broker that has just started may delete in the store.
const BACKUP_INTERVALS: i64 = 6;
/// A recovery of records may hold objects for the grace, but for no longer than about this.
const RECOVERY_HOLD_MS: i64 = 3_600_000;
/// The cause if no better one is known.
const SEE_LOG: &str = "look for errors in the broker's log, and restart the broker if there are none";

pub(crate) struct OverdueWatch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) tiering: Option<Arc<TierService>>,
    pub(crate) backups: Option<watch::Receiver<BackupStatus>>,
}

/// One search for due deletions.
struct Round<'a> {
    replicas: &'a ReplicaManager,
    image: Arc<MetadataImage>,
    now: Timestamp,
    /// How long work on the disks may wait. Other work gets more.
    patience_ms: i64,
    due: Vec<Due>,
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
        let replicas = self.replicas.as_ref();
        let time = replicas.context.clock.deletion_time();
        let mut round = Round {
            replicas,
            image: replicas.image(),
            now: time.agreed.unwrap_or(time.wall),
            patience_ms: replicas
                .config
                .retention_interval_ms
                .saturating_add(SLACK_MS + scan_pause_ms(replicas)),
            due: Vec::new(),
        };
        round.add_replicas();
        round.add_trash();
        if time.agreed.is_none() {
            for due in &mut round.due {
                "the broker has no agreed time; correct the clocks, and start the nodes that are down"
                    .clone_into(&mut due.cause);
                due.command = None;
            }
        }
        round.add_files();
        if let Some((tiering, backups)) = self.tiering.as_ref().zip(self.backups.as_ref()) {
            let status = backups.borrow().clone();
            round.add_store(tiering, &status);
        }
        round.due
    }
}

fn scan_pause_ms(replicas: &ReplicaManager) -> i64 {
    i64::try_from(rare_scan_pause(replicas.log_dirs().manager.count()).as_millis()).unwrap_or(0)
}

impl Round<'_> {
    fn add_replicas(&mut self) {
        let mut replicas = self.replicas.partitions();
        // A failed or hung disk has its own finding, and would block this search.
        replicas.retain(|replica| {
            replica.log().log_dir().check().is_ok() && !replica.log().log_dir().is_avoided()
        });
        let compacted = replicas.iter().filter(|replica| replica.log().config().cleanup_policy.compact);
        let pass_ms = compacted.map(|replica| replica.log().size_bytes()).sum::<u64>() / CLEANER_BYTES_PER_MS;
        let cleaner_ms = pass_ms.saturating_add(self.replicas.cleaner_config().backoff_ms);
        for replica in &replicas {
            self.add_remote_retention(replica);
            let what = || format!("expired or trimmed records of {}", replica.partition());
            match replica.log().cleanup_backlog(self.now) {
                Ok(backlog) => {
                    if let Some(offsets) = &backlog.expired {
                        let due = Due::new(what(), self.patience_ms, SEE_LOG);
                        self.due.push(due.between(offsets.start.0, offsets.end.0));
                    }
                    self.add_compaction(
                        replica,
                        &backlog,
                        self.patience_ms.saturating_add_unsigned(cleaner_ms),
                    );
                }
                // Retention reads the same files, and fails too.
                Err(error) => self.due.push(Due::new(what(), self.patience_ms, error.to_string())),
            }
        }
    }

    fn add_compaction(&mut self, replica: &PartitionHandle, backlog: &CleanupBacklog, patience_ms: i64) {
        let log = replica.log();
        let partition = replica.partition();
        if let Some(offsets) = &backlog.uncompacted {
            let what = format!("replaced values of {partition}");
            let mut due = self.due_for_cleaner(what, patience_ms, log);
            if is_held_by_transaction(log, self.now) {
                due.cause = format!("a transaction is open since offset {}", log.last_stable_offset());
                due.command = Some(format!("klamm why {partition}"));
            }
            self.due.push(due.between(offsets.start.0, offsets.end.0));
        } else if backlog.has_expired_tombstones {
            let due = self.due_for_cleaner(format!("expired tombstones of {partition}"), patience_ms, log);
            let passes = log.cleaner_passes().cast_signed();
            self.due.push(due.between(passes, passes + 1));
        }
        if let Some(first) = backlog.first_retained {
            let config = log.config();
            // The other replicas roll their segments at other times, and so may compact that much later.
            let lag_ms = config.max_compaction_lag_ms.saturating_add(config.min_compaction_lag_ms);
            let cause = match replica.tier_pointer().filter(|pointer| !pointer.is_empty() && !pointer.is_copy)
            {
                Some(_) => "the topic has tiered records, which cannot be compacted; copy it to a new topic",
                None => {
                    "another replica has not compacted its log that far; its broker and its cleaner must run"
                }
            };
            let what = format!("the keys of tombstones in {partition}");
            self.due.push(
                Due::new(what, patience_ms.saturating_add(lag_ms), cause).between(first.0, first.0 + 1),
            );
        }
    }

    fn due_for_cleaner(&self, what: String, patience_ms: i64, log: &Log) -> Due {
        if LogMove::is_copying(log) {
            return Due::new(what, patience_ms, "compaction waits until the replica is in its new directory");
        }
        let config = self.replicas.cleaner_config();
        let (cause, setting) = if config.io_bytes_per_second_max < ADVISED_CLEANER_BYTES_PER_SECOND {
            (
                "the cleaner is throttled",
                format!("io.max.bytes.per.second={ADVISED_CLEANER_BYTES_PER_SECOND}"),
            )
        } else {
            ("the cleaner does not keep up", format!("threads={}", config.threads + 1))
        };
        let command = Some(format!("klamm config set brokers log.cleaner.{setting}"));
        Due { command, ..Due::new(what, patience_ms, cause) }
    }

    fn add_remote_retention(&mut self, replica: &PartitionHandle) {
        let pointer = replica.tier_pointer().filter(|pointer| !pointer.is_empty() && !pointer.is_copy);
        let Some((pointer, tier)) = pointer.zip(self.replicas.tier()) else { return };
        let config = replica.log().config();
        let keep_ms = config.retention_ms.filter(|_| config.has_retention() && config.remote.storage_enable);
        let has_expired =
            keep_ms.is_some_and(|keep_ms| self.now.millis_since(pointer.oldest_timestamp) > keep_ms);
        if replica.role().is_leader && (has_expired || replica.log().log_start_offset() > pointer.start) {
            let what = format!("expired or trimmed records of {} in the object store", replica.partition());
            let cause = "retention waits for the running upload, the store or the controller; see `klamm tier status`";
            let due = Due::new(what, store_patience_ms(&tier.limits()), cause);
            self.due.push(due.between(pointer.start.0, pointer.start.0 + 1));
        }
    }

    fn add_trash(&mut self) {
        let grace_ms = self.image.trash_retention_ms();
        let is_over = |at: Timestamp| self.now.millis_since(at) >= grace_ms;
        let expired = self.image.trash.topics().find(|trashed| trashed.deleted_at.is_none_or(is_over));
        if let Some(trashed) = expired {
            let what =
                format!("the records of the deleted topic {} ({})", trashed.topic.name, trashed.topic.id);
            let cause = "the trash expires only while a controller is active and most clocks agree";
            self.due.push(Due::new(what, self.patience_ms, cause));
        }
    }

    fn add_files(&mut self) {
        let trashed = self.replicas.log_dirs().manager.trashed_topics();
        if let Some(id) = trashed.iter().find(|id| self.image.live_or_trashed_topic(**id).is_none()) {
            self.due.push(Due::new(format!("the logs of the erased topic {id}"), self.patience_ms, SEE_LOG));
        }
        for (dir, error) in &*self.replicas.maintenance_errors.lock() {
            self.due.push(Due::new(format!("files in {}", dir.display()), self.patience_ms, error.as_str()));
        }
    }

    fn add_store(&mut self, tiering: &TierService, backups: &BackupStatus) {
        let has_backups = self.image.features.level(METADATA_VERSION) >= TIER_LEVEL;
        let Some(tier) = self.replicas.tier().filter(|_| has_backups) else { return };
        let patience_ms = store_patience_ms(&tier.limits());
        let permitted = tiering.bucket().backup_offset(&self.image).map_or(-1, |offset| offset.0);
        let cause = backups.failure.as_ref().map_or_else(
            || {
                "they wait for a current backup of the metadata, in a store that this cluster owns alone"
                    .to_owned()
            },
            ToString::to_string,
        );
        let due = Due::new("unused objects in the store".to_owned(), patience_ms, cause);
        self.due.push(due.between(permitted, self.image.provenance.last_offset.0));
        let held_ms = patience_ms.saturating_add(self.image.trash_retention_ms().min(RECOVERY_HOLD_MS));
        for (key, last) in tiering.due_collections() {
            let Ok(replica) = self.replicas.partition(key.topic, key.partition) else { continue };
            let what = format!("unused objects of {}", replica.partition());
            let cause =
                "they wait for a running upload or `klamm tier recover`, or for a backup that cannot be read";
            let delay_ms = replica.log().config().file_delete_delay_ms;
            self.due
                .push(Due::new(what, held_ms.saturating_add(delay_ms), cause).between(last.0, last.0 + 1));
        }
        if let Some(id) = tiering.unswept_topic() {
            self.due.push(Due::new(format!("the objects of the erased topic {id}"), patience_ms, SEE_LOG));
        }
        if backups.has_key_error {
            let cause = "this broker cannot open the newest backup; give all brokers the same klamm.remote.backup.key.file";
            self.due.push(Due::new("backups without the current key".to_owned(), patience_ms, cause));
        }
    }
}

fn store_patience_ms(limits: &klamm_tier::TierLimits) -> i64 {
    let interval_ms = limits.backup_interval_ms.max(limits.task_interval_ms);
    interval_ms.saturating_mul(BACKUP_INTERVALS).saturating_add(SLACK_MS)
}

fn is_held_by_transaction(log: &Log, now: Timestamp) -> bool {
    matches!(log.cleanable_range(now), Ok(Some(range)) if range.held_bytes > 0 && range.dirty_bytes == 0)
}
