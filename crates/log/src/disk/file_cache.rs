//! Closes unused files when too many are open.
//!
//! A node may have a hundred thousand partitions, but a process only some thousand open files. Every segment
//! file is opened at its first use. If more files are open than the capacity allows, those not used since the
//! last round are closed (the CLOCK algorithm: a hit only sets a flag). A file with unsynced bytes is synced
//! before it is closed, because a file opened later may not report that the system lost them.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Bounds the open files of all logs that share it.
#[derive(Debug)]
pub struct FileCache {
    capacity: usize,
    clock: Mutex<VecDeque<Weak<dyn Closable>>>,
}

impl FileCache {
    /// A cache that keeps about `capacity` files open: more only while all of them are in use at once.
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity: capacity.max(1), clock: Mutex::default() })
    }

    /// How many files are open.
    pub fn open_files(&self) -> usize {
        let clock = self.clock.lock();
        clock.iter().filter_map(Weak::upgrade).filter(|file| file.is_open()).count()
    }

    /// Registers an opened file, and closes others if there are too many, or if the process `is_short` of
    /// descriptors.
    pub(super) fn opened(&self, file: &Arc<dyn Closable>, is_short: bool) {
        let mut clock = self.clock.lock();
        // A weak pointer keeps the memory of a deleted file, so those go before the queue grows.
        if clock.len() == clock.capacity() {
            clock.retain(|other| other.strong_count() > 0);
            let left = clock.len();
            clock.reserve(left);
        }
        let capacity = if is_short { self.capacity.min(clock.len() * 3 / 4).max(1) } else { self.capacity };
        clock.push_back(Arc::downgrade(file));
        let mut unsynced = Vec::new();
        // At most two rounds: the first clears the flags, the second finds an unused file.
        let mut turns = 2 * clock.len();
        while clock.len() > capacity && turns > 0 {
            turns -= 1;
            let Some(candidate) = clock.pop_front() else { break };
            let Some(other) = candidate.upgrade() else { continue };
            match other.close_if_unused() {
                _ if Arc::ptr_eq(&other, file) => clock.push_back(candidate),
                Closing::Closed => {}
                Closing::Used => clock.push_back(candidate),
                // Remove it from the clock, so that no other thread closes it as well.
                Closing::Unsynced => unsynced.push(other),
            }
        }
        drop(clock);
        for other in unsynced {
            // A sync error takes that file's directory out of service. It must not fail the caller, which
            // opens another file, perhaps in another directory.
            let is_avoided = other.is_on_avoided_disk() && !file.is_on_avoided_disk();
            if is_avoided || !other.sync_and_close() {
                self.clock.lock().push_back(Arc::downgrade(&other));
            }
        }
    }

    /// Registers a file again that the cache closed during a write, and that has got its handle back.
    /// Otherwise the cache would never close it. The next file that is opened makes room for it.
    pub(super) fn reopened(&self, file: &Arc<dyn Closable>) {
        self.clock.lock().push_back(Arc::downgrade(file));
    }
}

/// What happened to a file that the clock visited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Closing {
    Closed,
    /// It was used since the previous visit.
    Used,
    /// It has unsynced bytes.
    Unsynced,
}

/// An open file, as the cache sees it.
pub(crate) trait Closable: Debug + Send + Sync {
    fn is_open(&self) -> bool;

    /// Whether its disk is hung or slow, so that work for other disks must not wait for it.
    fn is_on_avoided_disk(&self) -> bool;

    /// Closes the file unless it was used since the last call, or has unsynced bytes.
    fn close_if_unused(&self) -> Closing;

    /// Returns whether the file is closed: not if the sync failed, or if it was written meanwhile.
    fn sync_and_close(&self) -> bool;
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Closable for () {
        fn is_open(&self) -> bool {
            true
        }

        fn is_on_avoided_disk(&self) -> bool {
            false
        }

        fn close_if_unused(&self) -> Closing {
            Closing::Used
        }

        fn sync_and_close(&self) -> bool {
            false
        }
    }

    #[test]
    fn deleted_files_are_forgotten_long_before_the_cache_is_full() {
        let cache = FileCache::new(1_000_000);
        let open = || {
            let file: Arc<dyn Closable> = Arc::new(());
            cache.opened(&file, false);
            file
        };
        let _kept = [(); 10].map(|()| open());
        (0..10_000).for_each(|_| drop(open()));
        assert_eq!(cache.open_files(), 10);
        assert!(cache.clock.lock().len() <= 40);
    }
}
