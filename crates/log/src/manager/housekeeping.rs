//! The periodic work on all logs: flushes, checkpoints, retention and closing idle files. The broker calls
//! [`LogManager::tick_dir`] for each log directory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{Offset, Timestamp, TopicPartition};

use super::{LogManager, ManagedDir};
use crate::cleanup::expiry::{DeletionTime, Removal};
use crate::disk::checkpoint::OffsetCheckpoint;
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::error::LogError;
use crate::flush::flusher::FlushQueue;
use crate::flush::queues::Task;
use crate::log::{Log, ProducerLimits};
use crate::producers::ForgottenProducers;

/// How many bytes one run of retention reads to date segments. After an upgrade it may have to read terabytes, and
/// the other periodic work must not wait for that.
const RETENTION_READ_BYTES_MAX: u64 = 256 << 20;

/// For how long after an append a cached log gets a share of what the volume leaves to the kernel.
const BUSY_MS: i64 = 10_000;

/// What the periodic work has deleted from a log.
#[derive(Clone, Debug)]
pub enum Deleted {
    Records(Removal),
    Producers(ForgottenProducers),
}

/// What the periodic work calls while it runs.
pub trait TickObserver {
    fn on_deleted(&mut self, _partition: &TopicPartition, _deleted: Deleted) {}

    /// Called after the work for each log, while no log is locked. It may sleep to let other work use the disk.
    fn between_logs(&mut self) {}
}

impl TickObserver for () {}

/// When each kind of work was last done.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    checkpoints: Timestamp,
    high_watermarks: Timestamp,
    retention: Timestamp,
    /// The last run of retention had no time on which the nodes agree (`DeletionTime::agreed`), and so
    /// deleted nothing for its age. The next run is due as soon as there is such a time.
    was_undated: bool,
    /// The last run of retention has read as much as it may, so the next one is due at once.
    was_cut_short: bool,
}

impl Schedule {
    pub(super) fn starting(now: Timestamp) -> Self {
        Self {
            checkpoints: now,
            high_watermarks: now,
            retention: now,
            was_undated: false,
            was_cut_short: false,
        }
    }
}

/// Returns whether `interval_ms` has passed since `last`, and starts the next interval if so. A clock that
/// was set back does not delay the work.
fn is_due(last: &mut Timestamp, interval_ms: i64, now: Timestamp) -> bool {
    let due = now.millis_since(*last).saturating_abs() >= interval_ms;
    if due {
        *last = now;
    }
    due
}

impl LogManager {
    /// Does the periodic work due at `now`: requests flushes that topics' settings require, checkpoints logs,
    /// writes high watermarks and log starts, applies retention, removes deleted files, closes files of idle
    /// logs. Call this about once a second from one thread.
    ///
    /// # Errors
    /// Returns the first error, after all work that does not depend on the failed step. A directory with a
    /// failed disk is out of service.
    pub fn tick(&self, now: Timestamp) -> Result<(), LogError> {
        let tick = |managed: &ManagedDir| self.tick_dir(&managed.dir, now.into(), None, &mut ());
        self.dirs.iter().map(tick).fold(Ok(()), Result::and)
    }

    /// Does the work of [`tick`](Self::tick) for one directory. If each directory has its own thread, a hung
    /// disk does not delay the others. `producer_expiration_ms` replaces the value in the options.
    pub fn tick_dir(
        &self,
        dir: &Arc<LogDir>,
        time: DeletionTime,
        producer_expiration_ms: Option<i64>,
        observer: &mut dyn TickObserver,
    ) -> Result<(), LogError> {
        let now = time.wall;
        let expiration_ms = producer_expiration_ms.unwrap_or(self.options.producers.expiration_ms);
        let producers = ProducerLimits { expiration_ms, ..self.options.producers };
        let Some(managed) = self.managed(dir) else { return Ok(()) };
        let mut schedule = managed.schedule.lock();
        let options = &self.options;
        let checkpoints = is_due(&mut schedule.checkpoints, options.checkpoint_interval_ms, now);
        let high_watermarks = is_due(&mut schedule.high_watermarks, options.high_watermark_interval_ms, now);
        let retention = is_due(&mut schedule.retention, options.retention_interval_ms, now)
            || schedule.was_cut_short
            || schedule.was_undated && time.agreed.is_some();
        if retention {
            schedule.was_undated = time.agreed.is_none();
        }
        let mut read_budget = RETENTION_READ_BYTES_MAX;
        let mut result = self.remove_due(dir, now, observer);
        if dir.check().is_ok() {
            managed.dir.doubt_room();
            let logs = self.logs_in(&managed.dir);
            let is_busy_cached = |log: &&Arc<Log>| !log.is_idle(now, BUSY_MS) && log.config().write_caching;
            let count = logs.iter().filter(is_busy_cached).count() as u64;
            dir.volume().busy_cached_logs.store(count, Ordering::Relaxed);
            for log in &logs {
                log.active_segment().recent.clear_if_old(now);
                self.schedule_disk_work(managed.flusher.queue(), log, checkpoints, now);
                if retention {
                    observer.on_deleted(
                        log.partition(),
                        Deleted::Producers(log.expire_producers(time, &producers)),
                    );
                    let removals = log.remove_expired(time, &mut read_budget);
                    removals.iter().flatten().for_each(|removal| {
                        observer.on_deleted(log.partition(), Deleted::Records(removal.clone()));
                    });
                    result = result.and(removals.map(drop));
                }
                result = result.and(log.remove_deleted(now).map(drop));
                observer.between_logs();
            }
            if retention {
                result = result.and(managed.journal.erase_old_frames().map_err(LogError::from));
            }
            // Files that a log has set aside must be listed at once, not only at the next checkpoint.
            if high_watermarks || !dir.new_strays.lock().is_empty() {
                self.update_strays(dir);
            }
            if high_watermarks {
                // This also writes the recovery points that have moved since the last time.
                result = result.and(self.write_checkpoints(managed));
            }
            if checkpoints {
                result = result.and(managed.write_summaries(&logs));
            }
        }
        schedule.was_cut_short = read_budget == 0;
        result
    }

    /// Removes the directories in `dir` of partitions that were deleted long enough ago. Each tick does this.
    pub fn remove_due(
        &self,
        dir: &Arc<LogDir>,
        now: Timestamp,
        observer: &mut dyn TickObserver,
    ) -> Result<(), LogError> {
        let Some(managed) = self.managed(dir).filter(|_| self.has_dirs_to_remove(dir, now)) else {
            return Ok(());
        };
        // Update the checkpoints before the removal: a partition that has an entry and no directory looks lost
        // after a crash. The error is ignored, because the removal must free its space on a full disk too.
        _ = self.write_checkpoints(managed);
        self.remove_deleted_dirs(dir, now, || observer.between_logs())
    }

    /// Queues the disk work that is due for a log: the flush that its topic's settings require, and one of
    /// a summary, closing its files and a checkpoint. With `all`, every changed log gets a checkpoint; otherwise only a
    /// log with much to recover does.
    fn schedule_disk_work(&self, queue: &FlushQueue, log: &Arc<Log>, all: bool, now: Timestamp) {
        if log.is_flush_due(now) {
            queue.request(log);
        }
        let bytes = log.bytes_since_checkpoint();
        // A recovered log has no new bytes, but the next crash would recover it again.
        let is_changed = bytes > 0 || log.recovery_point() < log.log_end_offset();
        let is_idle = log.is_idle(now, self.options.idle_after_ms);
        if is_idle && self.is_large() && log.is_summary_due() {
            queue.request_chore(log, Task::Summarize);
        } else if is_idle && log.has_open_files() {
            queue.request_chore(log, Task::Release);
        } else if bytes >= self.options.checkpoint_bytes_max || (all && is_changed) {
            queue.request_chore(log, Task::Checkpoint);
        }
    }

    /// Writes the recovery points, high watermarks, log starts, flushed ends and fingerprints of a directory,
    /// as far as they have changed.
    pub(super) fn write_checkpoints(&self, managed: &ManagedDir) -> Result<(), LogError> {
        if !managed.points_lost {
            self.write_offsets(managed, OffsetKind::RecoveryPoint, |log| Some(log.recovery_point()))?;
        }
        let past_zero = |offset| Some(offset).filter(|offset| *offset > Offset::ZERO);
        self.write_offsets(managed, OffsetKind::HighWatermark, |log| past_zero(log.high_watermark()))?;
        self.write_offsets(managed, OffsetKind::LogStart, |log| past_zero(log.log_start_offset()))?;
        self.write_offsets(managed, OffsetKind::FlushedEnd, Log::flushed_end_entry)?;
        self.write_offsets(managed, OffsetKind::Fingerprint, |log| log.fingerprint_entry())
    }

    fn write_offsets(
        &self,
        managed: &ManagedDir,
        kind: OffsetKind,
        offset: impl Fn(&Log) -> Option<Offset>,
    ) -> Result<(), LogError> {
        managed.dir.replace_offsets(kind, |stored| {
            // List the logs under the checkpoint's lock. Recreating a deleted log takes this lock first, so
            // the new log never inherits the offsets written here. A log that moves in leaves `switching`
            // only once it is in this directory, and a log that moves out enters `switching` before it goes.
            // So `switching` is read both before and after the logs.
            let mut kept = managed.switching.lock().clone();
            let logs = self.logs_in(&managed.dir);
            kept.extend(managed.switching.lock().iter().cloned());
            let known = logs.iter().filter_map(|log| Some((log.partition().clone(), offset(log)?)));
            let kept =
                managed.unopened.iter().chain(&kept).filter_map(|p| Some((p.clone(), *stored.0.get(p)?)));
            OffsetCheckpoint(kept.chain(known).collect())
        })
    }
}

impl ManagedDir {
    /// Writes the summaries of the directory's `logs`, if they have changed.
    pub(super) fn write_summaries(&self, logs: &[Arc<Log>]) -> Result<(), LogError> {
        let summaries: Vec<_> =
            logs.iter().filter_map(|log| Some((log.partition(), log.summary()?))).collect();
        let written = self.summaries.lock().write(self.dir.fs().as_ref(), self.dir.path(), &summaries);
        match self.dir.fail_on_disk_error(written.map_err(LogError::from)) {
            // After a crash, a replay of the journal would change the segments, and so void their summaries.
            Ok(true) => Ok(self.journal.reset_if_quick()?),
            Err(LogError::Storage(error)) if error.is_full() => Ok(()),
            written => written.map(drop),
        }
    }
}
