//! A file system that notes each write and sync in the [`DiskCalls`] of its log directory.
//!
//! Reads are not noted: a disk that is slow only in those delays no acknowledgement.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{DirEntry, DirStamp, FileStat, LogFile, LogFs, OpenMode, Space};
use klamm_types::Timestamp;

use super::calls::DiskCalls;

#[derive(Debug)]
pub(super) struct TimedFs {
    inner: Arc<dyn LogFs>,
    dirs: Vec<(PathBuf, Arc<DiskCalls>)>,
    /// The calls for paths outside the log directories, such as their parents.
    elsewhere: Arc<DiskCalls>,
}

#[derive(Debug)]
struct TimedFile {
    inner: Arc<dyn LogFile>,
    calls: Arc<DiskCalls>,
}

impl TimedFs {
    pub(super) fn new(inner: Arc<dyn LogFs>, dirs: Vec<(PathBuf, Arc<DiskCalls>)>) -> Self {
        Self { inner, dirs, elsewhere: Arc::default() }
    }

    fn calls(&self, path: &Path) -> &Arc<DiskCalls> {
        let above = self.dirs.iter().filter(|(dir, _)| path.starts_with(dir));
        above.max_by_key(|(dir, _)| dir.as_os_str().len()).map_or(&self.elsewhere, |(_, calls)| calls)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the real file system")]
impl LogFs for TimedFs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn LogFile>> {
        let calls = Arc::clone(self.calls(path));
        let inner = match mode {
            OpenMode::Read => return self.inner.open(path, mode),
            OpenMode::Write => self.inner.open(path, mode)?,
            OpenMode::Create | OpenMode::Truncate => calls.write(|| self.inner.open(path, mode))?,
        };
        Ok(Arc::new(TimedFile { inner, calls }))
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        self.inner.stat(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.calls(dir).write(|| self.inner.create_dir_all(dir))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls(from).write(|| self.inner.link(from, to))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls(from).write(|| self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.calls(path).write(|| self.inner.remove_file(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.calls(dir).write(|| self.inner.remove_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.calls(dir).sync(|| self.inner.sync_dir(dir))
    }

    fn modified(&self, path: &Path) -> io::Result<Option<Timestamp>> {
        self.inner.modified(path)
    }

    fn stamp(&self, dir: &Path) -> io::Result<Option<DirStamp>> {
        self.inner.stamp(dir)
    }

    fn space(&self, dir: &Path) -> io::Result<Option<Space>> {
        self.inner.space(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync>>> {
        self.inner.try_lock(path)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the real file")]
impl LogFile for TimedFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.inner.is_empty()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buf, position)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.calls.write(|| self.inner.write_at(bytes, position))
    }

    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        self.calls.write(|| self.inner.write_vectored_at(parts, position))
    }

    fn preallocate(&self, range: Range<u64>) {
        self.calls.write(|| self.inner.preallocate(range));
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.calls.write(|| self.inner.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.calls.sync(|| self.inner.sync_data())
    }

    fn sync_prefix(&self, len: u64) -> io::Result<()> {
        self.calls.sync(|| self.inner.sync_prefix(len))
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.calls.sync(|| self.inner.write_back(range))
    }

    fn as_std_file(&self) -> Option<&std::fs::File> {
        self.inner.as_std_file()
    }
}
