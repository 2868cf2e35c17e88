//! The journal of a log directory: one sync makes small appends to many logs durable.
//!
//! A small flush copies the new bytes of its segment into the journal, and syncs only the journal. The
//! segment is synced later. After a crash, [`replay`] writes the bytes to their segments again, before any
//! log is opened. Each write to the journal is one *frame*, which may have bytes of many logs.
//!
//! A *reset* syncs all segments with bytes in the journal and then empties it. That happens when it is full,
//! and before such a segment is truncated, replaced or deleted, because a replay would undo that change
//! (`journal-reset-order`). A journal with many segments [reclaims](reclaim) its oldest frames before it is full.
//! The file keeps its length, so that later syncs only overwrite blocks and need not update the file system's
//! metadata. Dropped frames are overwritten with zeros later, since they may hold records that have been erased
//! from their logs.
//!
//! The file is extended in a few large steps ahead of its frames, and a second file records that length. So a
//! journal that was shortened or removed differs from one whose last write a power cut has torn.

mod format;
mod reclaim;
mod replay;
mod ring;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_types::{PartitionId, mutant};
use parking_lot::{FairMutex, FairMutexGuard};

use self::format::{Laps, Salt};
use crate::disk::cached_file::CachedFile;
use crate::disk::fs::{LogFile, OpenMode, replace_file, write_all_at};
use crate::disk::log_dir::LogDir;
use crate::disk::parallel::in_parallel;
use crate::error::{Describe as _, LogError, StorageError};
use crate::flush::state::FlushedTail;

pub(crate) use format::{Entry, Frame};
pub use reclaim::OldFrames;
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
    /// All its segments must be synced to make room, so that must be rare. The file therefore grows by
    /// `unsynced_bytes_max` for each segment, up to this size. A replay reads all of it into memory.
    pub grown_bytes_max: u64,
    /// A larger flush syncs its segment. The default has room for five of the clients' default batches.
    pub flush_bytes_max: u64,
    /// A segment is synced each time it has grown by this much, which keeps the sync short, and a reset too.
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
    /// Fair, because steady flushes hold it for one sync after the other.
    state: FairMutex<State>,
    /// Set while a reset syncs the segments. It is quicker for a flush to sync its own than to wait for all.
    is_resetting: AtomicBool,
}

/// Segment files by their address in memory.
type Segments = HashMap<usize, Arc<CachedFile>, foldhash::fast::FixedState>;

#[derive(Debug, Default)]
struct State {
    /// `None` until the first write.
    file: Option<OpenFile>,
    /// The segments of the frames that are being reclaimed.
    reclaimed_segments: Segments,
    /// The segments of all other frames.
    segments: Segments,
}

impl State {
    fn has(&self, segment: &Arc<CachedFile>) -> bool {
        [&self.segments, &self.reclaimed_segments].iter().any(|known| known.contains_key(&address(segment)))
    }

    fn all_segments(&self) -> impl Iterator<Item = &Arc<CachedFile>> {
        let only_reclaimed =
            self.reclaimed_segments.iter().filter(|(key, _)| !self.segments.contains_key(key));
        self.segments.iter().chain(only_reclaimed).map(|(_, segment)| segment)
    }
}

#[derive(Debug)]
struct OpenFile {
    handle: Arc<dyn LogFile>,
    /// These agree with the header on disk.
    laps: Laps,
    /// What [`LENGTH_FILE`] has; 0 without that file.
    len: u64,
    /// Below this position, the bytes outside of `laps` may be left from earlier frames.
    stale_end: u64,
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
                state: FairMutex::default(),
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

    /// Whether the journal takes the flush that extends a segment of `partition` from `tail` to `size` bytes.
    pub(crate) fn takes(&self, partition: PartitionId, tail: &FlushedTail, size: u64) -> bool {
        let JournalLimits { flush_bytes_max, unsynced_bytes_max, .. } = self.limits;
        let flush_bytes_max = flush_bytes_max.min(self.dir.volume().limits().journal_bytes);
        // The replicas of a partition sync at the same sizes, so that a producer waits once and not for each. Partitions
        // that grow alike sync at different ones (Fibonacci hashing), or they would all wait for the disk together.
        let shift = u64::from(partition.0.cast_unsigned()) * (unsynced_bytes_max * 618 / 1_000);
        let stretch = |position: u64| (position + shift) / unsynced_bytes_max;
        size.checked_sub(tail.flushed_bytes).is_some_and(|len| len <= flush_bytes_max)
            && stretch(size) == stretch(tail.synced_bytes)
    }

    pub(crate) fn limits(&self) -> &JournalLimits {
        &self.limits
    }

    fn capacity(&self, state: &State) -> u64 {
        self.limits.capacity(state.segments.len().max(state.reclaimed_segments.len()))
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
        let laps = match &mut state.file {
            Some(file) => file.laps,
            missing => missing.insert(self.create()?).laps,
        };
        if frame.len() > laps.room_in_lap(self.capacity(state)) {
            if frame.len() > laps.room_in_next_lap() {
                return Ok(WriteOutcome::Full);
            }
            self.replace_laps(state, laps.with_next_lap(Salt::random()))?;
        }
        let Some(file) = &mut state.file else { return Ok(WriteOutcome::Full) };
        let position = file.laps.current.end;
        let bytes = frame.finish(file.laps.current.salt, position);
        let end = position + bytes.len() as u64;
        if end > file.len {
            file.len = self.extend(file.handle.as_ref(), end)?;
        }
        let written = write_all_at(file.handle.as_ref(), bytes, position).describe("write", &self.path);
        written.inspect_err(|_| file.stale_end = file.stale_end.max(end))?;
        self.dir.volume().measure(end - position, || self.sync(file.handle.as_ref()))?;
        file.laps.current.end = end;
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
        let laps = Laps::empty(Salt::random());
        self.write_header(handle.as_ref(), &laps)?;
        self.dir.fail_on_error(fs.sync_dir(parent).describe("sync", parent))?;
        Ok(OpenFile { handle, laps, len: 0, stale_end: 0 })
    }

    fn write_header(&self, file: &dyn LogFile, laps: &Laps) -> Result<(), StorageError> {
        write_all_at(file, &format::header(laps), 0).describe("write", &self.path)?;
        self.sync(file)
    }

    /// Durably changes which frames a replay reads. The segments of those that `laps` lacks must be synced. On a full
    /// disk, this may close the journal.
    fn replace_laps(&self, state: &mut State, laps: Laps) -> Result<(), StorageError> {
        let Some(file) = &mut state.file else { return Ok(()) };
        match self.write_header(file.handle.as_ref(), &laps) {
            Ok(()) => {
                file.stale_end = file.stale_end.max(file.laps.highest_end());
                file.laps = laps;
                Ok(())
            }
            // A copy-on-write file system needs space even to overwrite.
            Err(error) if error.is_full() && self.dir.check().is_ok() => self.close_locked(state),
            Err(error) => Err(self.dir.fail(error)),
        }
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
        let is_quick = state.all_segments().filter(|file| file.is_dirty()).nth(SYNC_THREADS).is_none();
        if is_quick { self.reset_locked(&mut state) } else { Ok(()) }
    }

    /// Makes sure that a replay does not write to `segment`. Durable on return.
    pub(crate) fn release(&self, segment: &Arc<CachedFile>) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if state.has(segment) { self.reset_locked(&mut state) } else { Ok(()) }
    }

    fn reset_locked(&self, state: &mut State) -> Result<(), StorageError> {
        if state.file.as_ref().is_none_or(|file| file.laps.is_unused()) {
            return Ok(());
        }
        self.is_resetting.store(true, Ordering::Relaxed);
        let synced = self.sync_segments(state.all_segments(), SYNC_THREADS);
        self.is_resetting.store(false, Ordering::Relaxed);
        synced?;
        self.replace_laps(state, Laps::empty(Salt::random()))?;
        state.segments.clear();
        state.reclaimed_segments.clear();
        Ok(())
    }

    fn sync_segments<'a>(
        &self,
        segments: impl Iterator<Item = &'a Arc<CachedFile>>,
        threads: usize,
    ) -> Result<(), StorageError> {
        if !mutant!("journal-emptied-before-sync") {
            let synced = in_parallel(segments.collect(), threads, |file| file.sync());
            synced.into_iter().try_for_each(|(_, result)| result)?;
        }
        // After another thread's sync has failed, the journal may have the only copy of the bytes.
        self.dir.check().map_err(io::Error::other).describe("reset", &self.path)
    }

    /// Overwrites what is left of dropped frames. A replay ignores those frames and a start removes the file, so this
    /// syncs only to keep each flush from waiting for all the zeros.
    pub fn erase_old_frames(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let mut end = state.file.as_mut().map_or(0, |file| std::mem::take(&mut file.stale_end));
        while let Some(file) = &mut state.file
            && let Some(free) = file.laps.last_free_range(end.min(file.len))
        {
            let start = free.end.saturating_sub(ERASE_LEN).max(free.start);
            let zeros = vec![0; (free.end - start) as usize];
            match write_all_at(file.handle.as_ref(), &zeros, start).describe("write", &self.path) {
                Ok(()) => end = start,
                Err(error) if error.is_full() => {
                    file.stale_end = file.stale_end.max(end);
                    break;
                }
                Err(error) => return Err(self.dir.fail(error)),
            }
            self.sync(file.handle.as_ref())?;
            FairMutexGuard::bump(&mut state);
        }
        Ok(())
    }

    /// Syncs all segments with bytes in the journal, and removes its file. A later write creates it again.
    pub fn close(&self) -> Result<(), StorageError> {
        self.close_locked(&mut self.state.lock())
    }

    fn close_locked(&self, state: &mut State) -> Result<(), StorageError> {
        self.sync_segments(state.all_segments(), SYNC_THREADS)?;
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
