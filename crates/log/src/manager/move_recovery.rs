//! Settles the moves of logs between log directories that a crash has interrupted, before any log is opened.
//! See [`move_switch`](super::move_switch) for the steps of a move and the names that they leave.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{Timestamp, TopicPartition};

use super::LogManager;
use super::deletion::{DELETED, name_out_of_the_way};
use super::log_move::LogMove;
use super::strays::STRAY;
use crate::disk::checkpoint::PARTITION_METADATA_FILE;
use crate::disk::fs::LogFs;
use crate::disk::log_dir::LogDir;
use crate::disk::names::FileKind;
use crate::error::{Describe as _, LogError};

/// Ends the name of a copy's directory, as in Kafka.
pub(super) const FUTURE: &str = "-future";

/// Ends the name of a log's directory while its copy gets the partition's name.
pub(super) const MOVED: &str = "-moved";

/// The directories of moves in all log directories.
#[derive(Debug, Default)]
pub(super) struct MoveRemains {
    futures: Vec<(TopicPartition, PathBuf)>,
    /// Old logs that may or may not have been replaced.
    moved: BTreeMap<TopicPartition, Vec<PathBuf>>,
}

fn partition_of(name: &str, ending: &str) -> Option<TopicPartition> {
    let (partition, id) = name.strip_suffix(ending)?.rsplit_once('.')?;
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    TopicPartition::parse_dir_name(partition).filter(|_| is_id)
}

pub(super) fn is_of_move(name: &str) -> bool {
    [FUTURE, MOVED].into_iter().any(|ending| partition_of(name, ending).is_some())
}

/// Deletes each old log that was replaced, and gives the others their names back. A directory of `dirs` that
/// fails gets the error.
pub(super) fn settle<T>(fs: &dyn LogFs, dirs: &mut [(PathBuf, Result<T, LogError>)]) -> MoveRemains {
    let mut remains = MoveRemains::default();
    let mut partitions = BTreeSet::new();
    for (path, state) in dirs.iter_mut().filter(|(_, state)| state.is_ok()) {
        if let Err(error) = remains.add(fs, path, &mut partitions) {
            *state = Err(error);
        }
    }
    let sees_all = dirs.iter().all(|(_, state)| state.is_ok());
    remains.moved.retain(|partition, paths| {
        let name = match paths.len() {
            _ if partitions.contains(partition) => name_out_of_the_way(partition, DELETED),
            1 if sees_all => partition.to_string(),
            _ => return true,
        };
        for (dir, state) in dirs.iter_mut() {
            let Some(path) = paths.iter().find(|path| path.parent() == Some(dir.as_path())) else { continue };
            let renamed = fs.rename(path, &dir.join(&name)).and_then(|()| fs.sync_dir(dir));
            if let Err(error) = renamed.describe("rename", path) {
                *state = Err(error.into());
            }
        }
        false
    });
    remains
}

/// Keeps one copy of each open log as an interrupted move, and deletes its other copies. A copy without an
/// open log is set aside.
pub(super) fn resume(manager: &LogManager, remains: MoveRemains, now: Timestamp) {
    let mut moves = BTreeMap::new();
    for (partition, path) in &remains.futures {
        let Some(target) = path.parent().and_then(|dir| manager.managed_at(dir)) else { continue };
        match manager.get(partition) {
            Some(log) if !Arc::ptr_eq(log.log_dir(), &target.dir) && !moves.contains_key(partition) => {
                moves.insert(partition, LogMove::new(&log, &target.dir, path.clone()));
            }
            // Errors are ignored: a failed disk is out of service then, and the next start tries again.
            None if has_records(manager.fs.as_ref(), path) => {
                _ = set_aside(manager, &target.dir, partition, path);
            }
            _ => _ = manager.delete_copy(&target.dir, partition, path, (now, 0)),
        }
    }
    *manager.interrupted.lock() = moves.into_values().collect();
}

/// Whether the copy at `path` may have records. One that cannot be listed may.
fn has_records(fs: &dyn LogFs, path: &Path) -> bool {
    let is_segment = |name: &str| matches!(FileKind::parse_name(name), Some((_, FileKind::Log)));
    fs.list(path)
        .map_or(true, |entries| entries.iter().any(|entry| is_segment(&entry.name) && entry.stat.len > 0))
}

/// Renames a copy to `-stray`, since it may be all that is left of its log. It first loses its
/// `partition.metadata`, so that it is never taken for the whole log.
fn set_aside(
    manager: &LogManager,
    dir: &LogDir,
    partition: &TopicPartition,
    path: &Path,
) -> Result<(), LogError> {
    let fs = manager.fs.as_ref();
    let id_file = path.join(PARTITION_METADATA_FILE);
    if fs.stat(&id_file).describe("examine", &id_file)?.is_some() {
        fs.remove_file(&id_file).describe("remove", &id_file)?;
    }
    fs.sync_dir(path).describe("sync", path)?;
    let to = dir.path().join(name_out_of_the_way(partition, STRAY));
    dir.fail_on_disk_error(fs.rename(path, &to).describe("rename", path).map_err(LogError::from))?;
    manager.note_stray(to);
    Ok(dir.sync()?)
}

impl MoveRemains {
    /// Collects the `-future` and `-moved` directories in `dir`, and adds the partitions that have an
    /// ordinary directory there to `partitions`.
    fn add(
        &mut self,
        fs: &dyn LogFs,
        dir: &Path,
        partitions: &mut BTreeSet<TopicPartition>,
    ) -> Result<(), LogError> {
        // A process that was killed may have renamed a directory without a sync.
        fs.sync_dir(dir).describe("sync", dir)?;
        for entry in fs.list(dir).describe("list", dir)?.into_iter().filter(|entry| entry.stat.is_dir) {
            if let Some(partition) = partition_of(&entry.name, FUTURE) {
                self.futures.push((partition, dir.join(&entry.name)));
            } else if let Some(partition) = partition_of(&entry.name, MOVED) {
                self.moved.entry(partition).or_default().push(dir.join(&entry.name));
            } else {
                partitions.extend(TopicPartition::parse_dir_name(&entry.name));
            }
        }
        Ok(())
    }

    /// The partitions with an old log in `dir` that could not be settled.
    pub(super) fn unsettled_in(&self, dir: &Path) -> impl Iterator<Item = TopicPartition> {
        let in_dir =
            self.moved.iter().filter(move |(_, paths)| paths.iter().any(|p| p.parent() == Some(dir)));
        in_dir.map(|(partition, _)| partition.clone())
    }

    /// Fails if it is unknown which directory has the log of `partition`.
    pub(super) fn check_settled(&self, partition: &TopicPartition) -> Result<(), LogError> {
        let reason = match self.moved.get(partition).map(Vec::as_slice) {
            None | Some([]) => return Ok(()),
            Some([_]) => {
                "a log directory that is offline may have a newer log; bring it back, or remove it from log.dirs"
            }
            Some(_) => "another log directory has one too; remove the suffix from the name of the newer one",
        };
        let reason = format!("it is the log of an interrupted move, and {reason}");
        Err(LogError::Damaged { path: self.moved[partition][0].clone(), reason })
    }
}
