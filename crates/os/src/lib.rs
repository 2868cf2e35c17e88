//! The calls that differ between operating systems.
//!
//! **For:** everything that only Linux has, or that means something else on macOS. Each function has an implementation
//! in `linux.rs` and one in `portable.rs`, which all other systems use.
//!
//! **Not for:** calls that are the same on all Unix systems. Those use `std` or `rustix` directly.
//!
//! **Called by:** the crates that own files, sockets and threads. **Calls:** `rustix`.
//!
//! Linux compiles both implementations. In builds with debug assertions, `KLAMM_PORTABLE=1` selects the portable one,
//! so that tests can run it there.

use std::fs::File;
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::time::Duration;

#[cfg(test)]
mod contract_test;
mod limits;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
mod threads;

pub use limits::ResourceLimits;
pub use threads::{Operation, ThreadInfo, ThreadProgress, ThreadState, thread_progress};

/// Calls the function of this system. Without debug assertions, the choice is made at compile time.
macro_rules! dispatch {
    ($function:ident($($argument:expr),*)) => {{
        #[cfg(target_os = "linux")]
        if !linux::is_switched_off() {
            return linux::$function($($argument),*);
        }
        portable::$function($($argument),*)
    }};
}

/// Makes the bytes and the length of a file durable, also in the cache of the drive.
pub fn sync_data(file: &File) -> io::Result<()> {
    dispatch!(sync_data(file))
}

/// Like [`sync_data`] for the first `len` bytes of a file that is open for writing. It may sync more.
pub fn sync_prefix(file: &File, len: u64) -> io::Result<()> {
    dispatch!(sync_prefix(file, len))
}

/// Writes a range of a file to its disk, and waits for that. This is cheaper than a sync, and makes nothing durable. An
/// error must be treated like that of a sync, which will not report it again.
pub fn write_back(file: &File, range: Range<u64>) -> io::Result<()> {
    dispatch!(write_back(file, range))
}

/// Like [`sync_data`], with all metadata. For a directory, this makes its entries durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    dispatch!(sync_all(file))
}

/// Reserves disk space for later writes, where that makes them faster. The file's length does not change.
pub fn preallocate(file: &File, range: Range<u64>) {
    dispatch!(preallocate(file, range));
}

/// Drops synced bytes of a file from the page cache, if the system can. `None` means up to the end of the file.
pub fn evict(file: &File, position: u64, len: Option<NonZeroU64>) {
    dispatch!(evict(file, position, len));
}

/// Reads as far as the page cache has the bytes, and returns the count.
///
/// Fails with `WouldBlock` if the first byte may have to come from the disk, or lies past the end of the file. Fails
/// with `Unsupported` if the system cannot tell, so that every way to read may block.
pub fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    dispatch!(read_cached(file, buffer, position))
}

/// Whether a read failed because the disk or the file system is damaged at that place.
pub fn is_corruption(error: &io::Error) -> bool {
    dispatch!(is_corruption(error))
}

/// Whether [`send_file`] exists on this system.
#[inline]
pub fn can_send_file() -> bool {
    dispatch!(can_send_file())
}

/// Sends bytes of a file to a socket without a copy, and returns how many the socket accepted.
pub fn send_file(socket: BorrowedFd<'_>, file: &File, position: u64, len: usize) -> io::Result<usize> {
    dispatch!(send_file(socket, file, position, len))
}

/// Sends bytes that may share a packet with those of the next write, which must follow at once.
pub fn send_more(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    dispatch!(send_more(socket, slices))
}

/// Closes a TCP connection if sent bytes are not acknowledged for this long. Only Linux does so.
pub fn set_unacknowledged_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    dispatch!(set_unacknowledged_timeout(socket, timeout))
}

/// Listens on an address of this machine. Fails if another program listens there, or on all addresses with that port.
pub fn bind_unused(address: SocketAddr) -> io::Result<TcpListener> {
    dispatch!(bind_unused(address))
}

/// The time since the machine was started, including the time during which it was suspended.
pub fn uptime() -> Duration {
    dispatch!(uptime())
}

/// The name of this machine, if it has one.
pub fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
}

/// The system's file of trusted certificate authorities, where it is not in one of the places that are usual on Linux.
pub fn unusual_trust_store() -> Option<PathBuf> {
    dispatch!(unusual_trust_store())
}

/// All threads of this process; `None` if the system does not report them.
pub fn thread_states() -> Option<Vec<ThreadInfo>> {
    dispatch!(thread_states())
}

/// An id for the calling thread, which must ask only once.
fn thread_id() -> u32 {
    dispatch!(thread_id())
}

/// Gives the calling thread the lowest priority, if the system can do so for a single thread.
pub fn lower_thread_priority() {
    dispatch!(lower_thread_priority());
}

/// Gives the calling thread a high priority, if the system can do so for a single thread and allows it.
pub fn raise_thread_priority() {
    dispatch!(raise_thread_priority());
}

/// Gives the calling thread the priority of the main thread, instead of the one that it has inherited.
pub fn reset_thread_priority() {
    dispatch!(reset_thread_priority());
}

/// Sets the effective user and group of the calling thread, in a process that root has started. Fails with
/// `Unsupported` if the system cannot do so for a single thread.
pub fn set_thread_user(user: u32, group: u32) -> io::Result<()> {
    dispatch!(set_thread_user(user, group))
}

/// Raises the limit on open files as far as allowed, and returns it; `None` if there is no limit. A container often
/// starts with 1,024, and a program on macOS with 256.
pub fn raise_open_files_limit() -> Option<u64> {
    dispatch!(raise_open_files_limit())
}

/// What this process uses, as far as the system reports it.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    pub resident_kibibytes: Option<usize>,
    pub threads: Option<usize>,
    /// Files and sockets.
    pub open_files: Option<usize>,
}

/// Asks the system what this process uses.
pub fn process_usage() -> ProcessUsage {
    dispatch!(process_usage())
}
