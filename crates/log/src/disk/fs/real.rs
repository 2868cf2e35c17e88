//! The operating system's file system.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use klamm_types::Timestamp;
use rustix::fs::FlockOperation;

use super::descriptors::wait_for_descriptor;
use super::{DirEntry, DirStamp, FileStat, LogFile, LogFs, OpenMode, Space};

/// The most parts that Linux and macOS write in one call (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

/// Files of the operating system. Data files are created readable by their owner alone (mode 0600,
/// directories 0700).
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFs;

#[derive(Debug)]
struct RealFile(File);

impl LogFs for RealFs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn LogFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(0o600);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::Truncate => {
                options.write(true).create(true).truncate(true);
            }
        }
        Ok(Arc::new(RealFile(options.open(path)?)))
    }

    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(file_stat(&metadata))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            match entry.metadata() {
                Ok(metadata) => entries.push(DirEntry { name, stat: file_stat(&metadata) }),
                // Removed since it was listed.
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(e),
            }
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match fs::rename(from, to) {
            // overlayfs cannot rename a directory of a lower layer, but its files can be moved.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices && from.is_dir() => {
                move_files(from, to)
            }
            renamed => renamed,
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        // A failed sync is final, and a lack of descriptors is not.
        match klamm_os::sync_all(&wait_for_descriptor(|| File::open(dir))?) {
            // The file system does not support syncing directories (fsync(2)), so there is nothing more to
            // do.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            synced => synced,
        }
    }

    fn modified(&self, path: &Path) -> io::Result<Option<Timestamp>> {
        let modified = fs::metadata(path)?.modified()?;
        let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since_epoch.as_millis()).ok().map(Timestamp))
    }

    /// Uses each file's length and the time of its last status change. Writing, truncating and creating a file set
    /// that time, and no program can set it back, as a copy does with the modification time (inode(7)). The inode
    /// tells apart the files of two partitions that one request has written at the same time.
    fn stamp(&self, dir: &Path) -> io::Result<Option<DirStamp>> {
        let mut stamp = DirStamp::default();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            // The status of a link does not change with its target.
            if metadata.is_symlink() {
                return Ok(None);
            }
            let state = [
                metadata.ino().cast_signed(),
                metadata.len().cast_signed(),
                metadata.ctime(),
                metadata.ctime_nsec(),
            ];
            stamp.add(entry.file_name().as_encoded_bytes(), state.map(i64::to_be_bytes).as_flattened());
        }
        Ok(Some(stamp))
    }

    fn space(&self, dir: &Path) -> io::Result<Option<Space>> {
        let found = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let space = Space { available: bytes(found.f_bavail), total: bytes(found.f_blocks) };
        // File systems without a fixed size report no blocks at all: ramfs, and FUSE without a `statfs` of
        // its own.
        Ok((space.total > 0).then_some(space))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync>>> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }
}

impl LogFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        klamm_os::Operation::read(|| self.0.read_at(buf, position))
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.0.write_at(bytes, position)
    }

    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let parts = &parts[..parts.len().min(PARTS_MAX)];
        Ok(rustix::io::pwritev(&self.0, parts, position)?)
    }

    fn preallocate(&self, range: Range<u64>) {
        klamm_os::preallocate(&self.0, range);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        klamm_os::sync_data(&self.0)
    }

    fn sync_prefix(&self, len: u64) -> io::Result<()> {
        klamm_os::sync_prefix(&self.0, len)
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        klamm_os::write_back(&self.0, range)
    }

    fn as_std_file(&self) -> Option<&File> {
        Some(&self.0)
    }
}

/// Moves the files of a directory to a new one, one after the other. The next call continues an interrupted
/// move.
fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    RealFs.sync_dir(to)?;
    fs::remove_dir(from)
}

fn file_stat(metadata: &fs::Metadata) -> FileStat {
    let is_dir = metadata.is_dir();
    FileStat { is_dir, len: if is_dir { 0 } else { metadata.len() } }
}

#[cfg(test)]
mod tests {
    use super::super::write_all_vectored_at;
    use super::*;

    #[test]
    fn more_parts_than_one_call_takes_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealFs.open(&path, OpenMode::Create).unwrap();
        let parts: Vec<Vec<u8>> = (0..3 * PARTS_MAX).map(|i| vec![i as u8; i % 4]).collect();
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        write_all_vectored_at(file.as_ref(), &mut slices, 5).unwrap();
        let expected = [vec![0; 5], parts.concat()].concat();
        assert_eq!(fs::read(&path).unwrap(), expected);
        write_all_vectored_at(file.as_ref(), &mut [IoSlice::new(b"")], 0).unwrap();
        assert_eq!(fs::read(&path).unwrap(), expected);
    }

    #[test]
    fn a_file_system_that_cannot_sync_directories_is_no_error() {
        // `fsync` of a directory of procfs returns `EINVAL`.
        RealFs.sync_dir(Path::new("/proc")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let error = RealFs.sync_dir(&dir.path().join("missing")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    /// The kernel's clock for files advances only every few milliseconds, so many of these have the same time.
    #[test]
    fn directories_that_were_written_alike_have_different_stamps() {
        let dirs = [(); 20].map(|()| tempfile::tempdir().unwrap());
        dirs.iter().for_each(|dir| drop(File::create(dir.path().join("0.log")).unwrap()));
        let stamp = |dir: &tempfile::TempDir| RealFs.stamp(dir.path()).unwrap().unwrap().0;
        assert_eq!(dirs.iter().map(stamp).collect::<std::collections::BTreeSet<_>>().len(), dirs.len());
    }

    #[test]
    fn a_file_system_without_blocks_is_not_full() {
        assert_eq!(RealFs.space(Path::new("/proc")).unwrap(), None);
        assert!(crate::disk::room::Room::default().take(&RealFs, Path::new("/proc"), 1 << 20).is_ok());
    }

    #[test]
    fn a_directory_moves_file_by_file_also_after_an_interruption() {
        let names = ["0.index", "0.log", "partition.metadata"];
        for moved_before in 0..=names.len() {
            let dir = tempfile::tempdir().unwrap();
            let (from, to) = (dir.path().join("orders-0"), dir.path().join("orders-0-delete"));
            fs::create_dir(&from).unwrap();
            for (number, name) in names.iter().enumerate() {
                let place = if number < moved_before { &to } else { &from };
                fs::create_dir_all(place).unwrap();
                fs::write(place.join(name), name).unwrap();
            }
            move_files(&from, &to).unwrap();
            assert!(!from.exists());
            assert_eq!(names.map(|name| fs::read_to_string(to.join(name)).unwrap()), names);
        }
    }
}
