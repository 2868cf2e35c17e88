//! The directory of one partition.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::TopicPartition;
use parking_lot::RwLock;

use crate::disk::fs::LogFs;
use crate::disk::log_dir::LogDir;
use crate::error::{Describe as _, StorageError};

/// The directory of one partition within a [`LogDir`].
#[derive(Debug)]
pub(crate) struct PartitionDir {
    pub(crate) log_dir: Arc<LogDir>,
    pub(crate) partition: TopicPartition,
    /// Changes once, when the partition is deleted.
    path: RwLock<Arc<Path>>,
    deleted: AtomicBool,
}

impl PartitionDir {
    pub(crate) fn new(log_dir: Arc<LogDir>, partition: TopicPartition) -> Arc<Self> {
        let path = log_dir.path().join(partition.to_string());
        Arc::new(Self { log_dir, partition, path: RwLock::new(path.into()), deleted: AtomicBool::new(false) })
    }

    /// The current path, which changes when the partition is deleted or set aside.
    pub(crate) fn path(&self) -> Arc<Path> {
        Arc::clone(&self.path.read())
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    pub(crate) fn fs(&self) -> &dyn LogFs {
        self.log_dir.fs().as_ref()
    }

    /// Makes the names in this directory durable. A failure ends the log directory's service.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let path = self.path();
        self.log_dir.fail_on_error(self.fs().sync_dir(&path).describe("sync", &path))
    }

    /// Makes the directory's own name durable. A failure ends the log directory's service.
    pub(crate) fn sync_parent(&self) -> Result<(), StorageError> {
        let parent = self.log_dir.path();
        self.log_dir.fail_on_error(self.fs().sync_dir(parent).describe("sync", parent))
    }

    /// Whether the partition has been deleted. Its files may disappear at any time.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Gives the directory the name `name` in the same log directory.
    pub(crate) fn rename(&self, name: &str) -> Result<(), StorageError> {
        let mut path = self.path.write();
        let to = self.log_dir.path().join(name);
        let renamed = self.fs().rename(&path, &to).describe("rename", &path);
        self.log_dir.fail_on_error(renamed)?;
        *path = to.into();
        self.deleted.store(true, Ordering::Release);
        drop(path);
        self.sync_parent()
    }
}
