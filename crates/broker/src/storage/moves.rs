//! Moves replicas between the log directories of this broker (KIP-113). [`LogMove`] does the work on the
//! files.

mod copying;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{LogManager, LogMove, MoveProgress};
use klamm_types::TopicPartition;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::metrics::BrokerMetrics;
use crate::partition::PartitionHandle;
use crate::partition_unavailable::PartitionUnavailable;
use crate::storage::disks::{Disk, wait_unless};
use crate::storage::log_dirs::LogDirs;

/// The most replicas that do not exist yet and whose directory is remembered.
const PREFERRED_MAX: usize = 100_000;

/// Why a replica does not move.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MoveRefused {
    #[error("the topic name is too long for the future replica's directory name")]
    NameTooLong,
    #[error("the path is not one of log.dirs")]
    UnknownDirectory,
    #[error("a log directory is offline, hung or full")]
    Storage,
    #[error("the log directory is cordoned")]
    Cordoned,
    /// This broker cannot serve the replica. If the replica is created later, it gets the requested
    /// directory.
    #[error(transparent)]
    Unavailable(#[from] PartitionUnavailable),
}

/// The copy of a replica in the directory to which it moves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FutureReplica {
    pub log_dir: PathBuf,
    pub size_bytes: u64,
    /// The number of offsets that the copy lacks.
    pub offset_lag: u64,
}

/// The moves of a broker at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MoveGauges {
    /// The number of moves, including those that wait for their turn.
    pub moves: usize,
    /// The bytes of segments that the copies lack.
    pub remaining_bytes: u64,
}

/// What the moves need to know of the broker's replicas.
pub(crate) trait MoveHost: Send + Sync {
    fn replica(&self, name: &TopicPartition) -> Result<PartitionHandle, PartitionUnavailable>;

    /// Whether `replica` still is this broker's replica of its partition.
    fn hosts(&self, replica: &PartitionHandle) -> bool;

    /// The limit for all moves together; `None` if there is no limit.
    fn move_bytes_per_second(&self) -> Option<u64>;
}

/// The moves of a broker.
#[derive(Debug)]
pub struct DirMoves {
    dirs: Arc<LogDirs>,
    clock: Clock,
    metrics: Arc<BrokerMetrics>,
    moves: Mutex<BTreeMap<TopicPartition, Arc<Move>>>,
    preferred: Mutex<BTreeMap<TopicPartition, PathBuf>>,
    added: watch::Sender<()>,
}

#[derive(Debug)]
struct Move {
    partition: PartitionHandle,
    source: Arc<Disk>,
    target: Arc<Disk>,
    /// Locked during each step on the files. `None` before the move has begun, and after its end.
    files: Mutex<Option<LogMove>>,
    progress: Mutex<MoveProgress>,
}

impl Move {
    fn is_hung(&self) -> bool {
        self.source.health().is_hung() || self.target.health().is_hung()
    }

    /// Locks the files of the move. Returns `None` if a step is stuck on a disk.
    fn lock(&self) -> Option<MutexGuard<'_, Option<LogMove>>> {
        self.files.try_lock().or_else(|| wait_unless(|| self.is_hung(), |time| self.files.try_lock_for(time)))
    }
}

impl DirMoves {
    pub(crate) fn new(dirs: Arc<LogDirs>, clock: Clock, metrics: Arc<BrokerMetrics>) -> Self {
        Self {
            dirs,
            clock,
            metrics,
            moves: Mutex::default(),
            preferred: Mutex::default(),
            added: watch::Sender::default(),
        }
    }

    /// Begins to move the replica of `name` to `dir`, or remembers `dir` for a replica that does not exist
    /// yet.
    pub(crate) fn request(
        &self,
        host: &dyn MoveHost,
        name: &TopicPartition,
        dir: &str,
    ) -> Result<(), MoveRefused> {
        if !LogManager::can_name_copy(name) {
            return Err(MoveRefused::NameTooLong);
        }
        let dirs = &self.dirs;
        // The text is compared, as in Kafka: a path with a trailing slash is another one.
        // Kafka's tools take only absolute paths, whatever `log.dirs` has.
        let is_named = |path: &Path| {
            path.as_os_str() == dir || std::path::absolute(path).is_ok_and(|path| path.as_os_str() == dir)
        };
        let target = dirs.disks().iter().find(|disk| is_named(disk.path()));
        let target = target.ok_or(MoveRefused::UnknownDirectory)?;
        let has_failed = dirs.statuses().iter().any(|dir| dir.path == target.path() && dir.failure.is_some());
        if has_failed || target.health().is_hung() {
            return Err(MoveRefused::Storage);
        }
        let is_there =
            || host.replica(name).is_ok_and(|replica| replica.log().log_dir().path() == target.path());
        if dirs.is_dir_cordoned(target.path()) && !is_there() {
            return Err(MoveRefused::Cordoned);
        }
        // The directory is remembered before the lookup, since the replica may be created right after it.
        self.prefer(name, target.path());
        let found = host.replica(name);
        if matches!(found, Ok(_) | Err(PartitionUnavailable::Offline)) {
            self.take_preferred(name);
        }
        let partition = found?;
        partition.log().log_dir().check().map_err(|_| PartitionUnavailable::Offline)?;
        self.move_to(&partition, target)
    }

    fn move_to(&self, partition: &PartitionHandle, target: &Arc<Disk>) -> Result<(), MoveRefused> {
        let log = partition.log();
        let begin = || self.dirs.manager.begin_move(log, target.path());
        loop {
            let earlier = self.moves.lock().get(partition.partition()).cloned();
            let Some(earlier) = earlier else {
                if log.log_dir().path() == target.path() || self.add(partition, target, begin)? {
                    return Ok(());
                }
                continue;
            };
            let mut files = earlier.lock().ok_or(MoveRefused::Storage)?;
            if files.is_some() && Arc::ptr_eq(&earlier.target, target) && earlier.partition.is_same(partition)
            {
                return Ok(());
            }
            if files.is_some() {
                tracing::info!(partition = %partition.partition(), to = %earlier.target.path().display(), "move cancelled");
            }
            self.end(&earlier, &mut files);
        }
    }

    /// Adds the move that `begin` returns. Returns false, without calling that, if the partition has one.
    fn add(
        &self,
        partition: &PartitionHandle,
        target: &Arc<Disk>,
        begin: impl FnOnce() -> Result<LogMove, klamm_log::MoveError>,
    ) -> Result<bool, MoveRefused> {
        let name = partition.partition();
        let added = Arc::new(Move {
            partition: partition.clone(),
            source: Arc::clone(self.dirs.disk_of(partition.log()).ok_or(MoveRefused::Storage)?),
            target: Arc::clone(target),
            files: Mutex::new(None),
            progress: Mutex::new(MoveProgress {
                size_bytes: 0,
                end_offset: partition.log().local_start_offset(),
            }),
        });
        let mut files = added.files.lock();
        if !Arc::ptr_eq(self.moves.lock().entry(name.clone()).or_insert_with(|| Arc::clone(&added)), &added) {
            return Ok(false);
        }
        let to = target.path().display();
        match begin() {
            Ok(begun) => *files = Some(begun),
            Err(error) => {
                tracing::error!(partition = %name, %to, %error, "cannot move the replica");
                self.metrics.failed_dir_moves.add(1);
                self.end(&added, &mut files);
                return Err(MoveRefused::Storage);
            }
        }
        tracing::info!(partition = %name, %to, "moving the replica to another log directory");
        self.added.send_replace(());
        Ok(true)
    }

    /// Ends a move, whose locked `files` are passed, and deletes the copy unless the log uses it.
    fn end(&self, ended: &Arc<Move>, files: &mut Option<LogMove>) {
        if let Some(files) = files.take() {
            self.end_files(files);
        }
        let name = ended.partition.partition();
        let mut moves = self.moves.lock();
        if moves.get(name).is_some_and(|known| Arc::ptr_eq(known, ended)) {
            moves.remove(name);
        }
    }

    /// Continues the moves that were in progress when the broker stopped. The replicas must have been
    /// created.
    pub(crate) fn resume(&self, host: &dyn MoveHost) {
        let dirs = &self.dirs;
        for files in dirs.manager.take_interrupted_moves() {
            let name = files.log().partition();
            let partition = host.replica(name).ok();
            let partition = partition.filter(|partition| Arc::ptr_eq(partition.log(), files.log()));
            let target = dirs.disks().iter().find(|disk| disk.path() == files.target().path());
            let mut files = Some(files);
            if let Some((partition, target)) = partition.zip(target) {
                let take = || files.take().ok_or(klamm_log::MoveError::NoSuchDirectory(target.path().into()));
                // If it is not added, its copy is deleted below.
                _ = self.add(&partition, target, take);
            }
            if let Some(files) = files {
                self.end_files(files);
            }
        }
    }

    /// The copy of `partition`, if that is moving.
    pub fn future_of(&self, partition: &PartitionHandle) -> Option<FutureReplica> {
        let moving = self.moves.lock().get(partition.partition()).cloned()?;
        let log = partition.log();
        let progress = *moving.progress.lock();
        (moving.partition.is_same(partition) && log.log_dir().path() != moving.target.path()).then(|| {
            FutureReplica {
                log_dir: moving.target.path().to_owned(),
                size_bytes: progress.size_bytes,
                offset_lag: progress.end_offset.distance_to(log.log_end_offset()),
            }
        })
    }

    /// Counts the moves without waiting for a disk.
    pub fn gauges(&self) -> MoveGauges {
        let moves: Vec<_> = self.moves.lock().values().cloned().collect();
        let remaining_bytes = moves.iter().map(|moving| {
            let copied_bytes = moving.progress.lock().size_bytes;
            moving.partition.log().size_bytes().saturating_sub(copied_bytes)
        });
        MoveGauges { moves: moves.len(), remaining_bytes: remaining_bytes.sum() }
    }

    fn prefer(&self, name: &TopicPartition, dir: &Path) {
        let mut preferred = self.preferred.lock();
        if preferred.len() >= PREFERRED_MAX {
            preferred.pop_first();
        }
        preferred.insert(name.clone(), dir.to_owned());
    }

    /// The directory that was requested for a replica before it existed.
    pub(crate) fn take_preferred(&self, name: &TopicPartition) -> Option<PathBuf> {
        self.preferred.lock().remove(name)
    }

    fn end_files(&self, files: LogMove) {
        let partition = files.log().partition().clone();
        if let Err(error) = self.dirs.manager.end_move(files, self.clock.wall()) {
            tracing::error!(%partition, %error, "cannot clean up after a move");
        }
    }
}
