//! Takes the lock of a partition, whose holder may have panicked or be stuck on a hung disk.
//!
//! No caller waits for a hung disk. A caller that gives up suspends the partition, and the next caller that
//! gets the lock resumes it. [`Suspension`] has the rules; this file has the locks and threads around it.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use klamm_os::Operation;
use klamm_replica::{Input, Suspension, SuspensionEffect, SuspensionEvent};
use parking_lot::{Mutex, MutexGuard};

use super::step_io::StepIo;
use super::{Interest, PartitionHandle, Role, State};
use crate::storage::disks::wait_unless;

pub(super) struct PartitionLock {
    state: Mutex<State>,
    is_poisoned: AtomicBool,
    suspension: Mutex<Suspension<StepIo>>,
    /// A copy of [`Suspension::is_suspended`], so that a partition that serves never takes the second lock.
    /// It changes only under that lock.
    is_suspended: AtomicBool,
    /// The number of fetch responses that are about to be written.
    pending_writes: AtomicUsize,
}

impl PartitionLock {
    pub(super) fn new(state: State) -> Self {
        Self {
            state: Mutex::new(state),
            is_poisoned: AtomicBool::new(false),
            suspension: Mutex::default(),
            is_suspended: AtomicBool::new(false),
            pending_writes: AtomicUsize::new(0),
        }
    }
}

/// The locked state of a partition. A panic while it is held poisons the partition.
pub(super) struct Entered<'a> {
    state: MutexGuard<'a, State>,
    is_poisoned: &'a AtomicBool,
    _watched: Operation,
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
    /// Takes the lock, and resumes the partition if it is suspended. Fails if a step has panicked or is
    /// stuck, so that requests get an error.
    pub(super) fn enter(&self) -> Result<Entered<'_>, Unavailable> {
        let lock = &self.shared.lock;
        let state = lock.state.try_lock().or_else(|| {
            let is_hung = || self.shared.disks.is_hung();
            let is_stuck = lock.is_suspended.load(Ordering::Acquire) && is_hung();
            if is_stuck { None } else { wait_unless(is_hung, |time| lock.state.try_lock_for(time)) }
        });
        let Some(state) = state else {
            self.suspend(SuspensionEvent::RequestFailed);
            return Err(Unavailable::Hung);
        };
        let mut state = Entered { state, is_poisoned: &lock.is_poisoned, _watched: Operation::begin() };
        if lock.is_poisoned.load(Ordering::Relaxed) {
            state.deletions.clear();
            self.shared.appends.fail_all();
            let failed = Role { is_failed: true, is_leader: false, ..Role::clone(&self.role.load()) };
            self.role.store(Arc::new(failed));
            return Err(Unavailable::Poisoned);
        }
        if lock.is_suspended.load(Ordering::Acquire) {
            self.resume(&mut state);
        }
        Ok(state)
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.shared.lock.state.is_locked()
    }

    /// Handles `input` now, or in its turn when the disk responds again.
    pub(super) fn submit(&self, input: Input<StepIo>) {
        match self.enter() {
            Ok(mut state) => {
                self.handle(&mut state, input);
                self.leave(state);
            }
            Err(Unavailable::Hung) => self.suspend(SuspensionEvent::InputBlocked(input)),
            Err(Unavailable::Poisoned | Unavailable::Interrupted) => {}
        }
    }

    /// Runs a step that writes to the log, on the disk's threads if it has any, and waits for its result.
    pub(super) fn write<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Self, &mut State) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let disk = self.shared.disks.current();
        if disk.hangs_in_writes() {
            return Err(Unavailable::Hung);
        }
        let Some(threads) = disk.threads() else {
            let mut state = self.enter()?;
            let result = step(self, &mut state);
            self.leave(state);
            return Ok(result);
        };
        let (sender, result) = mpsc::sync_channel(1);
        let queued = Arc::new(Mutex::new(Some(step)));
        let partition = self.clone();
        let shared_step = Arc::clone(&queued);
        threads.spawn(move || {
            let Ok(mut state) = partition.enter() else { return };
            // The step is taken under the partition's lock, so that a step that was given up never runs
            // after the partition has resumed.
            let step = shared_step.lock().take();
            let result = step.map(|step| step(&partition, &mut state));
            partition.leave(state);
            // The caller may have given up.
            drop(sender.send(result));
        });
        let ended = |time| Some(result.recv_timeout(time)).filter(|ended| !is_timeout(ended));
        if let Some(Ok(Some(result))) =
            wait_unless(|| disk.health().is_hung() || self.shared.disks.is_hung(), ended)
        {
            return Ok(result);
        }
        if queued.lock().take().is_some() {
            return Err(Unavailable::Hung);
        }
        self.suspend(SuspensionEvent::RequestFailed);
        Err(Unavailable::Interrupted)
    }

    /// Runs `work`, which writes what the leader has sent. If the disk has threads, the caller does not wait.
    pub(super) fn write_fetched(&self, work: impl FnOnce(&Self) + Send + 'static) {
        self.shared.lock.pending_writes.fetch_add(1, Ordering::Relaxed);
        let counted = |partition: &Self| {
            work(partition);
            partition.shared.lock.pending_writes.fetch_sub(1, Ordering::Relaxed);
        };
        let disk = self.shared.disks.current();
        match disk.threads() {
            Some(threads) => {
                let partition = self.clone();
                threads.spawn(move || counted(&partition));
            }
            None => counted(self),
        }
    }

    /// Stops serving after a caller has given up waiting for the disk.
    fn suspend(&self, event: SuspensionEvent<StepIo>) {
        let lock = &self.shared.lock;
        let mut suspension = lock.suspension.lock();
        let effect = suspension.step(event);
        assert!(matches!(effect, SuspensionEffect::StopServing), "a caller without the lock got {effect:?}");
        lock.is_suspended.store(true, Ordering::Release);
        // The leader may change meanwhile. A coordinator must also reload, since an append may still be
        // written.
        let old = self.role.rcu(|role| Role { leader: None, is_leader: false, ..Role::clone(role) });
        drop(suspension);
        self.shared.appends.fail_all();
        if old.leader.is_some() {
            self.waiters.wake(Interest::Committed);
        }
    }

    /// Handles the deferred inputs, and then publishes the role again.
    fn resume(&self, state: &mut State) {
        let lock = &self.shared.lock;
        loop {
            let mut suspension = lock.suspension.lock();
            let SuspensionEffect::Handle(input) = suspension.step(SuspensionEvent::LockHeld) else {
                lock.is_suspended.store(false, Ordering::Release);
                return self.publish_role(state);
            };
            // The input may write to a disk that hangs again, and other callers must be able to give up then.
            drop(suspension);
            self.handle(state, input);
        }
    }

    /// Whether this replica has received records that are not on its disk yet, or is suspended.
    pub(crate) fn awaits_disk(&self) -> bool {
        let lock = &self.shared.lock;
        let log = &self.shared.log;
        lock.pending_writes.load(Ordering::Relaxed) > 0
            || lock.is_suspended.load(Ordering::Relaxed)
            || log.flushed_end_offset() < log.log_end_offset()
    }
}

fn is_timeout<T>(received: &Result<T, mpsc::RecvTimeoutError>) -> bool {
    matches!(received, Err(mpsc::RecvTimeoutError::Timeout))
}
