//! Deletes partitions: hides them at once and removes the files later. Also sets stray logs aside.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{Timestamp, TopicPartition};
use uuid::Uuid;

use super::strays::STRAY;
use super::{LogManager, ManagerError};
use crate::disk::fs::LogFs;
use crate::disk::log_dir::LogDir;
use crate::error::{Describe as _, LogError};
use crate::log::Log;

/// Ends the name of a partition's directory that waits for its removal.
pub(super) const DELETED: &str = "-delete";

/// The longest name that file systems allow, in bytes.
pub(super) const NAME_LEN_MAX: usize = 255;

/// A partition's directory that has been renamed and waits for its removal.
#[derive(Debug)]
pub(super) struct DeletedDir {
    since: Timestamp,
    delay_ms: i64,
    path: PathBuf,
}

impl DeletedDir {
    fn is_due(&self, log_dir: &LogDir, now: Timestamp) -> bool {
        self.path.parent() == Some(log_dir.path()) && now.millis_since(self.since) >= self.delay_ms
    }
}

impl LogManager {
    /// Deletes a partition's log. The deletion is immediate and durable; [`tick`](Self::tick) removes the
    /// directory after `file.delete.delay.ms`. Reads in progress can continue until then.
    pub fn delete(&self, partition: &TopicPartition, now: Timestamp) -> Result<(), ManagerError> {
        self.take_away(partition, DELETED, |log, path| {
            let delay_ms = log.config().file_delete_delay_ms;
            let deleted = DeletedDir { since: now, delay_ms, path };
            self.deleted.lock().push(deleted);
        })
    }

    /// Like [`delete`](Self::delete), but the next tick removes the directory.
    pub fn erase(&self, partition: &TopicPartition, now: Timestamp) -> Result<(), ManagerError> {
        self.take_away(partition, DELETED, |_, path| {
            self.deleted.lock().push(DeletedDir { since: now, delay_ms: 0, path });
        })
    }

    /// Sets a log aside that belongs to no replica, like Kafka: its directory gets the suffix `-stray` and
    /// stays until an operator moves it away. If the metadata was lost, it may be the only copy. Returns the new
    /// path.
    pub fn set_aside(&self, partition: &TopicPartition) -> Result<PathBuf, ManagerError> {
        let mut place = PathBuf::new();
        self.take_away(partition, STRAY, |_, path| place = path)?;
        self.note_stray(place.clone());
        Ok(place)
    }

    pub(super) fn take_away(
        &self,
        partition: &TopicPartition,
        ending: &str,
        taken: impl FnOnce(&Log, PathBuf),
    ) -> Result<(), ManagerError> {
        let _changing = self.changes.lock();
        let log = self.get(partition).ok_or_else(|| ManagerError::Unknown(partition.clone()))?;
        let dir = Arc::clone(log.log_dir());
        dir.check().map_err(LogError::Offline)?;
        let path = log.mark_deleted(&name_out_of_the_way(partition, ending)).map_err(LogError::Storage)?;
        self.logs.write().remove(partition);
        self.count_out(&log);
        taken(&log, path);
        // The directory's checkpoints still have the partition until the next tick. That is safe: a start
        // ignores partitions with a renamed directory, and the entries are removed before a partition of the
        // same name is created. Writing them here made deleting many partitions quadratic.
        Ok(())
    }

    /// Durably deletes a copy of `partition` at `path` in `dir`. [`tick`](Self::tick) removes it after
    /// `delay_ms`.
    pub(super) fn delete_copy(
        &self,
        dir: &LogDir,
        partition: &TopicPartition,
        path: &Path,
        delay: (Timestamp, i64),
    ) -> Result<(), LogError> {
        self.delete_dir(dir, path, &name_out_of_the_way(partition, DELETED), delay)
    }

    /// Like [`delete_copy`](Self::delete_copy), for any directory. It has `name` until its removal.
    pub(super) fn delete_dir(
        &self,
        dir: &LogDir,
        path: &Path,
        name: &str,
        (since, delay_ms): (Timestamp, i64),
    ) -> Result<(), LogError> {
        dir.check()?;
        let to = dir.path().join(name);
        dir.fail_on_disk_error(self.fs.rename(path, &to).describe("rename", path).map_err(LogError::from))?;
        dir.sync()?;
        self.deleted.lock().push(DeletedDir { since, delay_ms, path: to });
        Ok(())
    }

    /// Whether [`remove_deleted_dirs`](Self::remove_deleted_dirs) has work.
    pub(super) fn has_dirs_to_remove(&self, log_dir: &LogDir, now: Timestamp) -> bool {
        self.deleted.lock().iter().any(|dir| dir.is_due(log_dir, now))
    }

    /// Removes the directories in `log_dir` of partitions that were deleted long enough ago.
    pub(super) fn remove_deleted_dirs(
        &self,
        log_dir: &LogDir,
        now: Timestamp,
        mut after_each: impl FnMut(),
    ) -> Result<(), LogError> {
        // The lock is not held meanwhile, since the disk may hang.
        let due: Vec<_> = self.deleted.lock().extract_if(.., |dir| dir.is_due(log_dir, now)).collect();
        let mut result = Ok(());
        for dir in due {
            let removed = remove_dir_all(self.fs.as_ref(), &dir.path);
            result = result.and(removed.inspect_err(|_| self.deleted.lock().push(dir)));
            after_each();
        }
        result
    }
}

/// The name of the directory of a deleted or stray partition. It is unique, so that the partition can be
/// created and deleted again meanwhile.
pub(super) fn name_out_of_the_way(partition: &TopicPartition, ending: &str) -> String {
    let suffix = format!("-{}.{}{ending}", partition.partition, Uuid::new_v4().simple());
    let topic = partition.topic.as_str();
    let kept = topic.len().min(NAME_LEN_MAX - suffix.len());
    format!("{}{suffix}", &topic[..kept])
}

/// Whether one of `names` is the directory of `partition` after it was deleted or set aside.
pub(super) fn was_taken_away(partition: &TopicPartition, names: &BTreeSet<String>) -> bool {
    [DELETED, STRAY].into_iter().any(|ending| {
        let example = name_out_of_the_way(partition, ending);
        let stem = example.rfind('.').map_or("", |dot| &example[..=dot]);
        let mut similar = names.range(stem.to_owned()..).take_while(|name| name.starts_with(stem));
        similar.any(|name| name.ends_with(ending))
    })
}

pub(super) fn is_deleted_name(name: &str) -> bool {
    name.ends_with(DELETED) && TopicPartition::parse_dir_name(name).is_none()
}

/// Removes a directory with all in it.
pub(super) fn remove_dir_all(fs: &dyn LogFs, path: &Path) -> Result<(), LogError> {
    for entry in fs.list(path).describe("list", path)? {
        let inner = path.join(&entry.name);
        if entry.stat.is_dir {
            remove_dir_all(fs, &inner)?;
        } else {
            fs.remove_file(&inner).describe("remove", &inner)?;
        }
    }
    Ok(fs.remove_dir(path).describe("remove", path)?)
}
