//! The directory of one partition. Its path can change while the log is open: a deletion renames it, and a
//! *move* copies the log to another log directory and continues there.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use klamm_types::{Offset, TopicPartition};
use parking_lot::{Mutex, RwLock};

use crate::disk::fs::LogFs;
use crate::disk::log_dir::LogDir;
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, StorageError};

/// The files that have changed in another way than by an append to a segment.
pub(crate) type ChangedFiles = Mutex<BTreeSet<(Offset, FileKind)>>;

/// The directory of one partition within a [`LogDir`].
#[derive(Debug)]
pub(crate) struct PartitionDir {
    opened_in: Arc<LogDir>,
    /// After a move: all log directories, and the index of the current one. Reading it takes no lock.
    moved_to: OnceLock<(Box<[Arc<LogDir>]>, AtomicUsize)>,
    pub(crate) partition: TopicPartition,
    /// Changes when the partition is moved or deleted.
    path: RwLock<Arc<Path>>,
    deleted: AtomicBool,
    /// Counts the moves, and the changes of files other than appends.
    changes: AtomicU64,
    /// Each move that is copying the partition's files has a set here, which collects the changed ones.
    watches: Mutex<Vec<Weak<ChangedFiles>>>,
}

impl PartitionDir {
    pub(crate) fn new(log_dir: Arc<LogDir>, partition: TopicPartition) -> Arc<Self> {
        let path = log_dir.path().join(partition.to_string());
        Arc::new(Self {
            opened_in: log_dir,
            moved_to: OnceLock::new(),
            partition,
            path: RwLock::new(path.into()),
            deleted: AtomicBool::new(false),
            changes: AtomicU64::new(0),
            watches: Mutex::default(),
        })
    }

    /// The log directory that contains it now.
    pub(crate) fn log_dir(&self) -> &Arc<LogDir> {
        self.moved_to.get().map_or(&self.opened_in, |(all, index)| &all[index.load(Ordering::Acquire)])
    }

    /// The current path, which changes when the partition is moved, deleted or set aside.
    pub(crate) fn path(&self) -> Arc<Path> {
        Arc::clone(&self.path.read())
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Removes a producer snapshot. Checkpoints, retention and compaction do so side by side, so it may be
    /// gone already.
    pub(crate) fn remove_snapshot(&self, offset: Offset) -> Result<(), StorageError> {
        let path = self.file(&segment_file_name(offset, FileKind::Snapshot));
        match self.fs().remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.describe("remove", &path),
        }
    }

    pub(crate) fn fs(&self) -> &dyn LogFs {
        self.log_dir().fs().as_ref()
    }

    /// Makes the names in this directory durable. A failure ends the log directory's service.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.changes.fetch_add(1, Ordering::AcqRel);
        loop {
            let log_dir = self.log_dir();
            let path = self.path();
            match self.fs().sync_dir(&path) {
                // It was renamed in between.
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.path() != path => {}
                synced => return log_dir.fail_on_error(synced.describe("sync", &path)),
            }
        }
    }

    /// Makes the directory's own name durable. A failure ends the log directory's service.
    pub(crate) fn sync_parent(&self) -> Result<(), StorageError> {
        self.log_dir().sync()
    }

    /// Like [`Self::sync_parent`], but does nothing if a sync that began after this directory was created has
    /// succeeded, and the partition has not moved. `begun` is [`LogDir::syncs_begun`] just after the
    /// creation. So the partitions of a new topic share one sync.
    pub(crate) fn sync_parent_since(&self, begun: u64) -> Result<(), StorageError> {
        let is_durable = self.moved_to.get().is_none() && self.opened_in.has_synced_since(begun);
        if is_durable { Ok(()) } else { self.sync_parent() }
    }

    /// Whether the partition has been deleted. Its files may disappear at any time.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Marks the partition as deleted, and gives the directory the name `name` in the same log directory.
    pub(crate) fn rename(&self, name: &str) -> Result<(), StorageError> {
        self.rename_then(name, || self.deleted.store(true, Ordering::Release))
    }

    /// Durably renames the directory within its log directory. `renamed` runs before the new path is visible.
    pub(crate) fn rename_then(&self, name: &str, renamed: impl FnOnce()) -> Result<(), StorageError> {
        let mut path = self.path.write();
        let to = self.log_dir().path().join(name);
        self.log_dir().fail_on_error(self.fs().rename(&path, &to).describe("rename", &path))?;
        renamed();
        *path = to.into();
        drop(path);
        self.sync_parent()
    }

    /// Continues with the partition's directory in `all[index]`. Every call must pass the same directories.
    pub(crate) fn move_to(&self, all: &[Arc<LogDir>], index: usize) {
        let mut path = self.path.write();
        let (_, current) = self.moved_to.get_or_init(|| (all.into(), AtomicUsize::new(index)));
        current.store(index, Ordering::Release);
        *path = all[index].path().join(self.partition.to_string()).into();
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// A number that grows with each move, each sync of the directory, and each call of [`note_changed`](Self::note_changed).
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Collects the changes of files until the result is dropped.
    pub(crate) fn watch(&self) -> Arc<ChangedFiles> {
        let changed = Arc::default();
        let mut watches = self.watches.lock();
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&changed));
        changed
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.watches.lock().iter().any(|watch| watch.strong_count() > 0)
    }

    /// Tells the moves in progress that their copy of this file is outdated. Must be called after each change
    /// of a file, except for an append to a segment.
    pub(crate) fn note_changed(&self, offset: Offset, kind: FileKind) {
        self.changes.fetch_add(1, Ordering::AcqRel);
        for watch in self.watches.lock().iter().filter_map(Weak::upgrade) {
            watch.lock().insert((offset, kind));
        }
    }
}
