//! Brings the log directories into service at a node's start: locks each one, checks whose it is, replays its
//! journal (`flush::journal`), reads its checkpoints and opens its logs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{Timestamp, TopicPartition};
use parking_lot::{Mutex, RwLock};
use uuid::Uuid;

use super::housekeeping::Schedule;
use super::move_recovery::{self, MoveRemains};
use super::trash::TrashedLog;
use super::{Lock, LogManager, LogStart, ManagedDir, ManagerError, ManagerOptions, deletion, missing_logs};
use crate::config::LogConfig;
use crate::disk::checkpoint::{CleanShutdown, MetaProperties, OffsetCheckpoint, Siblings, SummariesFile};
use crate::disk::file_cache::FileCache;
use crate::disk::fs::LogFs;
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::disk::parallel::in_parallel;
use crate::error::{Describe as _, LogError};
use crate::flush::flusher::Flusher;
use crate::flush::journal::{Journal, JournalReplay};
use crate::log::{Log, ProducerLimits};
use crate::recovery::{FlushPoint, OpenOptions, RecoveryReport};
use crate::summary::kept::LogSummary;

/// The result of a manager's start.
#[derive(Debug)]
pub struct StartReport {
    /// Each directory, in the order of the options.
    pub dirs: Vec<DirStart>,
    /// A directory is missing that another one has recorded: it was replaced by an empty one, removed from
    /// the options, or did not come into service. The logs in it are missing, too. Also set if a partition's
    /// directory is missing or a journal was damaged, until the broker has registered.
    pub lacks_dir: bool,
}

/// The result of one directory.
#[derive(Debug)]
pub struct DirStart {
    pub path: PathBuf,
    /// Its content, or why it is not in service.
    pub result: Result<DirContent, LogError>,
}

/// The directory within a log directory where a controller keeps its log, apart from the partitions: their
/// checkpoints have one writer.
pub const METADATA_DIR: &str = "metadata";

/// A directory with many logs is opened by a thread for each so many of them, and at most by as many as flush it.
/// Such logs are small, so their recovery mostly waits for syncs, which the file system commits together.
const LOGS_PER_THREAD: usize = 100;

/// The content of a directory.
#[derive(Debug)]
pub struct DirContent {
    /// The marker of a clean shutdown, which has been removed now.
    pub clean_shutdown: Option<CleanShutdown>,
    /// What the journal had after a crash.
    pub journal: JournalReplay,
    /// The logs, by partition.
    pub logs: Vec<LogStart>,
    /// Directories in it that do not belong to a partition. They are left alone.
    pub strays: Vec<String>,
    /// Partitions that had records here, and whose directory is gone.
    pub missing: Vec<TopicPartition>,
}

/// The lock and the identity of a directory.
type LockedDir = (Lock, MetaProperties);

/// A directory that is this node's, before its logs are opened.
struct PreparedDir {
    dir: Arc<LogDir>,
    lock: Lock,
    properties: MetaProperties,
    siblings: Siblings,
    clean_shutdown: Option<CleanShutdown>,
    journal: (Arc<Journal>, JournalReplay),
    points_lost: bool,
    partitions: BTreeSet<TopicPartition>,
    strays: Vec<String>,
    missing: Vec<TopicPartition>,
    all_missing: BTreeSet<TopicPartition>,
}

/// Opens the logs of one directory.
struct LogOpener<'a> {
    dir: &'a Arc<LogDir>,
    summaries: BTreeMap<TopicPartition, LogSummary>,
    producers: ProducerLimits,
    points_lost: bool,
    was_closed: bool,
    now: Timestamp,
}

/// The partitions that are in more than one log directory, with these directories.
struct Places(BTreeMap<TopicPartition, Vec<PathBuf>>);

impl LogManager {
    /// Opens every log in the directories of `options`, recovering what a crash left. `config_of` gives a
    /// topic's settings. A directory that cannot be brought into service is left out and reported. A
    /// partition that has a directory in several of them is opened in none: which of them has its records is
    /// not known here.
    ///
    /// # Errors
    /// If no directory can be brought into service, the error of the first one; [`ManagerError::NoDirectory`]
    /// if the options name none.
    pub fn open(
        fs: Arc<dyn LogFs>,
        options: ManagerOptions,
        config_of: &(dyn Fn(&TopicPartition) -> Arc<LogConfig> + Sync),
        now: Timestamp,
    ) -> Result<(Self, StartReport), ManagerError> {
        let mut manager = Self {
            fs,
            files: FileCache::new(options.open_files_max),
            dirs: Vec::new(),
            logs: RwLock::default(),
            changes: Mutex::default(),
            deleted: Mutex::default(),
            strays: Mutex::default(),
            trash: Mutex::default(),
            interrupted: Mutex::default(),
            options,
        };
        let mut report = StartReport { dirs: Vec::new(), lacks_dir: false };
        let paths = manager.options.dirs.iter();
        let mut locked_dirs: Vec<_> = paths.map(|path| (path.clone(), manager.lock_dir(path))).collect();
        let remains = move_recovery::settle(manager.fs.as_ref(), &mut locked_dirs);
        let prepare = |(path, locked): (PathBuf, Result<LockedDir, LogError>)| {
            let prepared = locked.and_then(|locked| manager.prepare_dir(&path, locked, &remains));
            (path, prepared)
        };
        let prepared: Vec<_> = locked_dirs.into_iter().map(prepare).collect();
        let places = Places::of(prepared.iter().filter_map(|(_, dir)| dir.as_ref().ok()));
        for (path, dir) in prepared {
            let opened = dir.and_then(|dir| manager.open_logs(dir, (&places, &remains), config_of, now));
            let result = opened.map(|(managed, logs, content)| {
                manager.dirs.push(managed);
                manager.logs.write().extend(logs);
                content
            });
            report.dirs.push(DirStart { path, result });
        }
        if manager.dirs.is_empty() {
            let first = report.dirs.into_iter().find_map(|dir| dir.result.err());
            return Err(first.map_or(ManagerError::NoDirectory, ManagerError::Log));
        }
        let present = |id: &Uuid| manager.dirs.iter().any(|managed| managed.properties.directory_id == *id);
        let misses = |managed: &ManagedDir| managed.siblings().0.iter().any(|id| !present(id));
        report.lacks_dir = manager.dirs.iter().any(misses);
        move_recovery::resume(&manager, remains, now);
        Ok((manager, report))
    }

    /// Creates and locks a directory, and checks its cluster and node.
    fn lock_dir(&self, path: &Path) -> Result<LockedDir, LogError> {
        make_log_dir(self.fs.as_ref(), path)?;
        Ok((self.lock(path)?, self.identify(path)?))
    }

    /// Reads the checkpoints of a directory, and lists its partitions.
    fn prepare_dir(
        &self,
        path: &Path,
        locked: LockedDir,
        remains: &MoveRemains,
    ) -> Result<PreparedDir, LogError> {
        let fs = self.fs.as_ref();
        let (lock, properties) = locked;
        let mut siblings = Siblings::read(fs, path)?;
        let clean_shutdown = CleanShutdown::take(fs, path)?;
        let dir =
            LogDir::for_partitions(Arc::clone(&self.fs), path, Arc::clone(&self.files), self.options.rating);
        if clean_shutdown.is_some() {
            // A clean shutdown removes the journal. If one is left, a version without journals has run since
            // the crash and may have changed the segments, so the journal must not be replayed.
            Journal::discard(&dir)?;
        }
        // A damaged journal is recorded as a loss, which must survive a crash before the broker registers.
        let journal = Journal::open_noting_loss(&dir, self.options.journal, || siblings.note_loss(fs, path))?;
        let mut strays = Vec::new();
        let mut partitions: BTreeSet<_> = remains.unsettled_in(path).collect();
        let entries = fs.list(path).describe("list", path)?.into_iter();
        let names = entries.filter(|entry| entry.stat.is_dir).map(|entry| entry.name).collect();
        let mut missing = missing_logs::find(&dir, &names, &self.options.dirs)?;
        missing.retain(|partition| remains.check_settled(partition).is_ok());
        if !missing.is_empty() {
            // The checkpoints forget these partitions below, and the loss must outlast a crash before the
            // registration.
            siblings.note_loss(fs, path)?;
        }
        let all_missing = missing_logs::record(&dir, &missing)?;
        for name in names {
            if deletion::is_deleted_name(&name) {
                deletion::remove_dir_all(fs, &path.join(&name))?;
            } else if let Some(partition) = TopicPartition::parse_dir_name(&name) {
                partitions.insert(partition);
            } else if let Some(trashed) = TrashedLog::find(&dir, &name) {
                self.remember_trashed(trashed);
            } else if name != METADATA_DIR && !move_recovery::is_of_move(&name) {
                self.note_stray(path.join(&name));
                strays.push(name);
            }
        }
        let points_lost = load_checkpoints(&dir, &partitions)?;
        Ok(PreparedDir {
            dir,
            lock,
            properties,
            siblings,
            clean_shutdown,
            journal,
            points_lost,
            partitions,
            strays,
            missing,
            all_missing,
        })
    }

    #[expect(clippy::type_complexity, reason = "used once, taken apart at once")]
    fn open_logs(
        &self,
        prepared: PreparedDir,
        (places, remains): (&Places, &MoveRemains),
        config_of: &(dyn Fn(&TopicPartition) -> Arc<LogConfig> + Sync),
        now: Timestamp,
    ) -> Result<(ManagedDir, BTreeMap<TopicPartition, Arc<Log>>, DirContent), LogError> {
        let PreparedDir {
            dir,
            lock,
            properties,
            siblings,
            clean_shutdown,
            journal,
            points_lost,
            partitions,
            strays,
            missing,
            all_missing,
        } = prepared;
        let (journal, replayed) = journal;
        let (summaries_file, summaries) = SummariesFile::read(self.fs.as_ref(), dir.path());
        let was_closed = clean_shutdown.is_some();
        let producers = self.options.producers;
        let opener = LogOpener { dir: &dir, summaries, producers, points_lost, was_closed, now };
        let open = |partition: &TopicPartition| {
            remains.check_settled(partition)?;
            places.check_only(partition, &dir)?;
            opener.open(partition, config_of(partition)).inspect(|(log, _)| log.use_journal(&journal))
        };
        let mut logs = BTreeMap::new();
        let mut unopened = BTreeSet::new();
        let mut starts = Vec::with_capacity(partitions.len());
        let threads = self.opening_threads(partitions.len());
        for (partition, opened) in in_parallel(partitions.into_iter().collect(), threads, open) {
            let result = opened.map(|(log, report)| {
                logs.insert(partition.clone(), log);
                report
            });
            if result.is_err() {
                unopened.insert(partition.clone());
            }
            starts.push(LogStart { partition, result });
        }
        let points_lost = points_lost && !restore_recovery_points(&dir, &logs, &unopened)?;
        dir.check()?;
        let flusher = Flusher::start("klamm-flush", self.options.flush_threads_per_dir, &dir, Some(&journal))
            .describe("start threads for", dir.path())?;
        let siblings = Mutex::new(siblings);
        let content = DirContent { clean_shutdown, journal: replayed, logs: starts, strays, missing };
        let schedule = Mutex::new(Schedule::starting(now));
        let managed = ManagedDir {
            dir,
            properties,
            siblings,
            flusher,
            journal,
            schedule,
            summaries: Mutex::new(summaries_file),
            log_count: logs.len().into(),
            unopened,
            missing: Mutex::new(all_missing),
            switching: Mutex::default(),
            points_lost,
            _lock: lock,
        };
        Ok((managed, logs, content))
    }

    fn opening_threads(&self, logs: usize) -> usize {
        let threads = (logs / LOGS_PER_THREAD).min(self.options.flush_threads_per_dir);
        threads.max(self.options.recovery_threads_per_dir)
    }

    fn lock(&self, path: &Path) -> Result<Lock, LogError> {
        let file = path.join(".lock");
        match self.fs.try_lock(&file).describe("lock", &file)? {
            Some(lock) => Ok(Lock(lock)),
            None => Err(LogError::InUse { path: path.to_owned() }),
        }
    }

    /// Checks that a directory belongs to this node, or formats a new one.
    fn identify(&self, path: &Path) -> Result<MetaProperties, LogError> {
        let (cluster_id, node_id) = (&self.options.cluster_id, self.options.node_id);
        let wrong = |reason: String| LogError::Damaged { path: path.join(MetaProperties::FILE), reason };
        match MetaProperties::read(self.fs.as_ref(), path)? {
            Some(found) if found.cluster_id != *cluster_id => {
                Err(wrong(format!("the directory belongs to cluster {}, not {cluster_id}", found.cluster_id)))
            }
            Some(found) if found.node_id != node_id => {
                Err(wrong(format!("the directory belongs to node {}, not {node_id}", found.node_id)))
            }
            Some(found) => Ok(found),
            None => {
                let directory_id = Uuid::new_v4();
                let made =
                    MetaProperties { cluster_id: cluster_id.clone(), node_id, directory_id, quorum_id: None };
                made.write(self.fs.as_ref(), path)?;
                Ok(made)
            }
        }
    }
}

impl LogOpener<'_> {
    /// Opens a log from its summary, or else recovers it.
    fn open(
        &self,
        partition: &TopicPartition,
        config: Arc<LogConfig>,
    ) -> Result<(Arc<Log>, RecoveryReport), LogError> {
        let dir = self.dir;
        let flush_point = match self.points_lost {
            true => FlushPoint::Lost,
            false => FlushPoint::Known(dir.offset_in(OffsetKind::RecoveryPoint, partition)),
        };
        let options = OpenOptions {
            log_dir: Arc::clone(dir),
            partition: partition.clone(),
            topic_id: None,
            config,
            producers: self.producers,
            flush_point,
            log_start_offset: dir.offset_in(OffsetKind::LogStart, partition),
            high_watermark: dir.offset_in(OffsetKind::HighWatermark, partition),
            now: self.now,
        };
        if let Some(summary) = self.summaries.get(partition)
            && let Some(log) = Log::open_summarized(&options, summary)?
        {
            return Ok((log, RecoveryReport { is_summarized: true, ..RecoveryReport::default() }));
        }
        let was_closed = self.was_closed && dir.stored_offset(OffsetKind::RecoveryPoint, partition).is_some();
        let opened = Log::recover(options, was_closed)?;
        if self.points_lost {
            // Store the new recovery point: a log that was recovered without one must not be recovered with
            // an older one later.
            match opened.0.checkpoint() {
                Err(LogError::Storage(error)) if error.is_full() => {}
                checkpointed => _ = checkpointed?,
            }
        }
        Ok(opened)
    }
}

impl Places {
    fn of<'a>(dirs: impl Iterator<Item = &'a PreparedDir>) -> Self {
        let mut places: BTreeMap<TopicPartition, Vec<PathBuf>> = BTreeMap::new();
        for prepared in dirs {
            for partition in &prepared.partitions {
                places.entry(partition.clone()).or_default().push(prepared.dir.path().to_owned());
            }
        }
        places.retain(|_, dirs| dirs.len() > 1);
        Self(places)
    }

    /// Fails if the partition is also in another directory than `dir`.
    fn check_only(&self, partition: &TopicPartition, dir: &LogDir) -> Result<(), LogError> {
        let mut dirs = self.0.get(partition).into_iter().flatten();
        match dirs.find(|other| *other != dir.path()) {
            None => Ok(()),
            Some(other) => Err(LogError::Damaged {
                path: dir.path().join(partition.to_string()),
                reason: format!("the partition has a directory in {} too", other.display()),
            }),
        }
    }
}

/// Reads a directory's checkpoints and removes partitions that are not in the directory. Returns whether the
/// recovery points are lost. Other unreadable checkpoints count as empty.
fn load_checkpoints(dir: &LogDir, partitions: &BTreeSet<TopicPartition>) -> Result<bool, LogError> {
    let path = dir.path().join(OffsetKind::RecoveryPoint.file());
    // The file is made before the first partition is.
    let mut points_lost = dir.fs().stat(&path).describe("open", &path)?.is_none();
    for kind in OffsetKind::ALL {
        match dir.load_offsets(kind) {
            Ok(_) => {}
            Err(LogError::Damaged { .. }) => points_lost |= kind == OffsetKind::RecoveryPoint,
            Err(error) => return Err(error),
        }
    }
    if points_lost && partitions.is_empty() {
        dir.replace_offsets(OffsetKind::RecoveryPoint, |_| OffsetCheckpoint::default())?;
        points_lost = false;
    }
    dir.forget_offsets(|stored| {
        stored.0.keys().filter(|partition| !partitions.contains(*partition)).cloned().collect()
    })?;
    Ok(points_lost)
}

/// Writes the lost recovery points again, if every log has one. Returns whether it did.
fn restore_recovery_points(
    dir: &LogDir,
    logs: &BTreeMap<TopicPartition, Arc<Log>>,
    unopened: &BTreeSet<TopicPartition>,
) -> Result<bool, LogError> {
    // On a full disk a checkpoint may leave the point where it was.
    let is_known = |log: &Arc<Log>| log.recovery_point() == log.log_end_offset();
    if !unopened.is_empty() || !logs.values().all(is_known) {
        return Ok(false);
    }
    let points = logs.iter().map(|(partition, log)| (partition.clone(), log.recovery_point()));
    match dir.replace_offsets(OffsetKind::RecoveryPoint, |_| OffsetCheckpoint(points.collect())) {
        Ok(()) => Ok(true),
        Err(LogError::Storage(error)) if error.is_full() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates a log directory if it does not exist. As long as it has no id, an earlier start may have been
/// interrupted before the new parent directories were durable, so all parents are synced.
pub fn make_log_dir(fs: &dyn LogFs, path: &Path) -> Result<(), LogError> {
    fs.create_dir_all(path).describe("create", path)?;
    let identity = path.join(MetaProperties::FILE);
    if fs.stat(&identity).describe("open", &identity)?.is_some() {
        return Ok(());
    }
    for above in path.ancestors().skip(1) {
        let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
        match fs.sync_dir(above) {
            // This process cannot have created anything in a directory that it may not list.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced.describe("sync", above)?,
        }
    }
    Ok(())
}
