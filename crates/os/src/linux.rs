//! The implementation for Linux. The crate's root documents each function.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::fs::{Advice, FallocateFlags, FsWord};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use rustix::process::{Gid, Resource, Rlimit, Uid, getrlimit, setrlimit};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};
use rustix::time::{ClockId, clock_gettime};

use crate::{ProcessUsage, ThreadInfo, ThreadState, portable};

/// The type of ext4, from statfs(2).
const EXT4_SUPER_MAGIC: FsWord = 0xEF53;
/// The priority of a thread that runs only when the CPU is idle.
const LOWEST_PRIORITY: i32 = 19;
/// The priority of a thread that weighs as much as nine ordinary ones.
const HIGH_PRIORITY: i32 = -10;

/// Whether a test has selected the portable implementation.
#[inline]
pub(crate) fn is_switched_off() -> bool {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("KLAMM_PORTABLE").is_some_and(|value| value == "1"));
    cfg!(debug_assertions) && *IS_SET
}

pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// `msync` of a shared mapping is an `fdatasync` of that range (`vfs_fsync_range` in `mm/msync.c`), however the bytes
/// were written. `sync_file_range` would leave out the file's length and the drive's cache. The mapping is never accessed.
pub(crate) fn sync_prefix(file: &File, len: u64) -> io::Result<()> {
    let map = |len| memmap2::MmapOptions::new().len(len).map_raw(file).ok();
    usize::try_from(len).ok().and_then(map).map_or_else(|| sync_data(file), |mapping| mapping.flush())
}

#[expect(unsafe_code, reason = "rustix lacks `sync_file_range`")]
pub(crate) fn write_back(file: &File, range: Range<u64>) -> io::Result<()> {
    let flags =
        libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let len = range.end.saturating_sub(range.start).cast_signed();
    // SAFETY: the call takes only integers, and `file` keeps its descriptor open.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), range.start.cast_signed(), len, flags) };
    match (result != 0).then(io::Error::last_os_error) {
        // Sandboxes may lack the call.
        Some(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => {
            sync_prefix(file, range.end)
        }
        error => error.map_or(Ok(()), Err),
    }
}

pub(crate) fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Only on ext4, where the gain is measured. Elsewhere it may do harm: Btrfs does not compress such a file.
pub(crate) fn preallocate(file: &File, range: Range<u64>) {
    if rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == EXT4_SUPER_MAGIC) {
        let len = range.end.saturating_sub(range.start);
        let _ = rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, range.start, len);
    }
}

pub(crate) fn evict(file: &File, position: u64, len: Option<NonZeroU64>) {
    let _ = rustix::fs::fadvise(file, position, len, Advice::DontNeed);
}

pub(crate) fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    match rustix::io::preadv2(file, &mut [IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT) {
        // Linux 5.9 and 5.10 return 0 also before the end of the file (preadv2(2), BUGS).
        Ok(0) | Err(Errno::AGAIN | Errno::INTR) => Err(io::ErrorKind::WouldBlock.into()),
        Ok(count) => Ok(count),
        // The file system does not support `RWF_NOWAIT`.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Err(io::ErrorKind::Unsupported.into()),
        Err(error) => Err(error.into()),
    }
}

/// ext4 and XFS report a failed checksum of their own as `EBADMSG`, and other corruption as `EUCLEAN`.
pub(crate) fn is_corruption(error: &io::Error) -> bool {
    portable::is_corruption(error) || Errno::from_io_error(error) == Some(Errno::UCLEAN)
}

#[inline]
pub(crate) fn can_send_file() -> bool {
    true
}

pub(crate) fn send_file(
    socket: BorrowedFd<'_>,
    file: &File,
    mut position: u64,
    len: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(&mut position), len)?)
}

pub(crate) fn send_more(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
    Ok(rustix::net::sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?)
}

pub(crate) fn set_unacknowledged_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    let millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, millis)?)
}

pub(crate) fn bind_unused(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address)
}

pub(crate) fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

pub(crate) fn unusual_trust_store() -> Option<PathBuf> {
    None
}

pub(crate) fn thread_id() -> u32 {
    rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs()
}

/// Reads `ID (NAME) STATE` from the start of each thread's `stat` (`proc_pid_stat(5)`).
pub(crate) fn thread_states() -> Option<Vec<ThreadInfo>> {
    let read = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let state = match rest.chars().next()? {
            'R' => ThreadState::Runnable,
            'D' => ThreadState::DiskWait,
            _ => ThreadState::Blocked,
        };
        Some(ThreadInfo { id: id.parse().ok()?, name: name.to_owned(), state })
    };
    let threads: Vec<_> = fs::read_dir("/proc/self/task").ok()?.flatten().filter_map(read).collect();
    // Without free descriptors, not even the caller is found.
    threads.iter().any(|thread| thread.id == thread_id()).then_some(threads)
}

/// On Linux, each thread has its own priority. A failure is harmless.
pub(crate) fn lower_thread_priority() {
    let _ = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
}

/// This fails without `CAP_SYS_NICE` or `RLIMIT_NICE` (setpriority(2)).
pub(crate) fn raise_thread_priority() {
    let _ = rustix::process::setpriority_process(None, HIGH_PRIORITY);
}

pub(crate) fn reset_thread_priority() {
    let usual = rustix::process::getpriority_process(Some(rustix::process::getpid()));
    let _ = usual.and_then(|usual| rustix::process::setpriority_process(None, usual));
}

pub(crate) fn raise_open_files_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, raised).is_ok() { limit.maximum } else { limit.current }
}

pub(crate) fn process_usage() -> ProcessUsage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    };
    ProcessUsage {
        resident_kibibytes: field("VmRSS:"),
        threads: field("Threads:"),
        open_files: fs::read_dir("/proc/self/fd").ok().map(Iterator::count),
    }
}

pub(crate) fn set_thread_user(user: u32, group: u32) -> io::Result<()> {
    // Only root may choose any group.
    set_thread_res_uid(None::<Uid>, Uid::ROOT, None::<Uid>)?;
    set_thread_res_gid(None::<Gid>, Gid::from_raw(group), None::<Gid>)?;
    Ok(set_thread_res_uid(None::<Uid>, Uid::from_raw(user), None::<Uid>)?)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use super::*;
    use crate::contract_test::connected;

    #[test]
    fn the_timeout_is_set_on_the_socket() {
        let (socket, _peer) = connected();
        set_unacknowledged_timeout(socket.as_fd(), Duration::from_millis(800)).unwrap();
        assert_eq!(rustix::net::sockopt::tcp_user_timeout(&socket), Ok(800));
    }

    #[test]
    fn the_calling_thread_is_runnable() {
        let own = || thread_states().unwrap().into_iter().find(|thread| thread.id == thread_id()).unwrap();
        let own = std::thread::Builder::new().name("a) D (b".to_owned()).spawn(own).unwrap().join().unwrap();
        assert_eq!((own.name.as_str(), own.state), ("a) D (b", ThreadState::Runnable));
    }

    #[test]
    fn memory_and_threads_are_reported() {
        let usage = process_usage();
        assert!(usage.resident_kibibytes > Some(0) && usage.threads > Some(0), "{usage:?}");
    }

    #[test]
    fn a_damaged_structure_of_the_file_system_is_corruption() {
        assert!(is_corruption(&Errno::UCLEAN.into()));
    }
}
