//! Shares the file descriptors of the process, so that connections cannot take those that the logs need.
//!
//! A new descriptor has the lowest free number (open(2)), so its number shows how many are left. The highest
//! numbers are a reserve that connections do not get. Cached files may use its lower half, and the upper half
//! is for files that are open for a moment.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The size of the reserve, unless that is more than a quarter of the limit.
const RESERVE_MAX: u64 = 512;
/// The pause between two attempts to get a descriptor.
const PAUSE: Duration = Duration::from_millis(10);

/// Whether a connection that was just accepted must be closed, because it has a descriptor of the reserve.
pub fn is_reserved(connection: impl AsFd) -> bool {
    is_within(connection, |reserve| reserve)
}

/// Whether so few descriptors were left when `file` was opened that cached files must be closed.
pub(crate) fn is_among_last(file: impl AsFd) -> bool {
    is_within(file, |reserve| reserve / 2)
}

/// Whether the descriptor's number is among the highest ones below the limit. `part` gets the size of the
/// reserve, and returns how many numbers count as the highest.
fn is_within(descriptor: impl AsFd, part: impl FnOnce(u64) -> u64) -> bool {
    let number = u64::from(descriptor.as_fd().as_raw_fd().unsigned_abs());
    let limit = getrlimit(Resource::Nofile).current;
    limit.is_some_and(|limit| number >= limit - part(RESERVE_MAX.min(limit / 4)))
}

/// Repeats `open` while the process or the system has no descriptor left. This is for calls such as a sync,
/// whose failure would take the log directory out of service.
pub(super) fn wait_for_descriptor<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                std::thread::sleep(PAUSE);
            }
            opened => return opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_is_waited_out() {
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::IO, Errno::MFILE].into_iter();
        let error = wait_for_descriptor::<()>(|| Err(errors.next().unwrap().into())).unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO));
    }
}
