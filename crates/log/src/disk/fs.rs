//! The only access to the disk: a small file system interface and its implementations.
//!
//! Everything the log does to a disk goes through [`LogFs`] and [`LogFile`], so that tests and the simulation
//! can use a disk that loses unflushed pages, tears writes, fills up and fails.
//!
//! # What an implementation promises
//! - **Nothing is durable before a sync.** Written bytes survive a power cut only after
//!   [`LogFile::sync_data`] of that file returned `Ok`; a created, renamed or removed name only after
//!   [`LogFs::sync_dir`] of its directory did. (`sync_data` also makes the file's length durable.)
//! - **Short results are legal.** `read_at` and `write_at` may transfer fewer bytes than requested and may
//!   fail with [`io::ErrorKind::Interrupted`]; [`read_exact_at`] and [`write_all_at`] deal with both.
//! - **A failed sync is final.** After `sync_data` or `sync_dir` failed, the pages may be gone and a second
//!   call may wrongly succeed; the caller takes the whole directory out of service ("Can applications recover
//!   from fsync failures?", ATC'20).
//! - An open file stays readable after it has been removed.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use klamm_types::Timestamp;
use twox_hash::XxHash3_64;

pub mod descriptors;
mod memory;
mod real;

pub use memory::{
    CrashPlan, CrashPoint, CrashPoints, Fate, FaultKind, FaultRule, MemoryFs, Operation, PendingKind,
    PendingOperation,
};
pub use real::RealFs;

/// How [`LogFs::open`] treats a file that exists, or does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Read only; the file must exist.
    Read,
    /// Read and write; the file must exist.
    Write,
    /// Read and write; created empty if it does not exist.
    Create,
    /// Read and write; created if it does not exist, emptied if it does.
    Truncate,
}

/// A file or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStat {
    pub is_dir: bool,
    /// Length in bytes (0 for a directory).
    pub len: u64,
}

/// One name in a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The name, without its directory. Names that are not UTF-8 are not listed.
    pub name: String,
    pub stat: FileStat,
}

/// A hash of the state of all files in a directory. It changes when a file is written, added, renamed or removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DirStamp(pub u64);

impl DirStamp {
    /// Includes a file, whose `state` changes with its content. The order of the files does not matter.
    fn add(&mut self, name: &[u8], state: &[u8]) {
        self.0 = self.0.wrapping_add(XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(name), state));
    }
}

/// The room on a disk, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// The bytes that can still be written.
    pub available: u64,
    pub total: u64,
}

/// A file system, as far as a log needs one. Paths are used as given.
pub trait LogFs: Send + Sync + Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound` if it does not exist and `mode` does not create it; errors of the disk.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn LogFile>>;

    /// The file or directory at `path`; `None` if there is none.
    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>>;

    /// The names in a directory, sorted.
    ///
    /// # Errors
    /// `NotFound` if there is no such directory; errors of the disk.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// Creates a directory and its missing parents; does nothing if it exists.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Renames the file or directory `from` to `to`, replacing an existing file. Atomic.
    ///
    /// # Errors
    /// `NotFound` if `from` does not exist; errors of the disk.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file's name.
    ///
    /// # Errors
    /// `NotFound` if it does not exist; errors of the disk.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// `DirectoryNotEmpty`; `NotFound`; errors of the disk.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Makes the names in `dir` durable: what was created, renamed or removed in it before this call.
    ///
    /// # Errors
    /// Final; see the module's promises.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Gives the file `from` the second name `to`.
    ///
    /// # Errors
    /// `Unsupported` or another error if the file system has no hard links; errors of the disk.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// When the content of a file last changed; `None` if unknown.
    fn modified(&self, _path: &Path) -> io::Result<Option<Timestamp>> {
        Ok(None)
    }

    /// The stamp of the files in `dir`; `None` if the file system cannot tell whether they have changed.
    fn stamp(&self, _dir: &Path) -> io::Result<Option<DirStamp>> {
        Ok(None)
    }

    /// The space on the disk of `dir`; `None` if unknown.
    fn space(&self, _dir: &Path) -> io::Result<Option<Space>> {
        Ok(None)
    }

    /// Locks a directory for this process by the lock file at `path`. `Ok(None)` if another process has
    /// locked it. The lock is released when the value is dropped or the process ends.
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync>>>;
}

/// An open file. All positions are absolute; a file has no cursor, so one handle serves many readers.
pub trait LogFile: Send + Sync + Debug {
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads up to `buf.len()` bytes from `position`; 0 at or after the end of the file.
    ///
    /// # Errors
    /// `Interrupted`, after which the caller must retry; errors of the disk.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Writes up to `bytes.len()` bytes at `position`, extending the file if needed.
    ///
    /// # Errors
    /// `Interrupted`, after which the caller must retry; `StorageFull`; errors of the disk. The bytes from
    /// `position` on are then unknown.
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize>;

    /// Like [`write_at`](Self::write_at), with several buffers.
    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let whole: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        self.write_at(&whole, position)
    }

    /// Allocates disk blocks for `range`, which is about to be written, if that makes the writes cheaper.
    /// Changes neither the length nor the content. A failure only leaves the allocation to the writes.
    fn preallocate(&self, _range: Range<u64>) {}

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes the file's bytes and length durable.
    ///
    /// # Errors
    /// Final; see the module's promises.
    fn sync_data(&self) -> io::Result<()>;

    /// Like [`sync_data`](Self::sync_data), for at least the first `len` bytes of a file that has only grown.
    fn sync_prefix(&self, _len: u64) -> io::Result<()> {
        self.sync_data()
    }

    /// Writes a range to the disk, so that a later sync is short. This makes nothing durable.
    ///
    /// # Errors
    /// Final, like those of a sync.
    fn write_back(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// The operating system's file, if there is one, for sending its bytes to a socket without a copy.
    fn as_std_file(&self) -> Option<&std::fs::File> {
        None
    }
}

/// Fills `buf` from `position`. Handles short reads and interruptions.
///
/// # Errors
/// `UnexpectedEof` if the file ends first; errors of the disk.
pub fn read_exact_at(file: &dyn LogFile, mut buf: &mut [u8], mut position: u64) -> io::Result<()> {
    while !buf.is_empty() {
        match file.read_at(buf, position) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(n) => {
                buf = &mut buf[n..];
                position += n as u64;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Reads from `position` until `buf` is full or the file ends. Returns the number of bytes.
pub fn read_up_to_at(file: &dyn LogFile, buf: &mut [u8], position: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buf.len() {
        match file.read_at(&mut buf[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(filled)
}

/// Writes all of `bytes` at `position`. Handles short writes and interruptions.
///
/// # Errors
/// Errors of the disk; some of the bytes may have been written.
pub fn write_all_at(file: &dyn LogFile, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_at(bytes, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                bytes = &bytes[n..];
                position += n as u64;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Like [`write_all_at`], with several buffers.
pub fn write_all_vectored_at(
    file: &dyn LogFile,
    mut parts: &mut [IoSlice<'_>],
    mut position: u64,
) -> io::Result<()> {
    // Empty parts at the front would make a write of nothing look like a full disk.
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match file.write_vectored_at(parts, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                IoSlice::advance_slices(&mut parts, n);
                position += n as u64;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Reads a whole small file.
///
/// # Errors
/// `NotFound`; `FileTooLarge` if it has more than `len_max` bytes; errors of the disk.
pub fn read_file(fs: &dyn LogFs, path: &Path, len_max: u64) -> io::Result<Vec<u8>> {
    let file = fs.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > len_max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = vec![0; len as usize];
    let read = read_up_to_at(file.as_ref(), &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Overwrites a small file. Nothing is durable; after a crash it may have any content.
///
/// # Errors
/// Errors of the disk; the content is then unknown.
pub fn write_file(fs: &dyn LogFs, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = fs.open(path, OpenMode::Truncate)?;
    write_all_at(file.as_ref(), bytes, 0)
}

/// Writes `bytes` over a small file that has the same ones, and syncs it. A sync alone might not report that
/// the system has lost the first write. Unlike [`put_file`], it creates no second file.
pub(crate) fn overwrite_file(fs: &dyn LogFs, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = fs.open(path, OpenMode::Create)?;
    write_all_at(file.as_ref(), bytes, 0)?;
    file.sync_data()
}

/// Replaces a small file so that after a crash it has either the old or the new content: writes `<path>.tmp`,
/// syncs it, renames it over `path`, syncs the directory.
///
/// # Errors
/// Errors of the disk; the file is then the old or already the new one. A failed sync is final.
pub fn replace_file(fs: &dyn LogFs, path: &Path, bytes: &[u8]) -> io::Result<()> {
    put_file(fs, path, bytes)?;
    fs.sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Like [`replace_file`], but the replacement is durable only after the next [`sync_dir`](LogFs::sync_dir) of
/// its directory, which the caller must do.
pub fn put_file(fs: &dyn LogFs, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    let file = fs.open(temporary, OpenMode::Truncate)?;
    write_all_at(file.as_ref(), bytes, 0)?;
    file.sync_data()?;
    fs.rename(temporary, path)
}
