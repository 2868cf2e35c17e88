//! Keeps the logs of deleted topics that can still come back. Such a log is closed, and its directory has the
//! suffix `-trash`, so that a new partition can take its name. The broker decides when it is kept, revived
//! or erased.

mod note;
mod revival;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicPartition};
use uuid::Uuid;

use super::deletion::name_out_of_the_way;
use super::strays::STRAY;
use super::{LogManager, ManagerError};
use crate::disk::fs::LogFs;
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::error::{Describe as _, LogError};
use note::Note;
pub use revival::Revival;

/// Ends the name of a directory in the trash.
const TRASH: &str = "-trash";

/// A closed log of a deleted topic.
#[derive(Clone, Debug)]
pub struct TrashedLog {
    pub topic_id: TopicId,
    /// The partition before the deletion. A very long name is shortened after a restart.
    pub partition: TopicPartition,
    pub path: PathBuf,
    /// The size of its batches.
    pub bytes: u64,
    dir: Arc<LogDir>,
    /// The log's checkpoint entries, from a file in its directory; `None` if that is missing or damaged.
    note: Option<Note>,
}

/// The logs in the trash of all directories, by topic and partition. A partition has two only if directories were
/// copied or have returned.
pub(super) type TrashedLogs = BTreeMap<(TopicId, PartitionId), Vec<TrashedLog>>;

impl TrashedLog {
    /// The text that was passed to [`LogManager::move_to_trash`], unless it is lost.
    pub fn evidence(&self) -> Option<&str> {
        self.note.as_ref().map(|note| note.evidence.as_str())
    }

    /// From its log start to its last durable offset; empty if that is not known.
    pub fn offsets(&self) -> Range<Offset> {
        let offset = |kind| self.note.as_ref().map_or(Offset::ZERO, |note| note.offset(kind));
        offset(OffsetKind::LogStart)..offset(OffsetKind::RecoveryPoint)
    }

    pub fn log_dir(&self) -> &Arc<LogDir> {
        &self.dir
    }

    /// The log in the directory `name` of `dir`, if that is the name of one in the trash.
    pub(super) fn find(dir: &Arc<LogDir>, name: &str) -> Option<Self> {
        let (topic_id, partition) = parse_name(name)?;
        let path = dir.path().join(name);
        let fs = dir.fs().as_ref();
        let files = fs.list(&path).unwrap_or_default();
        let bytes = files.iter().filter(|file| file.name.ends_with(".log")).map(|file| file.stat.len).sum();
        Some(Self { topic_id, partition, bytes, dir: Arc::clone(dir), note: Note::read(fs, &path), path })
    }

    /// Whether an operator has removed the directory. Renaming it would look like a failure of the disk.
    fn is_gone(&self) -> bool {
        matches!(self.dir.fs().stat(&self.path), Ok(None))
    }

    /// Gives the directory another name, which is durable after the next sync of its log directory.
    fn rename(&mut self, name: &str) -> Result<(), LogError> {
        self.dir.check()?;
        let to = self.dir.path().join(name);
        self.dir.fail_on_error(self.dir.fs().rename(&self.path, &to).describe("rename", &self.path))?;
        self.path = to;
        Ok(())
    }
}

impl LogManager {
    /// Flushes and closes the log of a partition of the topic `topic_id`, and durably moves it to the trash.
    /// `evidence` is one line that is stored with it. The broker passes its position in the metadata, by
    /// which it later decides whether the log may be erased.
    pub fn move_to_trash(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        evidence: &str,
    ) -> Result<TrashedLog, ManagerError> {
        let log = self.get(partition).ok_or_else(|| ManagerError::Unknown(partition.clone()))?;
        let has_records = log.log_end_offset() > Offset::ZERO;
        // Errors are ignored here: a full disk must not prevent the move. A failed disk makes the rename
        // fail.
        _ = log.release();
        let note = Note::of(&log, evidence);
        _ = note.write(self.fs.as_ref(), &log.dir.path(), has_records);
        let mut path = PathBuf::new();
        self.take_away(partition, &ending(topic_id), |_, renamed| path = renamed)?;
        let trashed = TrashedLog {
            topic_id,
            partition: partition.clone(),
            path,
            bytes: log.size_bytes(),
            dir: Arc::clone(log.log_dir()),
            note: Some(note),
        };
        self.remember_trashed(trashed.clone());
        Ok(trashed)
    }

    /// The topics that have logs in the trash.
    pub fn trashed_topics(&self) -> Vec<TopicId> {
        let mut topics: Vec<_> = self.trash.lock().keys().map(|(topic, _)| *topic).collect();
        topics.dedup();
        topics
    }

    pub fn trashed_logs(&self, topic: TopicId) -> Vec<TrashedLog> {
        let all = (topic, PartitionId(i32::MIN))..=(topic, PartitionId(i32::MAX));
        self.trash.lock().range(all).flat_map(|(_, logs)| logs).cloned().collect()
    }

    pub fn is_in_trash(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.trash.lock().contains_key(&(topic, partition))
    }

    /// The size of the logs in the trash of one log directory, by topic. Topics without a log there are left
    /// out.
    pub fn trash_bytes(&self, dir: &Path) -> BTreeMap<TopicId, u64> {
        let mut sizes = BTreeMap::new();
        for log in
            self.trash.lock().values().flatten().filter(|log| log.dir.path().as_os_str() == dir.as_os_str())
        {
            *sizes.entry(log.topic_id).or_default() += log.bytes;
        }
        sizes
    }

    /// Durably deletes a log of the trash. The next [`tick`](Self::tick) removes its files.
    pub fn erase_trashed(&self, log: &TrashedLog, now: Timestamp) -> Result<(), LogError> {
        if !log.is_gone() {
            self.delete_copy(&log.dir, &log.partition, &log.path, (now, 0))?;
        }
        self.forget_trashed(log);
        Ok(())
    }

    /// Renames a log of the trash to `-stray`, like [`set_aside`](Self::set_aside). Returns the new path.
    pub fn set_trashed_aside(&self, log: &TrashedLog) -> Result<PathBuf, LogError> {
        let mut stray = log.clone();
        if !log.is_gone() {
            stray.rename(&name_out_of_the_way(&log.partition, STRAY))?;
            log.dir.sync()?;
            self.note_stray(stray.path.clone());
        }
        self.forget_trashed(log);
        Ok(stray.path)
    }

    pub(super) fn remember_trashed(&self, log: TrashedLog) {
        self.trash.lock().entry((log.topic_id, log.partition.partition)).or_default().push(log);
    }

    fn forget_trashed(&self, log: &TrashedLog) {
        let key = (log.topic_id, log.partition.partition);
        let mut trash = self.trash.lock();
        let Some(logs) = trash.get_mut(&key) else { return };
        logs.retain(|other| other.path != log.path);
        if logs.is_empty() {
            trash.remove(&key);
        }
    }
}

/// The end of a directory's name. It has the topic's id, so that the log is found even without its files.
fn ending(topic_id: TopicId) -> String {
    format!("-{}{TRASH}", Uuid::from_bytes(topic_id.0).simple())
}

fn parse_name(name: &str) -> Option<(TopicId, TopicPartition)> {
    let (rest, topic_id) = name.strip_suffix(TRASH)?.rsplit_once('-')?;
    let (partition, _) = rest.rsplit_once('.')?;
    Some((TopicId(Uuid::try_parse(topic_id).ok()?.into_bytes()), TopicPartition::parse_dir_name(partition)?))
}

/// Whether one of `names` is a directory of `partition` in the trash.
pub(super) fn was_trashed(partition: &TopicPartition, names: &BTreeSet<String>) -> bool {
    let example = name_out_of_the_way(partition, &ending(TopicId::ZERO));
    let stem = example.rfind('.').map_or("", |dot| &example[..=dot]);
    let mut similar = names.range(stem.to_owned()..).take_while(|name| name.starts_with(stem));
    similar.any(|name| name.ends_with(TRASH))
}

/// Removes the note of a log that is open again. A note that stays is ignored, and replaced at the next move.
fn remove_note(fs: &dyn LogFs, log_path: &Path) {
    _ = fs.remove_file(&log_path.join(note::FILE));
}
