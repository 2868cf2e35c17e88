//! Tracks the disk of a partition, so that callers can tell whether it hangs. The disk changes when the log
//! moves to another directory.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use klamm_log::{LogError, LogManager, LogMove};

use super::PartitionHandle;
use crate::storage::disks::Disk;

pub(super) struct PartitionDisks {
    current: ArcSwap<Disk>,
    /// The new disk during a switch, in which the partition may wait for either disk.
    next: ArcSwapOption<Disk>,
}

impl PartitionDisks {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Self { current: ArcSwap::new(disk), next: ArcSwapOption::empty() }
    }

    pub(super) fn current(&self) -> Guard<Arc<Disk>> {
        self.current.load()
    }

    /// Whether `test` holds for a disk that the partition may wait for.
    pub(super) fn any(&self, test: impl Fn(&Disk) -> bool) -> bool {
        test(&self.current()) || self.next.load().as_deref().is_some_and(test)
    }

    pub(super) fn is_hung(&self) -> bool {
        self.any(|disk| disk.health().is_hung())
    }
}

impl PartitionHandle {
    pub fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.shared.disks.current())
    }

    pub(crate) fn is_on(&self, disk: &Disk) -> bool {
        self.shared.disks.any(|own| std::ptr::eq(own, disk))
    }

    /// Runs [`LogManager::switch`] to the directory on `disk`, under the partition's lock. Callers can give
    /// up waiting for that lock if a disk hangs, and it keeps files from changing after the partition was
    /// closed.
    pub(crate) fn switch_log(
        &self,
        logs: &LogManager,
        moving: &mut LogMove,
        disk: &Arc<Disk>,
    ) -> Result<Option<u64>, LogError> {
        let Ok(state) = self.enter() else { return Ok(None) };
        if state.closed {
            return Ok(None);
        }
        let disks = &self.shared.disks;
        disks.next.store(Some(Arc::clone(disk)));
        let switched = logs.switch(moving, self.context.clock.wall());
        if Arc::ptr_eq(self.log().log_dir(), moving.target()) {
            disks.current.store(Arc::clone(disk));
        }
        disks.next.store(None);
        self.leave(state);
        switched
    }
}
