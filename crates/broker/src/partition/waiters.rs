//! Wakes callers that wait for a partition to change.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The kind of change to wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interest {
    /// A change that concerns consumers: the high watermark, the last stable offset or the leader has
    /// changed.
    Committed,
    /// A change that concerns followers: any of those, or the log end or the log start has moved.
    Anything,
}

/// Wakes a task that waits for any number of partitions. A wake-up while the task is not waiting is kept:
/// check the condition, wait, then check again. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct PartitionWakeUp(Arc<Notify>);

impl PartitionWakeUp {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn wake(&self) {
        self.0.notify_one();
    }

    pub(crate) fn as_target(&self) -> Arc<dyn WakeTarget> {
        Arc::clone(&self.0) as Arc<dyn WakeTarget>
    }

    /// Waits for a wake-up since the last return of this method. If several tasks wait, only one returns.
    pub async fn woken(&self) {
        self.0.notified().await;
    }
}

/// Something that a partition can wake, such as a request or one partition's entry in a fetch session.
pub trait WakeTarget: Send + Sync + fmt::Debug {
    /// This is called with the partition's lock held, so it must not block.
    fn wake(&self);
}

impl WakeTarget for Notify {
    fn wake(&self) {
        self.notify_one();
    }
}

type Slots = Vec<Option<(Interest, Arc<dyn WakeTarget>)>>;

/// The waiters of one partition. A free slot is `None`.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    slots: Mutex<Slots>,
}

/// The registration of a waiter, which ends when this is dropped.
#[derive(Debug)]
#[must_use = "the waiting ends when this is dropped"]
pub struct Watch {
    waiters: Arc<Waiters>,
    slot: usize,
}

impl Waiters {
    pub(crate) fn watch(self: &Arc<Self>, interest: Interest, target: Arc<dyn WakeTarget>) -> Watch {
        let mut slots = self.lock();
        let entry = Some((interest, target));
        let slot = match slots.iter().position(Option::is_none) {
            Some(free) => {
                slots[free] = entry;
                free
            }
            None => {
                slots.push(entry);
                slots.len() - 1
            }
        };
        Watch { waiters: Arc::clone(self), slot }
    }

    /// Wakes the waiters for `what`. A change for consumers also wakes followers.
    pub(crate) fn wake(&self, what: Interest) {
        for (interest, target) in self.lock().iter().flatten() {
            if what == Interest::Committed || *interest == Interest::Anything {
                target.wake();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut slots = self.waiters.lock();
        if let Some(slot) = slots.get_mut(self.slot) {
            *slot = None;
        }
        while slots.last().is_some_and(Option::is_none) {
            slots.pop();
        }
    }
}
