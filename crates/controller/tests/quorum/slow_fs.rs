//! A disk on which syncing a directory takes long. Of a running controller, that delays the votes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::fs::{DirEntry, FileStat, LogFile, LogFs, MemoryFs, OpenMode};
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct SlowFs {
    pub(crate) disk: MemoryFs,
    pub(crate) delay: Arc<Mutex<Duration>>,
}

impl LogFs for SlowFs {
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let delay = *self.delay.lock();
        std::thread::sleep(delay);
        self.disk.sync_dir(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn LogFile>> {
        self.disk.open(path, mode)
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        self.disk.stat(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync>>> {
        self.disk.try_lock(path)
    }
}
