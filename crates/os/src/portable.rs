//! The implementation for macOS and other Unix systems. The crate's root documents each function.

use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::ProcessUsage;

/// The limit on open files that setrlimit(2) of macOS says to ask for. Its hard limit is "unlimited", but the kernel
/// has a lower one.
const OPEN_MAX: u64 = 10_240;
/// How long a connection to a port of this machine may take.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

/// On macOS, `fsync` leaves the data in the cache of the drive, so the standard library uses `F_FULLFSYNC`.
pub(crate) fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| fsync_if_unsupported(file, error))
}

/// Some file systems, such as SMB, have no `F_FULLFSYNC`; `fsync` is the most that they offer. All other errors are
/// final: after them, a second sync may succeed although the data is lost.
fn fsync_if_unsupported(file: &File, error: io::Error) -> io::Result<()> {
    match Errno::from_io_error(&error) {
        Some(Errno::NOTSUP | Errno::NOTTY | Errno::INVAL) => Ok(retry_on_intr(|| rustix::fs::fsync(file))?),
        _ => Err(error),
    }
}

pub(crate) fn preallocate(_: &File, _: Range<u64>) {}

pub(crate) fn evict(_: &File, _: u64, _: Option<NonZeroU64>) {}

pub(crate) fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn is_corruption(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

pub(crate) fn can_send_file() -> bool {
    false
}

pub(crate) fn send_file(_: BorrowedFd<'_>, _: &File, _: u64, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A closed socket does not end the process: Rust programs ignore `SIGPIPE`.
pub(crate) fn send_more(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    Ok(rustix::io::writev(socket, slices)?)
}

/// The pings of HTTP/2 still detect such a connection between nodes, only later.
pub(crate) fn set_unacknowledged_timeout(_: BorrowedFd<'_>, _: Duration) -> io::Result<()> {
    Ok(())
}

/// With `SO_REUSEADDR`, BSD systems allow to bind one address while another program listens on all of them.
pub(crate) fn bind_unused(address: SocketAddr) -> io::Result<TcpListener> {
    match TcpStream::connect_timeout(&address, PROBE_TIMEOUT) {
        Ok(_) => Err(Errno::ADDRINUSE.into()),
        Err(_) => TcpListener::bind(address),
    }
}

/// On macOS, this clock goes on while the machine sleeps (clock_gettime(3)).
pub(crate) fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

pub(crate) fn unusual_trust_store() -> Option<PathBuf> {
    Some(PathBuf::from("/etc/ssl/cert.pem")).filter(|path| path.is_file())
}

/// `setpriority` would slow down the whole process.
pub(crate) fn lower_thread_priority() {}

pub(crate) fn raise_thread_priority() {}

pub(crate) fn reset_thread_priority() {}

pub(crate) fn raise_open_files_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.current?;
    let wanted = limit.maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX).max(current);
    let raised = Rlimit { current: Some(wanted), maximum: limit.maximum };
    Some(if setrlimit(Resource::Nofile, raised).is_ok() { wanted } else { current })
}

pub(crate) fn sync_prefix(file: &File, _len: u64) -> io::Result<()> {
    sync_data(file)
}

pub(crate) fn write_back(file: &File, _range: Range<u64>) -> io::Result<()> {
    sync_data(file)
}

pub(crate) fn thread_id() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub(crate) fn thread_states() -> Option<Vec<crate::ThreadInfo>> {
    None
}

pub(crate) fn process_usage() -> ProcessUsage {
    let open_files = fs::read_dir("/dev/fd").ok().map(Iterator::count);
    ProcessUsage { resident_kibibytes: None, threads: None, open_files }
}

pub(crate) fn set_thread_user(_user: u32, _group: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_sync_is_repeated_with_fsync() {
        let file = tempfile::tempfile().unwrap();
        for errno in [Errno::NOTSUP, Errno::NOTTY, Errno::INVAL] {
            fsync_if_unsupported(&file, errno.into()).unwrap();
        }
        for errno in [Errno::IO, Errno::NOSPC, Errno::DQUOT] {
            let error = fsync_if_unsupported(&file, errno.into()).unwrap_err();
            assert_eq!(Errno::from_io_error(&error), Some(errno));
        }
    }
}
