//! Copies the files of a log to another log directory while the log is in use.
//!
//! The copy is made in passes. Each pass adds what was appended to the segments since the previous one, and
//! starts again with every file that has changed in another way. So truncation, retention, compaction and
//! repair need not know about a move. The [switch](super::move_switch) makes the last pass while the log
//! cannot change.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{Offset, Timestamp, TopicPartition};
use uuid::Uuid;

use super::LogManager;
use super::deletion::NAME_LEN_MAX;
use super::move_recovery::FUTURE;
use crate::disk::fs::{LogFile, OpenMode, read_exact_at, write_all_at};
use crate::disk::log_dir::LogDir;
use crate::disk::names::{Ending, FileKind, segment_file_name};
use crate::disk::partition_dir::ChangedFiles;
use crate::disk::room::check_fit;
use crate::error::{Describe as _, LogError, StorageError};
use crate::log::Log;
use crate::segment::{Segment, floor_segment};

const BUFFER_BYTES: u64 = 1 << 20;

/// Why a move cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("the name of the copy's directory would be too long")]
    NameTooLong,
    #[error("{0} is not another log directory in service")]
    NoSuchDirectory(PathBuf),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// How far a copy has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MoveProgress {
    /// Bytes of segments in the copy.
    pub size_bytes: u64,
    /// The copy has the records below this offset, and at most one index interval more.
    pub end_offset: Offset,
}

/// The result of [`LogMove::copy`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MoveStep {
    pub bytes: u64,
    /// A pass has ended, so it is time to try [`LogManager::switch`].
    pub ends_pass: bool,
}

/// The move of a log to another directory. It must end with [`LogManager::end_move`], or the next start
/// continues it.
#[derive(Debug)]
pub struct LogMove {
    pub(super) log: Arc<Log>,
    pub(super) target: Arc<LogDir>,
    /// The directory of the copy.
    pub(super) path: PathBuf,
    /// `None` before the first pass.
    changed: Option<Arc<ChangedFiles>>,
    /// The files in the copy, each with the number of its bytes that are valid and durable.
    copied: BTreeMap<String, u64>,
    /// The rest of this pass: files, and the lengths that they must get.
    pending: VecDeque<(String, u64)>,
}

impl LogManager {
    /// Whether a partition's name leaves room for the suffix of a copy's directory.
    pub fn can_name_copy(partition: &TopicPartition) -> bool {
        future_name(partition).len() <= NAME_LEN_MAX
    }

    /// Durably begins to move `log` to the log directory `to`. Copies nothing yet.
    pub fn begin_move(&self, log: &Arc<Log>, to: &Path) -> Result<LogMove, MoveError> {
        if !Self::can_name_copy(log.partition()) {
            return Err(MoveError::NameTooLong);
        }
        let target = self.managed_at(to).filter(|target| !Arc::ptr_eq(&target.dir, log.log_dir()));
        let target = &target.ok_or_else(|| MoveError::NoSuchDirectory(to.to_owned()))?.dir;
        let begun = LogMove::new(log, target, target.path().join(future_name(log.partition())));
        begun.create()?;
        Ok(begun)
    }

    /// The moves that were in progress when the node stopped. They copy everything again.
    pub fn take_interrupted_moves(&self) -> Vec<LogMove> {
        std::mem::take(&mut self.interrupted.lock())
    }

    /// Ends a move, whether it is complete, cancelled or has failed. Of the log's two places, the one that is
    /// not in use loses its files and its checkpoint entries.
    ///
    /// # Errors
    /// Errors of the disk. The next start then continues a cancelled move.
    pub fn end_move(&self, ended: LogMove, now: Timestamp) -> Result<(), LogError> {
        let LogMove { log, target, path, .. } = ended;
        let partition = log.partition();
        if !Arc::ptr_eq(log.log_dir(), &target) && target.check().is_ok() {
            self.delete_copy(&target, partition, &path, (now, 0))?;
        }
        // A hung disk is left alone. Its stale entries do no harm: a log that comes there replaces them.
        for managed in self.dirs.iter().filter(|managed| !managed.dir.is_avoided()) {
            let forgotten = managed.dir.forget_offsets(|stored| {
                let is_here = self.get(partition).is_some_and(|log| Arc::ptr_eq(log.log_dir(), &managed.dir));
                let is_kept =
                    managed.unopened.contains(partition) || managed.switching.lock().contains(partition);
                let is_stale = stored.0.contains_key(partition) && !is_here && !is_kept;
                is_stale.then(|| partition.clone()).into_iter().collect()
            });
            match forgotten {
                Err(LogError::Storage(error)) if !error.is_full() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

fn future_name(partition: &TopicPartition) -> String {
    format!("{partition}.{}{FUTURE}", Uuid::new_v4().simple())
}

impl LogMove {
    pub(super) fn new(log: &Arc<Log>, target: &Arc<LogDir>, path: PathBuf) -> Self {
        Self {
            log: Arc::clone(log),
            target: Arc::clone(target),
            path,
            changed: None,
            copied: BTreeMap::new(),
            pending: VecDeque::new(),
        }
    }

    /// Whether a move copies the files of `log`. Compaction should wait, or the copy may never end.
    pub fn is_copying(log: &Log) -> bool {
        log.dir.is_watched()
    }

    fn create(&self) -> Result<(), LogError> {
        self.check()?;
        self.on_target(self.target.fs().create_dir_all(&self.path).describe("create", &self.path))?;
        Ok(self.target.sync()?)
    }

    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The log directory to which the log moves.
    pub fn target(&self) -> &Arc<LogDir> {
        &self.target
    }

    /// Durably copies up to `bytes_max` more bytes. From the first call on, [`is_copying`](Self::is_copying)
    /// is true.
    ///
    /// # Errors
    /// The log is deleted, a directory has failed, a file is unreadable, or the rest does not fit into the
    /// target. The move must then be ended.
    pub fn copy(&mut self, bytes_max: u64) -> Result<MoveStep, LogError> {
        self.check()?;
        if self.pending.is_empty() {
            self.plan(false)?;
        }
        let bytes = self.copy_pending(bytes_max, false)?;
        Ok(MoveStep { bytes, ends_pass: self.pending.is_empty() })
    }

    pub fn progress(&self) -> MoveProgress {
        let end = self.log.log_end_offset();
        let segments = self.log.segments();
        let copied = |segment: &Segment| {
            let bytes = self.copied.get(&segment_file_name(segment.base_offset(), FileKind::Log));
            bytes.map_or(0, |bytes| segment.size().min(*bytes))
        };
        let incomplete = segments.iter().find(|segment| copied(segment) < segment.size());
        let end_offset = incomplete.map_or(end, |segment| {
            // An entry has the last offset of the batch at its position.
            let bytes = copied(segment);
            let entry = segment.offsets.floor(|entry| u64::from(entry.position) < bytes).ok().flatten();
            segment.base_offset().plus(entry.map_or(0, |entry| i64::from(entry.relative_offset)))
        });
        MoveProgress { size_bytes: segments.iter().map(|segment| copied(segment)).sum(), end_offset }
    }

    pub(super) fn check(&self) -> Result<(), LogError> {
        self.log.log_dir().check()?;
        self.target.check()?;
        match self.log.dir.is_deleted() {
            true => Err(LogError::Deleted(self.log.partition().clone())),
            false => Ok(()),
        }
    }

    /// Begins a pass, and returns how many of its bytes are those of segments. Only the last pass copies the
    /// small files, whose changes are not tracked.
    pub(super) fn plan(&mut self, is_last: bool) -> Result<u64, LogError> {
        let fs = self.target.fs();
        if self.changed.is_none() {
            self.changed = Some(self.log.dir.watch());
            let found = self.on_target(fs.list(&self.path).describe("list", &self.path))?;
            self.copied.extend(found.into_iter().map(|entry| (entry.name, 0)));
        }
        // Take the changes first: a later one makes the next pass copy its file again.
        let changed = self.changed.as_ref().map(|changed| std::mem::take(&mut *changed.lock()));
        let wanted = self.source_files(is_last)?;
        let is_valid = |name: &String, copied: u64| {
            let file = FileKind::parse_name(name);
            let is_unchanged = file.zip(changed.as_ref()).is_some_and(|(file, all)| !all.contains(&file));
            is_unchanged && copied > 0 && wanted.get(name).is_some_and(|len| copied <= *len)
        };
        let outdated: Vec<_> = self.copied.extract_if(.., |name, copied| !is_valid(name, *copied)).collect();
        for (name, _) in outdated.iter().filter(|(name, _)| !wanted.contains_key(name)) {
            let path = self.path.join(name);
            match fs.remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => self.on_target(removed.describe("remove", &path))?,
            }
        }
        self.pending = wanted.into_iter().filter(|(name, len)| self.copied.get(name) != Some(len)).collect();
        let mut all_bytes = 0;
        let mut segment_bytes = 0;
        for (name, len) in &self.pending {
            let left = len - *self.copied.entry(name.clone()).or_default();
            all_bytes += left;
            segment_bytes += if name.ends_with(FileKind::Log.suffix()) { left } else { 0 };
        }
        check_fit(fs.as_ref(), self.target.path(), all_bytes)?;
        Ok(segment_bytes)
    }

    /// The files that the copy must have, with their lengths.
    fn source_files(&self, is_last: bool) -> Result<BTreeMap<String, u64>, LogError> {
        let segments = self.log.segments();
        let path = self.log.dir.path();
        let entries = self.log.dir.fs().list(&path).describe("list", &path)?;
        let files = entries.into_iter().filter(|entry| !entry.stat.is_dir).filter_map(|entry| {
            let len = match FileKind::parse_name(&entry.name) {
                Some((base_offset, FileKind::Log)) => {
                    // Bytes past the published size may be those of a write that fails.
                    let segment = &segments[floor_segment(&segments, base_offset)];
                    (segment.base_offset() == base_offset).then(|| segment.size().min(entry.stat.len))?
                }
                Some(_) => entry.stat.len,
                None => {
                    let leftovers = [Ending::CLEANED, Ending::SWAP, Ending::DELETED, ".tmp"];
                    let is_leftover = leftovers.iter().any(|suffix| entry.name.ends_with(suffix));
                    (is_last && !is_leftover).then_some(entry.stat.len)?
                }
            };
            Some((entry.name, len))
        });
        Ok(files.collect())
    }

    /// Continues the pass for at most `bytes_max` bytes, and returns their number.
    pub(super) fn copy_pending(&mut self, bytes_max: u64, is_last: bool) -> Result<u64, LogError> {
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some((name, len)) = self.pending.pop_front()
        {
            let start = self.copied.get(&name).copied().unwrap_or(0);
            let end = len.min(start.saturating_add(bytes_max - bytes));
            match self.copy_range(&name, start, end) {
                Ok(()) => {
                    bytes += end - start;
                    self.copied.insert(name.clone(), end);
                    if end < len {
                        self.pending.push_front((name, len));
                    }
                }
                // It was truncated or removed since the pass began.
                Err(LogError::Storage(error)) if !is_last && is_gone(&error) => {
                    self.copied.insert(name, 0);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(bytes)
    }

    fn copy_range(&self, name: &str, start: u64, end: u64) -> Result<(), LogError> {
        let fs = self.target.fs();
        let from = self.log.dir.file(name);
        let source = fs.open(&from, OpenMode::Read).describe("open", &from)?;
        let to = self.path.join(name);
        let mode = if start == 0 { OpenMode::Truncate } else { OpenMode::Write };
        let copy = self.on_target(fs.open(&to, mode).describe("open", &to))?;
        let written = self.transfer((source.as_ref(), &from), (copy.as_ref(), &to), start..end);
        // Also after an error: only this handle reports that its bytes were lost.
        self.target.fail_on_error(copy.sync_data().describe("sync", &to))?;
        written
    }

    fn transfer(
        &self,
        (source, from): (&dyn LogFile, &Path),
        (copy, to): (&dyn LogFile, &Path),
        range: std::ops::Range<u64>,
    ) -> Result<(), LogError> {
        let mut buffer = vec![0; (range.end - range.start).min(BUFFER_BYTES) as usize];
        for position in range.clone().step_by(BUFFER_BYTES as usize) {
            let part = &mut buffer[..(range.end - position).min(BUFFER_BYTES) as usize];
            read_exact_at(source, part, position).describe("read", from).inspect_err(|error| {
                // Have the segment examined. A repair from another replica then lets the next move succeed.
                if let Some((base_offset, _)) = FileKind::parse_path(from).filter(|_| !is_gone(error)) {
                    self.log.suspect(base_offset);
                }
            })?;
            self.target.take_room(part.len() as u64)?;
            self.on_target(write_all_at(copy, part, position).describe("write", to))?;
        }
        Ok(())
    }

    /// Fails if the copy lacks bytes of a segment that are not known to be damaged. The log may still serve
    /// them from an open file that was removed.
    pub(super) fn check_complete(&self) -> Result<(), LogError> {
        let segments = self.log.segments();
        for (i, segment) in segments.iter().enumerate() {
            let name = segment_file_name(segment.base_offset(), FileKind::Log);
            let end = segments.get(i + 1).map_or(self.log.log_end_offset(), |next| next.base_offset());
            let is_short = self.copied.get(&name).copied().unwrap_or(0) < segment.size();
            if is_short && !self.log.is_damaged_in(segment.base_offset(), end) {
                segment.condition.suspect();
                let reason = "it was removed or shortened".to_owned();
                return Err(LogError::Damaged { path: segment.log().path(), reason });
            }
        }
        Ok(())
    }

    /// An error other than a full disk ends the service of the target.
    pub(super) fn on_target<T>(&self, result: Result<T, StorageError>) -> Result<T, LogError> {
        self.target.fail_on_disk_error(result.map_err(LogError::from))
    }
}

fn is_gone(error: &StorageError) -> bool {
    matches!(error.source.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
}
