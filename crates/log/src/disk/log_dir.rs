//! One log directory (a disk, as a rule): its health, its open files and its free space.

mod offsets;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use klamm_schedule::Rating;
use parking_lot::Mutex;

pub(crate) use self::offsets::OffsetKind;
use self::offsets::Stored;
pub use self::offsets::{
    CLEANED_FILE, FINGERPRINT_FILE, FLUSHED_END_FILE, HIGH_WATERMARK_FILE, LOG_START_FILE,
    RECOVERY_POINT_FILE,
};
use crate::disk::file_cache::FileCache;
use crate::disk::fs::LogFs;
use crate::disk::room::Room;
use crate::disk::volume::Volume;
use crate::error::{Describe as _, DirOffline, LogError, StorageError};

/// Called once when a directory goes out of service, on the thread whose disk call failed. That thread may
/// hold a log's locks, so the listener must not call into a log.
#[derive(Clone, derive_more::Debug)]
#[debug("FailureListener")]
pub struct FailureListener(pub Arc<dyn Fn(&DirOffline) + Send + Sync>);

/// A log directory. After its first failed write or sync it stays out of service until the process restarts,
/// because it is then unknown what the disk has.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    fs: Arc<dyn LogFs>,
    files: Arc<FileCache>,
    failure: OnceLock<String>,
    listener: OnceLock<FailureListener>,
    is_avoided: AtomicBool,
    is_cordoned: AtomicBool,
    /// The syncs of this directory are numbered from 1. This is the number of the last one that has begun,
    /// and `last_done_sync` is the highest number of one that has succeeded.
    last_begun_sync: AtomicU64,
    last_done_sync: AtomicU64,
    recovery_points: Mutex<Stored>,
    high_watermarks: Mutex<Stored>,
    log_starts: Mutex<Stored>,
    cleaned: Mutex<Stored>,
    fingerprints: Mutex<Stored>,
    flushed_ends: Mutex<Stored>,
    /// The `-stray` directories in which logs have set files aside, until the manager has added them to its
    /// list.
    pub(crate) new_strays: Mutex<Vec<PathBuf>>,
    /// The memory that the copies of its logs' recent appends take, in bytes.
    pub(crate) recent_memory: Arc<AtomicUsize>,
    volume: Arc<Volume>,
    /// Keeps some space free of records, if set.
    room: Option<Room>,
}

/// Takes a directory out of service if it is dropped by a panic. It is then unknown what is durable, as after
/// a failed sync.
pub(crate) struct FailOnPanic<'a>(pub(crate) &'a LogDir);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let source = std::io::Error::other("a thread panicked, which is a bug");
            self.0.fail(StorageError { verb: "flush", path: self.0.path.clone(), source });
        }
    }
}

impl LogDir {
    /// The directory at `path`, whose open files count against `files`.
    pub fn new(fs: Arc<dyn LogFs>, path: &Path, files: Arc<FileCache>) -> Arc<Self> {
        Arc::new(Self::with_room(fs, path, files, None, Rating::default()))
    }

    /// Like [`new`](Self::new), for partitions' logs: appends leave some disk space free for checkpoints and
    /// the metadata log.
    pub(crate) fn for_partitions(
        fs: Arc<dyn LogFs>,
        path: &Path,
        files: Arc<FileCache>,
        rating: Rating,
    ) -> Arc<Self> {
        Arc::new(Self::with_room(fs, path, files, Some(Room::default()), rating))
    }

    fn with_room(
        fs: Arc<dyn LogFs>,
        path: &Path,
        files: Arc<FileCache>,
        room: Option<Room>,
        rating: Rating,
    ) -> Self {
        Self {
            path: path.to_owned(),
            fs,
            files,
            failure: OnceLock::new(),
            listener: OnceLock::new(),
            is_avoided: AtomicBool::new(false),
            is_cordoned: AtomicBool::new(false),
            last_begun_sync: AtomicU64::new(0),
            last_done_sync: AtomicU64::new(0),
            recovery_points: Mutex::default(),
            high_watermarks: Mutex::default(),
            log_starts: Mutex::default(),
            cleaned: Mutex::default(),
            fingerprints: Mutex::default(),
            flushed_ends: Mutex::default(),
            recent_memory: Arc::default(),
            new_strays: Mutex::default(),
            volume: Arc::new(Volume::new(rating)),
            room,
        }
    }

    pub fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    /// Makes the next append check the free space again, since it may have changed.
    pub(crate) fn doubt_room(&self) {
        if let Some(room) = &self.room {
            room.doubt();
        }
    }

    /// Reserves `bytes` for records. Fails like a full disk if too little free space would remain.
    pub(crate) fn take_room(&self, bytes: u64) -> Result<(), StorageError> {
        self.room.as_ref().map_or(Ok(()), |room| room.take(self.fs.as_ref(), &self.path, bytes))
    }

    /// How many bytes the disk lacked for the last rejected records; `None` if there is enough space.
    pub fn missing_room(&self) -> Option<u64> {
        let room = self.room.as_ref()?;
        Some(room.missing(self.fs.as_ref(), &self.path)).filter(|missing| *missing > 0)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn fs(&self) -> &Arc<dyn LogFs> {
        &self.fs
    }

    pub(crate) fn files(&self) -> &Arc<FileCache> {
        &self.files
    }

    /// Fails if the directory is out of service.
    pub fn check(&self) -> Result<(), DirOffline> {
        match self.failure.get() {
            None => Ok(()),
            Some(reason) => Err(DirOffline { dir: self.path.clone(), reason: reason.clone() }),
        }
    }

    /// Makes the names in this directory durable. A failure ends its service.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let number = self.last_begun_sync.fetch_add(1, Ordering::SeqCst) + 1;
        self.fail_on_error(self.fs.sync_dir(&self.path).describe("sync", &self.path))?;
        self.last_done_sync.fetch_max(number, Ordering::SeqCst);
        Ok(())
    }

    /// How many calls of [`sync`](Self::sync) have begun.
    pub(crate) fn syncs_begun(&self) -> u64 {
        self.last_begun_sync.load(Ordering::SeqCst)
    }

    /// Whether a sync has succeeded that is not among the first `begun`.
    pub(crate) fn has_synced_since(&self, begun: u64) -> bool {
        self.last_done_sync.load(Ordering::SeqCst) > begun
    }

    /// Sets whether the disk is hung or slow. It then gets no new logs, and work for other directories leaves
    /// it alone.
    pub fn set_avoided(&self, is_avoided: bool) {
        self.is_avoided.store(is_avoided, Ordering::Relaxed);
    }

    pub fn is_avoided(&self) -> bool {
        self.is_avoided.load(Ordering::Relaxed)
    }

    /// Sets whether new logs go to other directories, if there are any (`cordoned.log.dirs`).
    pub fn set_cordoned(&self, is_cordoned: bool) {
        self.is_cordoned.store(is_cordoned, Ordering::Relaxed);
    }

    pub fn is_cordoned(&self) -> bool {
        self.is_cordoned.load(Ordering::Relaxed)
    }

    /// Sets the listener for the directory's failure. Only the first one is used.
    pub fn set_failure_listener(&self, listener: FailureListener) {
        // A second listener would be a bug of the caller; the first one stays.
        let _ = self.listener.set(listener);
    }

    /// Takes the directory out of service because of `error`, which is handed back. Later failures change
    /// nothing.
    pub fn fail(&self, error: StorageError) -> StorageError {
        let first = self.failure.set(error.to_string()).is_ok();
        if first && let (Some(FailureListener(listener)), Err(offline)) = (self.listener.get(), self.check())
        {
            listener(&offline);
        }
        error
    }

    /// Takes the directory out of service if `result` is an error.
    pub(crate) fn fail_on_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.map_err(|error| self.fail(error))
    }

    /// Takes the directory out of service if `result` is a failure of its disk. A full disk does not count.
    pub fn fail_on_disk_error<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        result.map_err(|error| match error {
            LogError::Storage(error) if !error.is_full() => self.fail(error).into(),
            error => error,
        })
    }
}
