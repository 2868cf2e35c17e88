//! Keeps track of *strays*: logs that belong to no replica, and were set aside under a name that ends with
//! `-stray` instead of being deleted. It also brings logs back into service: a stray that is needed after
//! all, and a log that has lost its `partition.metadata`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicPartition};

use super::deletion::{DELETED, name_out_of_the_way};
use super::{LogManager, ManagerError};
use crate::config::LogConfig;
use crate::damage::segment_list::SegmentList;
use crate::disk::checkpoint::{PARTITION_METADATA_FILE, read_topic_id, render_topic_id};
use crate::disk::fs::replace_file;
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::disk::names::FileKind;
use crate::error::{Describe as _, LogError};
use crate::log::Log;
use crate::recovery::{FlushPoint, OpenOptions};

/// Ends the name of a partition's directory that was set aside.
pub(super) const STRAY: &str = "-stray";
/// Names the topic of a saved tail, in the format of `partition.metadata`.
pub(super) const TAIL_OWNER_FILE: &str = "tail.metadata";

/// A log that was set aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stray {
    pub path: PathBuf,
    /// `None` if no file names the topic.
    pub topic_id: Option<TopicId>,
    /// The partition in the directory's name. A very long name is shortened.
    pub partition: Option<TopicPartition>,
    /// The size of its segments.
    pub bytes: u64,
    /// The base offset of its newest segment.
    last_base_offset: Offset,
}

/// The strays by the topic and the partition that they name. A saved tail has no topic here, since it must
/// never be brought back as a log.
pub(super) type Strays = BTreeMap<(Option<TopicId>, Option<PartitionId>), Vec<Stray>>;

impl Log {
    /// Whether this log is of `topic`; `None` if no file says so. Without `partition.metadata`, the checksums
    /// of the topic's id in other files decide.
    pub fn is_of_topic(&self, topic: TopicId) -> Option<bool> {
        if let Some(own) = self.topic_id() {
            return Some(own == topic);
        }
        let listed = self.flush.segment_list.lock().content.as_ref().and_then(|list| list.owner);
        if listed.is_some() {
            return Some(listed == SegmentList::owner_of(Some(topic), self.partition().partition));
        }
        let stored = self.dir.log_dir().offset_in(OffsetKind::Fingerprint, self.partition());
        (self.fingerprint_entry_of(Some(topic)) == Some(stored)).then_some(true)
    }
}

impl LogManager {
    /// The logs that are set aside. One that an operator has moved away is listed for a few more seconds.
    pub fn strays(&self) -> Vec<Stray> {
        self.strays.lock().values().flatten().cloned().collect()
    }

    /// The strays of the topics that are `wanted`, including the tails that were saved since the last tick.
    pub fn strays_of(&self, wanted: impl Fn(TopicId) -> bool) -> Vec<Stray> {
        for managed in &self.dirs {
            self.note_new_strays(&managed.dir);
        }
        self.strays
            .lock()
            .values()
            .flatten()
            .filter(|stray| stray.topic_id.is_some_and(&wanted))
            .cloned()
            .collect()
    }

    /// Durably deletes a stray. The next [`tick`](Self::tick) removes its files.
    pub fn erase_stray(&self, stray: &Stray, now: Timestamp) -> Result<(), LogError> {
        // An operator may have moved it away. Renaming it would then look like a failure of the disk.
        let is_gone = matches!(self.fs.stat(&stray.path), Ok(None));
        if let Some(managed) = stray.path.parent().and_then(|dir| self.managed_at(dir)).filter(|_| !is_gone) {
            let name = match &stray.partition {
                Some(partition) => name_out_of_the_way(partition, DELETED),
                None => format!("{}{DELETED}", uuid::Uuid::new_v4().simple()),
            };
            self.delete_dir(&managed.dir, &stray.path, &name, (now, 0))?;
        }
        for strays in self.strays.lock().values_mut() {
            strays.retain(|other| other.path.as_os_str() != stray.path.as_os_str());
        }
        Ok(())
    }

    /// Gives the log of `partition`, which names no topic, the id `topic`. Returns the log that replaces it.
    pub fn adopt(
        &self,
        partition: &TopicPartition,
        topic: TopicId,
        now: Timestamp,
    ) -> Result<Arc<Log>, ManagerError> {
        let log = self.get(partition).ok_or_else(|| ManagerError::Unknown(partition.clone()))?;
        let file = log.dir.file(PARTITION_METADATA_FILE);
        let text = render_topic_id(topic, partition.partition, false);
        replace_file(self.fs.as_ref(), &file, text.as_bytes())
            .describe("replace", &file)
            .map_err(LogError::from)?;
        log.release()?;
        // An open log keeps its id, so it is taken out of service like a stray, and opened again.
        let path = self.set_aside(partition)?;
        let _changing = self.changes.lock();
        let options = OpenOptions {
            flush_point: FlushPoint::Known(log.recovery_point()),
            log_start_offset: log.log_start_offset(),
            high_watermark: log.high_watermark(),
            ..self.options_for_stray(log.log_dir(), partition, topic, log.config(), now)
        };
        self.reopen(&path, options)
    }

    /// Makes the longest stray log of `partition` of `topic` its log again; `None` if there is no such stray.
    pub fn bring_back(
        &self,
        partition: &TopicPartition,
        topic: TopicId,
        config: Arc<LogConfig>,
        now: Timestamp,
    ) -> Result<Option<Arc<Log>>, ManagerError> {
        let strays = self.strays.lock().get(&(Some(topic), Some(partition.partition))).cloned();
        let exists = |stray: &Stray| !matches!(self.fs.stat(&stray.path), Ok(None));
        let strays = strays.into_iter().flatten().filter(exists);
        let Some(stray) = strays.max_by_key(|stray| (stray.last_base_offset, stray.bytes)) else {
            return Ok(None);
        };
        let _changing = self.changes.lock();
        self.check_unoccupied(partition)?;
        let managed =
            stray.path.parent().and_then(|dir| self.managed_at(dir)).ok_or(ManagerError::NoDirectory)?;
        self.forget_deleted(managed, partition)?;
        self.reopen(&stray.path, self.options_for_stray(&managed.dir, partition, topic, config, now))
            .map(Some)
    }

    /// The checkpoints have forgotten a stray log, so it is read completely.
    fn options_for_stray(
        &self,
        dir: &Arc<LogDir>,
        partition: &TopicPartition,
        topic: TopicId,
        config: Arc<LogConfig>,
        now: Timestamp,
    ) -> OpenOptions {
        OpenOptions {
            log_dir: Arc::clone(dir),
            partition: partition.clone(),
            topic_id: Some(topic),
            config,
            producers: self.options.producers,
            flush_point: FlushPoint::Lost,
            log_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            now,
        }
    }

    /// Gives the stray at `path` the name of its partition, and opens it. The caller holds `changes`.
    fn reopen(&self, path: &Path, options: OpenOptions) -> Result<Arc<Log>, ManagerError> {
        let managed = self.managed(&options.log_dir).ok_or(ManagerError::NoDirectory)?;
        let partition = options.partition.clone();
        let dir = &managed.dir;
        dir.check().map_err(LogError::from)?;
        let renamed = self.fs.rename(path, &dir.path().join(partition.to_string()));
        renamed.describe("rename", path).map_err(LogError::from)?;
        dir.sync().map_err(LogError::from)?;
        if let Some(strays) = self.strays.lock().get_mut(&(options.topic_id, Some(partition.partition))) {
            strays.retain(|stray| stray.path != path);
        }
        let (log, _) = Log::open(options)?;
        log.use_journal(&managed.journal);
        managed.log_count.fetch_add(1, Ordering::Relaxed);
        self.logs.write().insert(partition.clone(), Arc::clone(&log));
        // Without a recovery point, the next start would take damage for a torn write and truncate it.
        log.checkpoint()?;
        dir.raise_recovery_point(&partition, || log.recovery_point())?;
        Ok(log)
    }

    /// Adds the directory at `path` to the strays, if it has such a name. One that cannot be read counts too.
    pub(super) fn note_stray(&self, path: PathBuf) {
        let Some(stem) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(STRAY)) else { return };
        let name = stem.rsplit_once('.').and_then(|(name, _)| TopicPartition::parse_dir_name(name));
        let id_in = |file: &str| read_topic_id(self.fs.as_ref(), &path.join(file)).ok().flatten();
        let topic = id_in(PARTITION_METADATA_FILE);
        let topic_id = topic.or_else(|| id_in(TAIL_OWNER_FILE));
        let entries = self.fs.list(&path).unwrap_or_default();
        let mut stray =
            Stray { path, topic_id, partition: name.clone(), bytes: 0, last_base_offset: Offset::ZERO };
        for entry in entries {
            if let Some((base_offset, FileKind::Log)) = FileKind::parse_name(&entry.name) {
                stray.bytes += entry.stat.len;
                stray.last_base_offset.advance_to(base_offset);
            }
        }
        self.strays.lock().entry((topic, name.map(|name| name.partition))).or_default().push(stray);
    }

    fn note_new_strays(&self, dir: &LogDir) {
        let new = std::mem::take(&mut *dir.new_strays.lock());
        new.into_iter().for_each(|path| self.note_stray(path));
    }

    /// Notes the new strays of `dir`, and forgets those that are gone.
    pub(super) fn update_strays(&self, dir: &LogDir) {
        self.note_new_strays(dir);
        // The lock is not held during the calls, since the disk may hang.
        let mut gone: Vec<_> = self.strays().into_iter().map(|stray| stray.path).collect();
        gone.retain(|path| path.parent() == Some(dir.path()) && matches!(self.fs.stat(path), Ok(None)));
        gone.sort_unstable();
        self.strays.lock().retain(|_, strays| {
            strays.retain(|stray| gone.binary_search(&stray.path).is_err());
            !strays.is_empty()
        });
    }
}
