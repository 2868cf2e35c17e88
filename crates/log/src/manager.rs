//! All logs of a node, in several directories.
//!
//! Besides the open logs, the manager keeps strays, the trash, and moves of logs between directories, which
//! end with a *switch* to the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_schedule::Rating;
use klamm_types::{BrokerEpoch, BrokerId, DurationCounts, Offset, Timestamp, TopicId, TopicPartition};
use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::cleanup::maintenance;
use crate::config::LogConfig;
use crate::disk::checkpoint::{CleanShutdown, MetaProperties, Siblings, SummariesFile};
use crate::disk::file_cache::FileCache;
use crate::disk::fs::LogFs;
use crate::disk::log_dir::LogDir;
use crate::error::{Describe as _, DirOffline, LogError};
use crate::flush::flusher::{FlushQueue, Flusher};
use crate::flush::journal::{Journal, JournalLimits};
use crate::log::{Log, ProducerLimits};
use crate::recovery::{FlushPoint, OpenOptions, RecoveryReport};

mod deletion;
mod housekeeping;
mod log_move;
mod missing_logs;
mod move_recovery;
mod move_switch;
mod saved_tail;
mod startup;
mod strays;
mod trash;

pub use crate::disk::log_dir::HIGH_WATERMARK_FILE;
pub use log_move::{LogMove, MoveError, MoveProgress, MoveStep};
pub(crate) use missing_logs::MISSING_PARTITIONS_FILE;
pub use startup::{DirContent, DirStart, METADATA_DIR, StartReport, make_log_dir};
pub use strays::Stray;
pub use trash::{Revival, TrashedLog};

use deletion::DeletedDir;
use housekeeping::Schedule;
pub use housekeeping::{Deleted, TickObserver};
use strays::Strays;

/// The settings of a [`LogManager`].
#[derive(Clone, Debug)]
pub struct ManagerOptions {
    /// `log.dirs`: where logs are kept; at least one. Directories are made if they do not exist.
    pub dirs: Vec<PathBuf>,
    /// `node.id`: directories of another node are rejected.
    pub node_id: BrokerId,
    /// The cluster id: directories of another cluster are rejected.
    pub cluster_id: String,
    /// How many files may be open.
    pub open_files_max: usize,
    /// `num.recovery.threads.per.data.dir`: how many logs of a directory are opened at once, at least.
    pub recovery_threads_per_dir: usize,
    /// How many logs of a directory are flushed at once.
    pub flush_threads_per_dir: usize,
    /// Which flushes share a sync of their directory's journal.
    pub journal: JournalLimits,
    /// The throughput and IOPS of each directory, as far as the operator has stated them.
    pub rating: Rating,
    /// How many producers a partition remembers.
    pub producers: ProducerLimits,
    /// `log.flush.offset.checkpoint.interval.ms`: how often recovery points are brought up to date.
    pub checkpoint_interval_ms: i64,
    /// The most bytes that recovery of one log may have to read; a log that has more is checkpointed at once.
    pub checkpoint_bytes_max: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_interval_ms: i64,
    /// `log.retention.check.interval.ms`.
    pub retention_interval_ms: i64,
    /// After how long without an append a log closes its files and frees its buffers.
    pub idle_after_ms: i64,
    /// A node with more logs is *large*: it would take too long to read all of them at a start, or to write to all
    /// at a shutdown. So it keeps summaries of idle logs, and leaves out the files that only Kafka needs.
    pub small_node_logs_max: usize,
}

impl ManagerOptions {
    /// Kafka's defaults, for a node that keeps its logs in `dirs`.
    pub fn new(dirs: Vec<PathBuf>, node_id: BrokerId, cluster_id: &str) -> Self {
        Self {
            dirs,
            node_id,
            cluster_id: cluster_id.to_owned(),
            open_files_max: 8192,
            recovery_threads_per_dir: 2,
            flush_threads_per_dir: 16,
            journal: JournalLimits::default(),
            rating: Rating::default(),
            producers: ProducerLimits::default(),
            checkpoint_interval_ms: 60_000,
            checkpoint_bytes_max: 64 * 1024 * 1024,
            high_watermark_interval_ms: 5_000,
            retention_interval_ms: 300_000,
            idle_after_ms: 60_000,
            small_node_logs_max: 10_000,
        }
    }
}

/// Keeps the logs of a node: opens, creates and deletes them, flushes and checkpoints them, and applies
/// retention. A directory that fails takes its logs out of service and leaves the others alone.
#[derive(Debug)]
pub struct LogManager {
    fs: Arc<dyn LogFs>,
    options: ManagerOptions,
    files: Arc<FileCache>,
    dirs: Vec<ManagedDir>,
    logs: RwLock<BTreeMap<TopicPartition, Arc<Log>>>,
    /// Held while a log is created or deleted.
    changes: Mutex<()>,
    deleted: Mutex<Vec<DeletedDir>>,
    strays: Mutex<Strays>,
    trash: Mutex<trash::TrashedLogs>,
    /// The interrupted moves that were found at the start, until `take_interrupted_moves` takes them.
    interrupted: Mutex<Vec<LogMove>>,
}

/// A log directory that was in service when the manager started.
#[derive(Debug)]
struct ManagedDir {
    dir: Arc<LogDir>,
    properties: MetaProperties,
    /// All log directories of the broker, according to this one.
    siblings: Mutex<Siblings>,
    flusher: Flusher,
    journal: Arc<Journal>,
    schedule: Mutex<Schedule>,
    summaries: Mutex<SummariesFile>,
    /// How many logs it has. Counting them for each new log would make the creation of many quadratic.
    log_count: AtomicUsize,
    /// Partitions that have a directory here and no open log. Their files and their checkpoint entries are
    /// left unchanged.
    unopened: BTreeSet<TopicPartition>,
    /// The content of the file `missing-partitions`.
    missing: Mutex<BTreeSet<TopicPartition>>,
    /// Partitions that are being switched to or from this directory, or come back from the trash. Their
    /// checkpoint entries are kept, since a crash may leave their logs here.
    switching: Mutex<BTreeSet<TopicPartition>>,
    /// The file of recovery points is lost, and at least one log could not be given a new point. The file is
    /// then not written, so that the next start finds the points lost, too.
    points_lost: bool,
    /// Held as long as the manager exists.
    _lock: Lock,
}

impl ManagedDir {
    fn siblings(&self) -> MutexGuard<'_, Siblings> {
        self.siblings.lock()
    }
}

/// The lock of a directory.
#[derive(derive_more::Debug)]
#[debug("Lock")]
struct Lock(#[expect(dead_code, reason = "held, not looked at")] Box<dyn Send + Sync>);

/// Errors of the manager.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// No directory is in service.
    #[error("no log directory is in service")]
    NoDirectory,
    /// The partition has a log already.
    #[error("partition {0} has a log already")]
    Exists(TopicPartition),
    /// The partition has files in a directory but no open log: opening it at the start failed, or its
    /// creation was interrupted. The files are left alone, and an operator must look at them.
    #[error("partition {partition} has files in {path} that belong to no open log")]
    Occupied { partition: TopicPartition, path: PathBuf },
    /// The partition has no log here.
    #[error("partition {0} has no log here")]
    Unknown(TopicPartition),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl LogManager {
    pub fn get(&self, partition: &TopicPartition) -> Option<Arc<Log>> {
        self.logs.read().get(partition).cloned()
    }

    /// All logs, by partition.
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.logs.read().values().cloned().collect()
    }

    /// The number of logs.
    pub fn count(&self) -> usize {
        self.dirs.iter().map(|managed| managed.log_count.load(Ordering::Relaxed)).sum()
    }

    fn is_large(&self) -> bool {
        self.count() > self.options.small_node_logs_max
    }

    /// The queue for flushes of `log`.
    pub fn flush_queue(&self, log: &Log) -> Option<&FlushQueue> {
        self.managed(log.log_dir()).map(|dir| dir.flusher.queue())
    }

    /// The directories that the manager started with, each with the failure that took it out of service, if
    /// any.
    pub fn directories(&self) -> Vec<(&Arc<LogDir>, Result<(), DirOffline>)> {
        self.dirs.iter().map(|managed| (&managed.dir, managed.dir.check())).collect()
    }

    /// The queue for flushes of each directory.
    pub fn flush_queues(&self) -> impl Iterator<Item = &FlushQueue> {
        self.dirs.iter().map(|managed| managed.flusher.queue())
    }

    /// How long the fsyncs of each directory took.
    pub fn flush_durations(&self) -> impl Iterator<Item = (&Path, DurationCounts)> {
        self.dirs.iter().map(|managed| (managed.dir.path(), managed.dir.volume().durations()))
    }

    /// [`Volume::reached_cap`](crate::Volume::reached_cap) of each directory.
    pub fn reached_throughput_caps(&self) -> impl Iterator<Item = Option<u64>> {
        self.dirs.iter().map(|managed| managed.dir.volume().reached_cap())
    }

    /// Makes the log of a new partition, in the directory in service that has the fewest.
    ///
    /// # Errors
    /// [`ManagerError::Exists`]; [`ManagerError::Occupied`]; [`ManagerError::NoDirectory`]; the disk's
    /// errors.
    pub fn create(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        now: Timestamp,
    ) -> Result<Arc<Log>, ManagerError> {
        self.create_in(None, partition, topic_id, config, now)
    }

    /// Like [`create`](Self::create), in the directory `preferred` if that is in service and not avoided.
    pub fn create_in(
        &self,
        preferred: Option<&Path>,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        now: Timestamp,
    ) -> Result<Arc<Log>, ManagerError> {
        let _changing = self.changes.lock();
        if self.get(partition).is_some() {
            return Err(ManagerError::Exists(partition.clone()));
        }
        self.check_unoccupied(partition)?;
        let is_usable = |managed: &&ManagedDir| managed.dir.check().is_ok() && !managed.dir.is_avoided();
        let preferred = preferred.and_then(|path| self.managed_at(path)).filter(is_usable);
        let managed = preferred.map_or_else(|| self.dir_for_new(), Ok)?;
        self.forget_deleted(managed, partition)?;
        let opened = Log::open(OpenOptions {
            log_dir: Arc::clone(&managed.dir),
            partition: partition.clone(),
            topic_id: Some(topic_id),
            config,
            producers: self.options.producers,
            flush_point: FlushPoint::Known(Offset::ZERO),
            log_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            now,
        });
        let (log, _) = opened.inspect_err(|_| {
            // Remove the incomplete log, which would block the next attempt. If that fails, the next attempt
            // is rejected.
            let path = managed.dir.path().join(partition.to_string());
            let _ = deletion::remove_dir_all(self.fs.as_ref(), &path);
        })?;
        log.use_journal(&managed.journal);
        managed.log_count.fetch_add(1, Ordering::Relaxed);
        let mut logs = self.logs.write();
        logs.insert(partition.clone(), Arc::clone(&log));
        Ok(log)
    }

    /// Makes sure that the checkpoints' offsets of a deleted `partition` are not applied to a new one of the
    /// same name. If there are any, removes those of all deleted partitions at once, so that the next
    /// creations need no write.
    fn forget_deleted(&self, managed: &ManagedDir, partition: &TopicPartition) -> Result<(), LogError> {
        managed.dir.forget_offsets(|stored| {
            if !stored.0.contains_key(partition) {
                return Vec::new();
            }
            let logs = self.logs.read();
            let is_deleted =
                |known: &&TopicPartition| !logs.contains_key(*known) && !managed.unopened.contains(*known);
            stored.0.keys().filter(is_deleted).cloned().collect()
        })
    }

    /// Fails if the partition already has files, which may contain its records or those of another topic.
    fn check_unoccupied(&self, partition: &TopicPartition) -> Result<(), ManagerError> {
        for managed in &self.dirs {
            let path = managed.dir.path().join(partition.to_string());
            let is_occupied = match managed.dir.check() {
                _ if managed.unopened.contains(partition) => true,
                // Listing a hung or slow disk may block, so it is skipped like a failed one. That misses only
                // the remains of an interrupted creation.
                Ok(()) if managed.dir.is_avoided() && self.dirs.len() > 1 => false,
                Ok(()) => match self.fs.list(&path) {
                    Err(e) if e.kind() == io::ErrorKind::NotFound => false,
                    listed => !listed.describe("list", &path).map_err(LogError::Storage)?.is_empty(),
                },
                Err(_) => false,
            };
            if is_occupied {
                return Err(ManagerError::Occupied { partition: partition.clone(), path });
            }
        }
        Ok(())
    }

    fn dir_for_new(&self) -> Result<&ManagedDir, ManagerError> {
        let in_service = self.dirs.iter().filter(|managed| managed.dir.check().is_ok());
        let rank = |ManagedDir { dir, log_count, .. }: &&ManagedDir| {
            (dir.is_avoided(), dir.is_cordoned(), log_count.load(Ordering::Relaxed))
        };
        in_service.min_by_key(rank).ok_or(ManagerError::NoDirectory)
    }

    /// Called when `log` leaves its directory.
    fn count_out(&self, log: &Log) {
        if let Some(managed) = self.managed(log.log_dir()) {
            managed.log_count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Flushes and closes all logs, and writes a clean-shutdown marker with `broker_epoch` to each directory
    /// without errors, which then needs no recovery. A directory with a log that could not be opened gets
    /// none. The logs must not be used any more.
    ///
    /// # Errors
    /// The first error; all other logs are closed nevertheless.
    pub fn shut_down(self, broker_epoch: BrokerEpoch) -> Result<(), LogError> {
        self.close(broker_epoch)
    }

    /// Like [`shut_down`](Self::shut_down), for a manager with other references. Its logs must not be used
    /// afterwards: records appended after this call may be lost although the directory is marked as cleanly
    /// closed.
    pub fn close(&self, broker_epoch: BrokerEpoch) -> Result<(), LogError> {
        let mut result = Ok(());
        for managed in &self.dirs {
            let closed = self.close_dir(managed, broker_epoch);
            result = result.and(closed);
        }
        result
    }

    fn close_dir(&self, managed: &ManagedDir, broker_epoch: BrokerEpoch) -> Result<(), LogError> {
        managed.dir.check()?;
        managed.flusher.queue().drop_chores();
        let mut result = Ok(());
        let logs = self.logs_in(&managed.dir);
        for log in &logs {
            let released = log.release();
            if released.is_ok() && !self.is_large() {
                // An error is ignored: the next start does not need these files, and removes a torn snapshot.
                _ = maintenance::write_optional_files(log);
            }
            result = result.and(released);
        }
        let written = self.write_checkpoints(managed);
        result.and(written)?;
        managed.write_summaries(&logs)?;
        managed.journal.close()?;
        if !managed.unopened.is_empty() {
            return Ok(());
        }
        CleanShutdown { broker_epoch }.write(self.fs.as_ref(), managed.dir.path())
    }

    /// Records the ids of all directories in each of them, so that a later start detects a replaced one: see
    /// [`StartReport::lacks_dir`]. Call this only after the result of this start has been reported to the
    /// controller. Directories that are not in service stay recorded. Writes nothing if nothing changed.
    ///
    /// # Errors
    /// The first error; the other directories are written nevertheless. The caller must retry.
    pub fn remember_dirs(&self) -> Result<(), LogError> {
        let mut all: BTreeSet<_> = self.dirs.iter().map(|managed| managed.properties.directory_id).collect();
        if self.dirs.len() < self.options.dirs.len() {
            all.extend(self.dirs.iter().flat_map(|managed| managed.siblings().0.clone()));
        }
        let all = Siblings(all);
        let mut result = Ok(());
        for managed in &self.dirs {
            let mut known = managed.siblings();
            // A single directory needs no list: if it is replaced, the broker registers with another id.
            let is_alone = self.options.dirs.len() == 1 && known.0.is_empty();
            if is_alone || *known == all {
                continue;
            }
            let checked = managed.dir.check().map_err(LogError::from);
            match checked.and_then(|()| all.write(self.fs.as_ref(), managed.dir.path())) {
                Ok(()) => *known = all.clone(),
                failed => result = result.and(failed),
            }
        }
        result
    }

    /// How many files are open.
    pub fn open_files(&self) -> usize {
        self.files.open_files()
    }

    fn logs_in(&self, dir: &Arc<LogDir>) -> Vec<Arc<Log>> {
        let is_in = |log: &&Arc<Log>| self.dirs.len() == 1 || Arc::ptr_eq(log.log_dir(), dir);
        self.logs.read().values().filter(is_in).cloned().collect()
    }

    fn managed(&self, dir: &Arc<LogDir>) -> Option<&ManagedDir> {
        self.dirs.iter().find(|managed| Arc::ptr_eq(&managed.dir, dir))
    }

    fn managed_at(&self, path: &Path) -> Option<&ManagedDir> {
        self.dirs.iter().find(|managed| managed.dir.path() == path)
    }

    /// The identity of a directory.
    pub fn properties(&self, dir: &Arc<LogDir>) -> Option<&MetaProperties> {
        self.managed(dir).map(|managed| &managed.properties)
    }
}

/// The result of opening one log at the start.
#[derive(Debug)]
pub struct LogStart {
    pub partition: TopicPartition,
    /// The recovery report, or why the log could not be opened. Such a log is left alone, and its directory
    /// stays in service unless the disk failed.
    pub result: Result<RecoveryReport, LogError>,
}
