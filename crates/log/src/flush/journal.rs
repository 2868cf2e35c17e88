//! The journal of a log directory: one sync makes small appends to many logs durable.
//!
//! A small flush copies the new bytes of its segment into the journal, and syncs only the journal. The
//! segment is synced later. After a crash, [`replay`] writes the bytes to their segments again, before any
//! log is opened. Each write to the journal is one *frame*, which may have bytes of many logs.
//!
//! A *reset* syncs all segments with bytes in the journal and then empties it. That happens when it is full,
//! and before such a segment is truncated, replaced or deleted, because a replay would undo that change
//! (`journal-reset-order`). The file keeps its length, so that later syncs only overwrite blocks and need not
//! update the file system's metadata. The frames from before a reset are overwritten with zeros later, since
//! they may hold records that have been erased from their logs.
//!
//! The file is extended in a few large steps ahead of its frames, and a second file records that length. So a
//! journal that was shortened or removed differs from one whose last write a power cut has torn.

mod format;
mod preparation;
mod replay;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_types::mutant;
use parking_lot::Mutex;

use self::format::{HEADER_LEN, Salt};
use crate::disk::cached_file::CachedFile;
use crate::disk::fs::{LogFile, OpenMode, replace_file, write_all_at};
use crate::disk::log_dir::LogDir;
use crate::disk::parallel::in_parallel;
use crate::error::{Describe as _, LogError, StorageError};

pub(crate) use format::{Entry, Frame};
pub use replay::JournalReplay;

/// The journal's name in its log directory. It exists only while the directory is in use, and after a crash.
pub const JOURNAL_FILE: &str = "append-journal";

/// The file with a length that the journal durably has. It is written after the journal, and removed before
/// it.
pub(crate) const LENGTH_FILE: &str = "append-journal-length";
/// The journal is extended to this many times the bytes that it needs ...
const GROWTH_FACTOR: u64 = 8;
/// ... and at least to this length.
const FIRST_LEN: u64 = 64 << 10;

/// How many bytes of old frames are erased between two flushes.
const ERASE_LEN: u64 = 1 << 20;
/// How many segments a reset or a replay syncs at once.
const SYNC_THREADS: usize = 8;
/// How often a write that waits for the journal checks whether a reset has begun.
const RESET_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Decides which flushes use the journal. It writes their bytes twice, which pays only for small ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalLimits {
    /// The size of the file while it has bytes of few segments.
    pub file_bytes_max: u64,
    /// A reset of many segments delays all producers, so it must be rare. The file therefore grows by
    /// `unsynced_bytes_max` for each segment, up to this size. A replay reads all of it into memory.
    pub grown_bytes_max: u64,
    /// A larger flush syncs its segment. The default has room for five of the clients' default batches.
    pub flush_bytes_max: u64,
    /// A segment is synced whenever its size passes a multiple of this, which keeps the sync short, and a reset too.
    /// The replicas of a partition thus sync at the same time, so that a producer waits once and not for each.
    pub unsynced_bytes_max: u64,
}

impl JournalLimits {
    /// The size of a full journal that has bytes of so many segments.
    fn capacity(&self, segments: usize) -> u64 {
        self.unsynced_bytes_max
            .saturating_mul(segments as u64)
            .min(self.grown_bytes_max)
            .max(self.file_bytes_max)
    }
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self {
            file_bytes_max: 8 << 20,
            grown_bytes_max: 64 << 20,
            flush_bytes_max: 128 << 10,
            unsynced_bytes_max: 512 << 10,
        }
    }
}

/// The journal of one log directory.
#[derive(Debug)]
pub struct Journal {
    dir: Arc<LogDir>,
    path: PathBuf,
    limits: JournalLimits,
    /// Held throughout a write or a reset. Taken after the locks of logs, never before them.
    state: Mutex<State>,
    /// Set while a reset syncs the segments. It is quicker for a flush to sync its own than to wait for all.
    is_resetting: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// `None` until the first write.
    file: Option<OpenFile>,
    /// The segment files with bytes in the journal, by their address in memory.
    segments: HashMap<usize, Arc<CachedFile>, foldhash::fast::FixedState>,
    preparation: Preparation,
}

/// How far the segments have been synced ahead of the next reset.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Preparation {
    #[default]
    NotBegun,
    Running,
    /// A reset is as short as it gets, so the journal counts as full.
    Done,
}

#[derive(Debug)]
struct OpenFile {
    handle: Arc<dyn LogFile>,
    salt: Salt,
    /// The position of the next frame.
    end: u64,
    /// What [`LENGTH_FILE`] has; 0 without that file.
    len: u64,
    /// The bytes from `end` to here may be left from earlier frames.
    used_end: u64,
}

/// The result of [`Journal::write`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteOutcome {
    Durable,
    /// The journal or its disk is full, or a reset is in progress. Nothing was written.
    Full,
}

impl Journal {
    /// Replays and removes the journal that a crash has left in `dir`, and returns an empty one. Must be
    /// called before the logs of the directory are opened.
    pub fn open(dir: &Arc<LogDir>, limits: JournalLimits) -> Result<(Arc<Self>, JournalReplay), LogError> {
        Self::open_noting_loss(dir, limits, || Ok(()))
    }

    /// Like [`open`](Self::open), and calls `note_loss` before a damaged journal is removed.
    pub(crate) fn open_noting_loss(
        dir: &Arc<LogDir>,
        limits: JournalLimits,
        note_loss: impl FnOnce() -> Result<(), LogError>,
    ) -> Result<(Arc<Self>, JournalReplay), LogError> {
        let replayed = replay::replay(dir.fs().as_ref(), dir.path())?;
        if replayed.is_damaged {
            note_loss()?;
        }
        Self::discard(dir)?;
        let path = dir.path().join(JOURNAL_FILE);
        Ok((
            Arc::new(Self {
                dir: Arc::clone(dir),
                path,
                limits,
                state: Mutex::default(),
                is_resetting: AtomicBool::new(false),
            }),
            replayed,
        ))
    }

    /// Durably removes the journal of `dir` without a replay.
    pub(crate) fn discard(dir: &LogDir) -> Result<(), StorageError> {
        for name in [LENGTH_FILE, JOURNAL_FILE] {
            let path = dir.path().join(name);
            match dir.fs().remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => dir.fail_on_error(removed.describe("remove", &path))?,
            }
            // Also if there is no file: a process that was killed may have removed it without this sync.
            dir.fail_on_error(dir.fs().sync_dir(dir.path()).describe("sync", dir.path()))?;
        }
        Ok(())
    }

    pub(crate) fn dir(&self) -> &LogDir {
        &self.dir
    }

    pub(crate) fn limits(&self) -> &JournalLimits {
        &self.limits
    }

    /// Appends `frame`, which has bytes of `segments`, and syncs the journal.
    pub(crate) fn write<'a>(
        &self,
        frame: &mut Frame,
        segments: impl Iterator<Item = &'a Arc<CachedFile>>,
    ) -> Result<WriteOutcome, LogError> {
        let mut state = loop {
            match self.state.try_lock_for(RESET_CHECK_INTERVAL) {
                Some(state) => break state,
                None if self.is_resetting.load(Ordering::Relaxed) => return Ok(WriteOutcome::Full),
                None => {}
            }
        };
        self.dir.check()?;
        match self.append(&mut state, frame) {
            Ok(WriteOutcome::Durable) => {}
            Ok(WriteOutcome::Full) => return Ok(WriteOutcome::Full),
            Err(error) if error.is_full() && self.dir.check().is_ok() => return Ok(WriteOutcome::Full),
            Err(error) => return Err(self.dir.fail(error).into()),
        }
        for segment in segments {
            state.segments.entry(address(segment)).or_insert_with(|| Arc::clone(segment));
        }
        Ok(WriteOutcome::Durable)
    }

    fn append(&self, state: &mut State, frame: &mut Frame) -> Result<WriteOutcome, StorageError> {
        let file = match &mut state.file {
            Some(file) => file,
            missing => missing.insert(self.create()?),
        };
        let bytes = frame.finish(file.salt, file.end);
        let end = file.end + bytes.len() as u64;
        if end > self.limits.capacity(state.segments.len()) || state.preparation == Preparation::Done {
            return Ok(WriteOutcome::Full);
        }
        if end > file.len {
            file.len = self.extend(file.handle.as_ref(), end)?;
        }
        file.used_end = file.used_end.max(end);
        write_all_at(file.handle.as_ref(), bytes, file.end).describe("write", &self.path)?;
        self.sync(file.handle.as_ref())?;
        file.end = end;
        Ok(WriteOutcome::Durable)
    }

    /// Durably extends `file` to at least `needed` bytes, and records the new length, which it returns.
    fn extend(&self, file: &dyn LogFile, needed: u64) -> Result<u64, StorageError> {
        let JournalLimits { file_bytes_max, grown_bytes_max, .. } = self.limits;
        let len_max = if needed > file_bytes_max { grown_bytes_max } else { file_bytes_max };
        let len = (needed * GROWTH_FACTOR).max(FIRST_LEN).min(len_max);
        // An earlier attempt that failed on a full disk may have left the file longer than that.
        let len = len.max(file.len().describe("stat", &self.path)?);
        file.set_len(len).describe("extend", &self.path)?;
        self.sync(file)?;
        let path = self.dir.path().join(LENGTH_FILE);
        replace_file(self.dir.fs().as_ref(), &path, format!("{len}\n").as_bytes())
            .describe("replace", &path)?;
        Ok(len)
    }

    fn create(&self) -> Result<OpenFile, StorageError> {
        let (fs, parent) = (self.dir.fs(), self.dir.path());
        let handle = fs.open(&self.path, OpenMode::Truncate).describe("create", &self.path)?;
        let file = self.start_over(handle, 0)?;
        self.dir.fail_on_error(fs.sync_dir(parent).describe("sync", parent))?;
        Ok(file)
    }

    /// Durably writes a header with a new salt, which invalidates all frames.
    fn start_over(&self, handle: Arc<dyn LogFile>, len: u64) -> Result<OpenFile, StorageError> {
        let salt = Salt::random();
        write_all_at(handle.as_ref(), &format::header(salt), 0).describe("write", &self.path)?;
        self.sync(handle.as_ref())?;
        Ok(OpenFile { handle, salt, end: HEADER_LEN, len, used_end: HEADER_LEN })
    }

    fn sync(&self, file: &dyn LogFile) -> Result<(), StorageError> {
        self.dir.fail_on_error(file.sync_data().describe("sync", &self.path))
    }

    /// Syncs all segments with bytes in the journal, and empties it.
    pub fn reset(&self) -> Result<(), StorageError> {
        self.reset_locked(&mut self.state.lock())
    }

    /// Like [`reset`](Self::reset), unless small flushes would have to wait for the syncs of many segments.
    pub(crate) fn reset_if_quick(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let is_quick = state.segments.values().filter(|file| file.is_dirty()).nth(SYNC_THREADS).is_none();
        if is_quick { self.reset_locked(&mut state) } else { Ok(()) }
    }

    /// Makes sure that a replay does not write to `segment`. Durable on return.
    pub(crate) fn release(&self, segment: &Arc<CachedFile>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if !state.segments.contains_key(&address(segment)) {
            return Ok(());
        }
        self.reset_locked(&mut state)
    }

    fn reset_locked(&self, state: &mut State) -> Result<(), StorageError> {
        if state.segments.is_empty() {
            return Ok(());
        }
        self.is_resetting.store(true, Ordering::Relaxed);
        let synced = self.sync_segments(state);
        self.is_resetting.store(false, Ordering::Relaxed);
        synced?;
        let Some(file) = state.file.take() else { return Ok(()) };
        match self.start_over(file.handle, file.len) {
            Ok(empty) => state.file = Some(OpenFile { used_end: file.used_end, ..empty }),
            // A copy-on-write file system needs space even to overwrite.
            Err(error) if error.is_full() && self.dir.check().is_ok() => Self::discard(&self.dir)?,
            Err(error) => return Err(self.dir.fail(error)),
        }
        state.segments.clear();
        state.preparation = Preparation::NotBegun;
        Ok(())
    }

    fn sync_segments(&self, state: &State) -> Result<(), StorageError> {
        if !mutant!("journal-emptied-before-sync") {
            let synced = in_parallel(state.segments.values().collect(), SYNC_THREADS, |file| file.sync());
            synced.into_iter().try_for_each(|(_, result)| result)?;
        }
        // After another thread's sync has failed, the journal may have the only copy of the bytes.
        self.dir.check().map_err(io::Error::other).describe("reset", &self.path)
    }

    /// Overwrites what is left of the frames from before the last reset. A replay ignores those frames and a start
    /// removes the file, so this syncs only to keep each flush from waiting for all the zeros.
    pub(crate) fn erase_old_frames(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        while let Some(file) = state.file.as_mut().filter(|file| file.used_end > file.end) {
            let start = file.used_end.saturating_sub(ERASE_LEN).max(file.end);
            let zeros = vec![0; (file.used_end - start) as usize];
            match write_all_at(file.handle.as_ref(), &zeros, start).describe("write", &self.path) {
                Ok(()) => file.used_end = start,
                Err(error) if error.is_full() => break,
                Err(error) => return Err(self.dir.fail(error)),
            }
            if start > file.end {
                self.sync(file.handle.as_ref())?;
                parking_lot::MutexGuard::bump(&mut state);
            }
        }
        Ok(())
    }

    /// Syncs all segments with bytes in the journal, and removes its file. A later write creates it again.
    pub fn close(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        self.sync_segments(&state)?;
        if state.file.is_some() {
            Self::discard(&self.dir)?;
        }
        *state = State::default();
        Ok(())
    }
}

fn address(file: &Arc<CachedFile>) -> usize {
    Arc::as_ptr(file).addr()
}
