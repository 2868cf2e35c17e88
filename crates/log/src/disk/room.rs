//! Keeps some disk space, the *reserve*, free of records, so that checkpoints and the metadata log can still
//! be written when partitions have filled the disk.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use rustix::io::Errno;

use crate::disk::fs::{LogFs, Space};
use crate::error::{Describe as _, StorageError};

/// The space to leave free, in bytes, on large enough disks.
const RESERVE: u64 = 64 << 20;
/// The reserve is at most the disk's size divided by this number.
const RESERVE_PART: u64 = 20;
/// Blocks are allocated ahead of writes only while this many bytes are free, so that they never take the
/// reserve.
const PLENTY: u64 = 4 * RESERVE;
/// The maximum number of bytes written before the free space is checked again.
const UNCHECKED_MAX: u64 = 16 << 20;

/// Whether the disk of `dir` can spare `bytes` that no records need yet.
pub(crate) fn can_spare(fs: &dyn LogFs, dir: &Path, bytes: u64) -> bool {
    matches!(fs.space(dir), Ok(Some(space)) if space.available >= PLENTY + bytes)
}

/// Fails like a full disk if `bytes` more would take the reserve of `dir`. Reserves nothing.
pub(crate) fn check_fit(fs: &dyn LogFs, dir: &Path, bytes: u64) -> Result<(), StorageError> {
    match fs.space(dir) {
        Ok(Some(space)) if usable(space) < bytes => {
            Err(io::Error::from(Errno::NOSPC)).describe("copy to", dir)
        }
        _ => Ok(()),
    }
}

fn usable(space: Space) -> u64 {
    space.available.saturating_sub(RESERVE.min(space.total / RESERVE_PART))
}

/// Rejects records before the disk is completely full. The metadata log and the checkpoints, which may be on
/// the same disk, need space as well, and without it the node would fail.
#[derive(Debug, Default)]
pub(crate) struct Room {
    /// How many bytes may be written without another check. Concurrent writers may together exceed it a
    /// little.
    unchecked: AtomicI64,
    /// How many bytes the last rejected records lacked; 0 once other records have fitted.
    missing: AtomicU64,
}

impl Room {
    /// Reserves `bytes` in `dir`.
    ///
    /// # Errors
    /// The error of a full disk, if less than the reserve would remain.
    pub(crate) fn take(&self, fs: &dyn LogFs, dir: &Path, bytes: u64) -> Result<(), StorageError> {
        let wanted = i64::try_from(bytes).unwrap_or(i64::MAX);
        let before = self.unchecked.fetch_sub(wanted, Ordering::Relaxed);
        if before >= wanted {
            return Ok(());
        }
        // A file system that does not report its free space will reject writes by itself.
        let Ok(Some(space)) = fs.space(dir) else {
            self.unchecked.store(UNCHECKED_MAX as i64, Ordering::Relaxed);
            return Ok(());
        };
        let free = usable(space);
        if free < bytes {
            self.unchecked.store(0, Ordering::Relaxed);
            self.missing.store(bytes - free, Ordering::Relaxed);
            return Err(io::Error::from(Errno::NOSPC)).describe("write to", dir);
        }
        self.missing.store(0, Ordering::Relaxed);
        let unchecked = ((free - bytes) / 2).min(UNCHECKED_MAX);
        self.unchecked.store(i64::try_from(unchecked).unwrap_or(0), Ordering::Relaxed);
        Ok(())
    }

    /// How many bytes the last rejected records lacked; 0 if others have fitted since, or if there is enough
    /// space now.
    pub(crate) fn missing(&self, fs: &dyn LogFs, dir: &Path) -> u64 {
        let missing = self.missing.load(Ordering::Relaxed);
        if missing > 0
            && let Ok(Some(Space { available, total })) = fs.space(dir)
            && available > 2 * RESERVE.min(total / RESERVE_PART)
        {
            self.missing.store(0, Ordering::Relaxed);
            return 0;
        }
        missing
    }

    /// Checks the free space again before the next record, since other programs write to the disk, too.
    pub(crate) fn doubt(&self) {
        self.unchecked.store(0, Ordering::Relaxed);
    }
}
