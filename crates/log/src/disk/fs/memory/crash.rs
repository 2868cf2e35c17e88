//! The instants at which the power may fail, and the disk that the next start finds. The *journal* is the
//! in-memory disk's list of all changes and syncs, and a change is *pending* until a sync covers it.

use super::MemoryFs;
use super::crash_plan::{CrashPlan, PendingOperation};
use super::disk::{Change, Disk};

/// One instant at which the power may fail.
pub struct CrashPoint {
    disk: Disk,
    pending: Vec<PendingOperation>,
    capacity: Option<u64>,
}

impl CrashPoint {
    pub(super) fn new(disk: Disk, capacity: Option<u64>) -> Self {
        Self { pending: disk.pending(), disk, capacity }
    }

    /// How many operations the journal had then.
    pub fn position(&self) -> u64 {
        self.disk.position()
    }

    /// The operations that may survive or be lost, oldest first.
    #[must_use]
    pub fn pending(&self) -> &[PendingOperation] {
        &self.pending
    }

    /// The disk as the next boot finds it after a power cut at this point with this plan.
    pub fn power_cut(&self, plan: &CrashPlan) -> MemoryFs {
        MemoryFs::from_disk(self.disk.after_power_cut(&self.pending, plan), self.capacity)
    }

    /// The disk as the next process finds it if this one is killed here: all is visible, and what was pending
    /// still is.
    pub fn process_kill(&self) -> MemoryFs {
        MemoryFs::from_disk(self.disk.after_process_kill(), self.capacity)
    }
}

/// Walks through a recorded journal and stops after every operation.
pub struct CrashPoints {
    point: CrashPoint,
    changes: std::vec::IntoIter<Change>,
    started: bool,
}

impl CrashPoints {
    pub(super) fn new(start: Disk, changes: Vec<Change>, capacity: Option<u64>) -> Self {
        Self { point: CrashPoint::new(start, capacity), changes: changes.into_iter(), started: false }
    }

    /// The next instant: the first is where recording began, the last is after the newest operation.
    #[expect(clippy::should_implement_trait, reason = "it lends the point, which an iterator cannot")]
    pub fn next(&mut self) -> Option<&CrashPoint> {
        if self.started {
            self.point.disk.apply(&self.changes.next()?);
            self.point.pending = self.point.disk.pending();
        }
        self.started = true;
        Some(&self.point)
    }
}
