//! A file of a segment, which is opened when it is used and which the file cache may close.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_types::{Offset, Timestamp, mutant};
use parking_lot::Mutex;

use crate::disk::file_cache::{Closable, Closing};
use crate::disk::fs::descriptors::is_among_last;
use crate::disk::fs::{LogFile, OpenMode};
use crate::disk::names::{Ending, FileKind, segment_file_name};
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, StorageError};

/// One file of a segment, open or not.
#[derive(Debug)]
pub(crate) struct CachedFile {
    dir: Arc<PartitionDir>,
    base_offset: Offset,
    kind: FileKind,
    state: Mutex<FileState>,
    /// Held during a sync, so that a file found clean is known to be durable.
    syncing: Mutex<()>,
}

#[derive(Debug, Default)]
struct FileState {
    handle: Option<Arc<dyn LogFile>>,
    /// Whether the file was used since the file cache last considered closing it.
    used: bool,
    /// Written since the last sync began.
    dirty: bool,
    /// The appended bytes that no sync or writeback has covered. This only decides the size of syncs, and counts only while `dirty`.
    appended: Range<u64>,
    /// Whether it was opened in a mode that creates missing files since the last
    /// [`CachedFile::take_created`].
    created: bool,
    ending: Ending,
}

impl CachedFile {
    pub(crate) fn new(dir: Arc<PartitionDir>, base_offset: Offset, kind: FileKind) -> Arc<Self> {
        Arc::new(Self { dir, base_offset, kind, state: Mutex::default(), syncing: Mutex::default() })
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.path_in(&self.lock())
    }

    /// When the file's bytes last changed, or `None` if the file system does not say.
    pub(crate) fn modified(&self) -> Result<Option<Timestamp>, StorageError> {
        let path = self.path();
        self.dir.fs().modified(&path).describe("look up", &path)
    }

    /// Whether the file has its name, whether or not it is open.
    pub(crate) fn exists(&self) -> Result<bool, StorageError> {
        let path = self.path();
        Ok(self.dir.fs().stat(&path).describe("look up", &path)?.is_some())
    }

    fn path_in(&self, state: &FileState) -> PathBuf {
        let mut name = segment_file_name(self.base_offset, self.kind);
        name.push_str(&state.ending.to_string());
        self.dir.file(&name)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, FileState> {
        self.state.lock()
    }

    /// The file handle. Opens the file if necessary, and creates it if `mode` says so.
    pub(crate) fn open(self: &Arc<Self>, mode: OpenMode) -> Result<Arc<dyn LogFile>, StorageError> {
        let mut state = self.lock();
        state.used = true;
        if let Some(handle) = &state.handle {
            return Ok(Arc::clone(handle));
        }
        let path = self.path_in(&state);
        let handle = self.dir.fs().open(&path, mode).describe("open", &path)?;
        state.handle = Some(Arc::clone(&handle));
        state.created |= matches!(mode, OpenMode::Create | OpenMode::Truncate);
        drop(state);
        let file: Arc<dyn Closable> = Arc::<Self>::clone(self);
        self.dir.log_dir().files().opened(&file, handle.as_std_file().is_some_and(is_among_last));
        Ok(handle)
    }

    /// Creates the file, or removes its content.
    pub(crate) fn open_empty(self: &Arc<Self>) -> Result<Arc<dyn LogFile>, StorageError> {
        let file = self.open(OpenMode::Create)?;
        // Once a file is truncated to 0 bytes, ext4 writes all of it in `close` (`auto_da_alloc`). A killed process would
        // then keep its sockets open until its backlog is on disk.
        if file.len().describe("stat", &self.path())? > 0 {
            file.set_len(0).describe("truncate", &self.path())?;
        }
        Ok(file)
    }

    /// The open file for reading, or `None` if there is no such file.
    pub(crate) fn open_existing(self: &Arc<Self>) -> Result<Option<Arc<dyn LogFile>>, StorageError> {
        match self.open(OpenMode::Write) {
            Ok(file) => Ok(Some(file)),
            Err(e) if e.source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Notes that `file`, an open handle of this file, was changed, so that no sync has covered all of it. To
    /// be called after the change: a sync that began before may not have seen it.
    pub(crate) fn mark_written(self: &Arc<Self>, file: &Arc<dyn LogFile>) {
        self.mark_appended(file, 0..0);
    }

    /// Like [`mark_written`](Self::mark_written), for new bytes at the end of the file.
    pub(crate) fn mark_appended(self: &Arc<Self>, file: &Arc<dyn LogFile>, bytes: Range<u64>) {
        self.dir.log_dir().volume().on_appended(bytes.end - bytes.start);
        let mut state = self.lock();
        let continues = state.dirty && state.appended.end == bytes.start;
        state.appended = if continues { state.appended.start..bytes.end } else { bytes };
        state.dirty = true;
        // The cache may have closed it meanwhile. Keep the handle that wrote, since that one reports lost
        // pages.
        let was_closed = state.handle.is_none();
        state.handle.get_or_insert_with(|| Arc::clone(file));
        drop(state);
        if was_closed {
            let file: Arc<dyn Closable> = Arc::<Self>::clone(self);
            self.dir.log_dir().files().reopened(&file);
        }
        if self.kind != FileKind::Log {
            self.note_changed();
        }
    }

    /// Tells a move of the log to another directory that its copy of this file is outdated. See
    /// [`PartitionDir::note_changed`].
    pub(crate) fn note_changed(&self) {
        self.dir.note_changed(self.base_offset, self.kind);
    }

    /// Closes the file after a move of its log to another log directory. The move has made a durable copy.
    pub(crate) fn on_moved(&self) {
        let mut state = self.lock();
        state.handle = None;
        state.dirty = false;
    }

    /// Notes that bytes were written which no sync has covered.
    pub(crate) fn mark_dirty(&self) {
        self.lock().dirty = true;
    }

    /// Whether a [`sync`](Self::sync) would have to wait for the disk.
    pub(crate) fn is_dirty(&self) -> bool {
        self.lock().dirty
    }

    /// Notes that the file's name may not be durable.
    pub(crate) fn mark_created(&self) {
        self.lock().created = true;
    }

    /// Whether the file may have been created since the last call. Its name is then not durable until the
    /// directory is synced.
    pub(crate) fn take_created(&self) -> bool {
        std::mem::take(&mut self.lock().created)
    }

    /// The appended bytes that no sync or writeback has covered.
    pub(crate) fn unsynced(&self) -> Range<u64> {
        let state = self.lock();
        if state.dirty { state.appended.clone() } else { 0..0 }
    }

    /// Makes everything written before this call durable. A failure ends the directory's service.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let end = self.unsynced().end;
        loop {
            let left = self.unsynced();
            let len = left.start + self.dir.log_dir().volume().limits().step_bytes;
            if left.end <= len {
                return self.sync_up_to(None);
            }
            self.sync_up_to(Some(len))?;
            // Appends may be faster than the disk.
            if len >= end {
                return Ok(());
            }
        }
    }

    /// Makes the first `len` bytes durable with one fsync, or all if there is no limit.
    pub(crate) fn sync_up_to(&self, len: Option<u64>) -> Result<(), StorageError> {
        let _syncing = self.syncing.lock();
        let mut state = self.lock();
        if !state.dirty {
            return Ok(());
        }
        let path = self.path_in(&state);
        let handle = match &state.handle {
            Some(handle) => Arc::clone(handle),
            None => self.dir.fs().open(&path, OpenMode::Write).describe("open", &path)?,
        };
        let Range { start, end } = state.appended;
        state.appended.start = len.map_or(end, |len| len.clamp(start, end));
        state.dirty = len.is_some();
        let bytes = state.appended.start - start;
        drop(state);
        let dir = self.dir.log_dir();
        let synced = dir.volume().measure(bytes, || match len {
            Some(len) => handle.sync_prefix(len),
            None => sync(handle.as_ref()),
        });
        dir.fail_on_error(synced.describe("sync", &path))
    }

    /// Writes at most `bytes_max` of the unsynced bytes to the disk, and returns how many. The file stays dirty.
    pub(crate) fn write_back(&self, bytes_max: u64) -> Result<u64, StorageError> {
        let _syncing = self.syncing.lock();
        let mut state = self.lock();
        let start = state.appended.start;
        let bytes = (state.appended.end - start).min(bytes_max);
        let Some(handle) = state.handle.clone().filter(|_| state.dirty && bytes > 0) else { return Ok(0) };
        state.appended.start += bytes;
        let path = self.path_in(&state);
        drop(state);
        let dir = self.dir.log_dir();
        let written = dir.volume().measure(bytes, || handle.write_back(start..start + bytes));
        dir.fail_on_error(written.describe("write back", &path)).map(|()| bytes)
    }

    /// Closes the file if all its bytes are durable. Returns whether it is closed.
    pub(crate) fn close_if_clean(&self) -> bool {
        let mut state = self.lock();
        if !state.dirty {
            state.handle = None;
        }
        state.handle.is_none()
    }

    /// Closes the file even if it has unsynced bytes: for files that can be rebuilt.
    pub(crate) fn close(&self) {
        self.lock().handle = None;
    }

    /// Gives the name of a file that does not exist yet this suffix, such as `.cleaned`.
    pub(crate) fn set_ending(&self, ending: Ending) {
        self.lock().ending = ending;
    }

    /// The number in the name of a deleted file; `None` if it is not deleted.
    pub(crate) fn deletion_number(&self) -> Option<u32> {
        match self.lock().ending {
            Ending::Deleted(number) => Some(number),
            _ => None,
        }
    }

    /// Changes the file name's ending if the file exists. Open handles stay valid.
    pub(crate) fn rename(&self, ending: Ending) -> Result<(), StorageError> {
        let mut state = self.lock();
        let from = self.path_in(&state);
        state.ending = ending;
        if matches!(ending, Ending::Deleted(_)) {
            // A deleted file need not become durable.
            state.dirty = false;
        }
        let to = self.path_in(&state);
        let renamed = self.dir.fs().rename(&from, &to);
        self.note_changed();
        match renamed {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => self.dir.log_dir().fail_on_error(renamed.describe("rename", &from)),
        }
    }

    /// Removes the file, if it exists, and closes it.
    pub(crate) fn remove(&self) -> Result<(), StorageError> {
        let mut state = self.lock();
        state.handle = None;
        state.dirty = false;
        let path = self.path_in(&state);
        let removed = self.dir.fs().remove_file(&path);
        // Report only changes to files of the log: a deleted segment may have the same base offset as a live
        // one.
        if state.ending == Ending::None {
            self.note_changed();
        }
        match removed {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => self.dir.log_dir().fail_on_error(removed.describe("remove", &path)),
        }
    }
}

impl Closable for CachedFile {
    fn is_open(&self) -> bool {
        self.lock().handle.is_some()
    }

    fn is_on_avoided_disk(&self) -> bool {
        self.dir.log_dir().is_avoided()
    }

    fn close_if_unused(&self) -> Closing {
        // The lock may be held by a call that hangs, and the caller holds the lock of the whole cache.
        let Some(mut state) = self.state.try_lock() else { return Closing::Used };
        if std::mem::take(&mut state.used) {
            return Closing::Used;
        }
        // An index can be rebuilt, so it does not need the handle that wrote it.
        if self.kind == FileKind::Log && state.dirty && state.handle.is_some() {
            return Closing::Unsynced;
        }
        state.handle = None;
        Closing::Closed
    }

    fn sync_and_close(&self) -> bool {
        self.sync().is_ok() && self.close_if_clean()
    }
}

fn sync(handle: &dyn LogFile) -> io::Result<()> {
    let synced = handle.sync_data();
    // A failed sync is never repeated: the kernel has marked the lost pages clean.
    if synced.is_err() && mutant!("failed-sync-repeated") {
        return handle.sync_data();
    }
    synced
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use klamm_types::{PartitionId, TopicName, TopicPartition};

    use super::*;
    use crate::disk::file_cache::FileCache;
    use crate::disk::fs::{LogFs as _, MemoryFs};
    use crate::disk::log_dir::LogDir;

    #[test]
    fn a_file_that_was_closed_during_a_write_is_closed_again() {
        let fs = MemoryFs::new();
        fs.create_dir_all(Path::new("/data/orders-0")).unwrap();
        let log_dir = LogDir::new(Arc::new(fs), Path::new("/data"), FileCache::new(1));
        let partition = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
        let dir = PartitionDir::new(log_dir, partition);
        let [written, second, third] =
            [0, 1, 2].map(|base| CachedFile::new(Arc::clone(&dir), Offset(base), FileKind::Log));
        let handle = written.open(OpenMode::Create).unwrap();
        second.open(OpenMode::Create).unwrap();
        assert!(!written.is_open());
        written.mark_written(&handle);
        assert!(written.is_open());
        third.open(OpenMode::Create).unwrap();
        assert!(!written.is_open());
    }
}
