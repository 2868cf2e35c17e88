//! Takes the lock of a partition, whose holder may have panicked or be stuck on a hung disk.
//!
//! No caller waits for a hung disk. One that gives up *suspends* the partition: it serves nothing, waiting appends fail,
//! and events are kept, of repeated [`News`] only the last. The next caller that gets the lock handles them in order, and publishes the role again.

use std::collections::{HashMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use klamm_replica::AppendId;
use klamm_types::BrokerId;
use parking_lot::{Mutex, MutexGuard};

use super::{Interest, PartitionHandle, Role, State, append};
use crate::storage::disks::{Disk, wait_unless};

type Step = Box<dyn FnOnce(&PartitionHandle, &mut State) + Send>;

/// An event that can come any number of times while a disk hangs, and makes the previous one of its kind obsolete. Other
/// events answer the replica's own requests, of which a suspended one makes none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum News {
    Image,
    BrokerEpoch,
    Unreachable,
    Flushed,
    FollowerFlushed(BrokerId),
    LogFailed,
}

/// The steps that wait for the disk, in order.
struct Deferred<S>(VecDeque<(Option<News>, S)>);

impl<S> Deferred<S> {
    fn push(&mut self, news: Option<News>, step: S) {
        if news.is_some() {
            self.0.retain(|(known, _)| *known != news);
        }
        self.0.push_back((news, step));
    }

    fn pop(&mut self) -> Option<S> {
        self.0.pop_front().map(|(_, step)| step)
    }
}

/// The appends that wait for their acknowledgement. They have a lock of their own, so that they can fail while the
/// partition's is held.
pub(super) type WaitingAppends = Mutex<HashMap<AppendId, append::Waiting, foldhash::fast::FixedState>>;

pub(super) struct PartitionLock {
    state: Mutex<State>,
    is_poisoned: AtomicBool,
    /// Changes only under the lock of `deferred`.
    is_suspended: AtomicBool,
    deferred: Mutex<Deferred<Step>>,
    /// How many responses of the leader are about to be written.
    pending_writes: AtomicUsize,
}

impl PartitionLock {
    pub(super) fn new(state: State) -> Self {
        Self {
            state: Mutex::new(state),
            is_poisoned: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            deferred: Mutex::new(Deferred(VecDeque::new())),
            pending_writes: AtomicUsize::new(0),
        }
    }
}

/// The locked state of a partition.
pub(super) struct Entered<'a> {
    state: MutexGuard<'a, State>,
    is_poisoned: &'a AtomicBool,
}

impl Deref for Entered<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Entered<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.is_poisoned.store(true, Ordering::Relaxed);
        }
    }
}

/// Why a step has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unavailable {
    /// An earlier step has panicked.
    Poisoned,
    /// The disk is hung, and the step has not begun.
    Hung,
    /// The step has begun, and is stuck on the disk or has panicked.
    Interrupted,
}

impl PartitionHandle {
    /// Takes the lock. Fails if a step has panicked or is stuck, so that requests get an error.
    pub(super) fn enter(&self) -> Result<Entered<'_>, Unavailable> {
        let lock = &self.shared.lock;
        let state = lock.state.try_lock().or_else(|| {
            let is_hung = || self.shared.disks.is_hung();
            let is_stuck = lock.is_suspended.load(Ordering::Acquire) && is_hung();
            if is_stuck { None } else { wait_unless(is_hung, |time| lock.state.try_lock_for(time)) }
        });
        let Some(state) = state else {
            suspend(self, None);
            return Err(Unavailable::Hung);
        };
        let mut state = Entered { state, is_poisoned: &lock.is_poisoned };
        if lock.is_poisoned.load(Ordering::Relaxed) {
            state.deletions.clear();
            self.shared.appends.lock().clear();
            let failed = Role { is_failed: true, is_leader: false, ..Role::clone(&self.role.load()) };
            self.role.store(Arc::new(failed));
            return Err(Unavailable::Poisoned);
        }
        if lock.is_suspended.load(Ordering::Acquire) {
            resume(self, &mut state);
        }
        Ok(state)
    }

    /// Runs a step that must not be lost: now, or in its turn when the disk responds again.
    pub(super) fn step(&self, step: impl FnOnce(&Self, &mut State) + Send + 'static) {
        step_or_defer(self, None, step);
    }
}

/// Like [`PartitionHandle::step`], but while the disk hangs the step replaces an earlier one for the same `news`.
pub(super) fn on_news(
    handle: &PartitionHandle,
    news: News,
    step: impl FnOnce(&PartitionHandle, &mut State) + Send + 'static,
) {
    step_or_defer(handle, Some(news), step);
}

fn step_or_defer(
    handle: &PartitionHandle,
    news: Option<News>,
    step: impl FnOnce(&PartitionHandle, &mut State) + Send + 'static,
) {
    match handle.enter() {
        Ok(mut state) => {
            step(handle, &mut state);
            handle.leave(state);
        }
        Err(Unavailable::Hung) => suspend(handle, Some((news, Box::new(step)))),
        Err(_) => {}
    }
}

/// Runs a step that writes to the log, on the disk's threads if it has any, and waits for its result.
pub(super) fn write<T: Send + 'static>(
    handle: &PartitionHandle,
    step: impl FnOnce(&PartitionHandle, &mut State) -> T + Send + 'static,
) -> Result<T, Unavailable> {
    let disk = handle.shared.disks.current();
    if disk.hangs_in_writes() {
        return Err(Unavailable::Hung);
    }
    let Some(threads) = disk.threads() else {
        let mut state = handle.enter()?;
        let result = step(handle, &mut state);
        handle.leave(state);
        return Ok(result);
    };
    let (sender, result) = mpsc::sync_channel(1);
    let unclaimed = Arc::new(Mutex::new(Some(step)));
    let partition = handle.clone();
    let claim = Arc::clone(&unclaimed);
    threads.spawn(move || {
        let Ok(mut state) = partition.enter() else { return };
        // Claimed under the partition's lock: a step that was given up never runs after the partition has resumed.
        let step = claim.lock().take();
        let result = step.map(|step| step(&partition, &mut state));
        partition.leave(state);
        // The caller may have given up.
        drop(sender.send(result));
    });
    let ended = |time| Some(result.recv_timeout(time)).filter(|ended| !is_timeout(ended));
    if let Some(Ok(Some(result))) =
        wait_unless(|| disk.health().is_hung() || handle.shared.disks.is_hung(), ended)
    {
        return Ok(result);
    }
    if unclaimed.lock().take().is_some() {
        return Err(Unavailable::Hung);
    }
    suspend(handle, None);
    Err(Unavailable::Interrupted)
}

/// Runs `work`, which writes what the leader has sent. On the disk's threads, the caller does not wait for it.
pub(super) fn write_fetched(handle: &PartitionHandle, work: impl FnOnce(&PartitionHandle) + Send + 'static) {
    handle.shared.lock.pending_writes.fetch_add(1, Ordering::Relaxed);
    let counted = |partition: &PartitionHandle| {
        work(partition);
        partition.shared.lock.pending_writes.fetch_sub(1, Ordering::Relaxed);
    };
    let disk = handle.shared.disks.current();
    match disk.threads() {
        Some(threads) => {
            let partition = handle.clone();
            threads.spawn(move || counted(&partition));
        }
        None => counted(handle),
    }
}

/// Whether this replica has got records that are not on its disk yet, or cannot handle any.
pub(crate) fn awaits_disk(handle: &PartitionHandle) -> bool {
    let lock = &handle.shared.lock;
    let log = &handle.shared.log;
    lock.pending_writes.load(Ordering::Relaxed) > 0
        || lock.is_suspended.load(Ordering::Relaxed)
        || log.flushed_end_offset() < log.log_end_offset()
}

pub(crate) fn is_on(handle: &PartitionHandle, disk: &Disk) -> bool {
    handle.shared.disks.any(|own| std::ptr::eq(own, disk))
}

fn suspend(handle: &PartitionHandle, step: Option<(Option<News>, Step)>) {
    let lock = &handle.shared.lock;
    let mut deferred = lock.deferred.lock();
    if let Some((news, step)) = step {
        deferred.push(news, step);
    }
    lock.is_suspended.store(true, Ordering::Release);
    // The leader may change meanwhile. A coordinator must also reload, since an append may still be written.
    let old = handle.role.rcu(|role| Role { leader: None, is_leader: false, ..Role::clone(role) });
    drop(deferred);
    drop(std::mem::take(&mut *handle.shared.appends.lock()));
    if old.leader.is_some() {
        handle.waiters.wake(Interest::Committed);
    }
}

fn resume(handle: &PartitionHandle, state: &mut State) {
    let lock = &handle.shared.lock;
    loop {
        let mut deferred = lock.deferred.lock();
        let Some(step) = deferred.pop() else {
            lock.is_suspended.store(false, Ordering::Release);
            return handle.publish_role(state);
        };
        drop(deferred);
        step(handle, state);
    }
}

fn is_timeout<T>(received: &Result<T, mpsc::RecvTimeoutError>) -> bool {
    matches!(received, Err(mpsc::RecvTimeoutError::Timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_repeated_news_the_last_is_kept_in_its_place() {
        let mut deferred = Deferred(VecDeque::new());
        deferred.push(None, "a response".to_owned());
        for round in 0..1_000 {
            deferred.push(Some(News::FollowerFlushed(BrokerId(2 + round % 2))), format!("flushed {round}"));
            deferred.push(Some(News::Image), format!("image {round}"));
        }
        deferred.push(None, "a timer".to_owned());
        let steps: Vec<_> = std::iter::from_fn(|| deferred.pop()).collect();
        assert_eq!(steps, ["a response", "flushed 998", "flushed 999", "image 999", "a timer"]);
    }
}
