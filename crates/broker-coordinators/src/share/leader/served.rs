//! One share partition on its leader: the state machine behind a lock, and the requests that wait for it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_broker::PartitionHandle;
use klamm_broker::partition::{NotServing, ReadIsolation, WakeTarget};
use klamm_coordinator::share::ShareKey;
use klamm_coordinator::share::partition::{Acknowledgement, Now, SharePartition, WriteId};
use klamm_types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::batches::BatchCache;
use super::settings::GroupSettings;
use super::waiting::WaitingBatches;
use super::{PendingAcknowledgement, Service, ShareError};

/// A share partition from the start of its load until it is unloaded. A later load creates a new value.
pub(super) struct ServedPartition {
    pub(super) service: Arc<Service>,
    pub(super) key: ShareKey,
    pub(super) replica: PartitionHandle,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) readiness: Arc<Readiness>,
    /// Wakes the share partition's task.
    pub(super) work: Notify,
    /// Whether the phase is [`Phase::Unloaded`], for checks without the lock.
    is_unloaded: AtomicBool,
    state: Mutex<State>,
}

pub(super) struct State {
    pub(super) phase: Phase,
    pub(super) settings: GroupSettings,
    /// The number of members that keep the share partition loaded.
    members: usize,
    /// The last ticket that was given out; see [`Lease::ticket`].
    pub(super) last_ticket: u64,
    /// Members with a ticket up to this one may fetch.
    pub(super) confirmed_ticket: u64,
}

pub(super) enum Phase {
    Loading,
    Active(Box<Active>),
    Unloaded(ShareError),
}

pub(super) struct Active {
    pub(super) machine: SharePartition,
    pub(super) cache: BatchCache,
    pub(super) waiting: WaitingBatches,
    /// The offsets with due records that the last walk did not reach. The next walk resumes there.
    pub(super) unvisited: Option<Range<Offset>>,
    /// The acknowledgements that wait for a write, in the order of the writes.
    pub(super) unconfirmed: VecDeque<(WriteId, oneshot::Sender<Result<(), ShareError>>)>,
    /// Whether the task has a write in flight. It then takes the next write without being woken.
    pub(super) is_writing: bool,
    /// When the timer of the task goes off.
    pub(super) wakeup: Timestamp,
    /// The totals of expired and of given-up records that are in the broker's metrics already.
    pub(super) counted: [u64; 2],
}

/// A member's use of a share partition.
#[derive(Clone)]
pub(super) struct Lease {
    pub(super) served: Arc<ServedPartition>,
    /// The member gets records only after the share coordinator has accepted a read or write that began after
    /// this ticket was given out. That proves that the loaded state is still valid.
    ///
    /// The leader is not notified when the group's offsets are reset. A reset needs an empty group, but an
    /// old session may still keep the old state loaded. So every new member causes a write, which the
    /// coordinator fences after a reset.
    pub(super) ticket: u64,
}

/// Wakes the fetches that wait for a share partition.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// Wakes fetches that take any record. They are woken one at a time, and each wakes the next if it leaves
    /// records available.
    pub(super) turn: Notify,
    /// Wakes all fetches that might not take a record, because they wait for `MinBytes` or for their ticket,
    /// or because their member is at its limit.
    pub(super) change: Notify,
    /// Whether a task will wake all fetches after a load from the object store.
    pub(super) awaits_store: AtomicBool,
}

impl Readiness {
    pub(super) fn wake_all(&self) {
        self.turn.notify_waiters();
        self.change.notify_waiters();
    }
}

impl WakeTarget for Readiness {
    fn wake(&self) {
        self.turn.notify_one();
        self.change.notify_waiters();
    }
}

/// The locked state. After a panic it may be inconsistent, so the share partition is unloaded.
#[derive(derive_more::Deref, derive_more::DerefMut)]
pub(super) struct Locked<'a> {
    // Fields are dropped in this order, so the lock is free when the share partition is unloaded.
    #[deref(forward)]
    #[deref_mut(forward)]
    state: MutexGuard<'a, State>,
    _on_panic: UnloadOnPanic<'a>,
}

struct UnloadOnPanic<'a>(&'a ServedPartition);

impl Drop for UnloadOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.unload(ShareError::Failed);
        }
    }
}

impl State {
    /// Returns `None` during the load, and the reason once the share partition is unloaded.
    pub(super) fn active(&mut self) -> Result<Option<&mut Active>, ShareError> {
        match &mut self.phase {
            Phase::Loading => Ok(None),
            Phase::Active(active) => Ok(Some(active)),
            Phase::Unloaded(reason) => Err(*reason),
        }
    }

    pub(super) fn has_members(&self) -> bool {
        self.members > 0
    }
}

impl ServedPartition {
    pub(super) fn new(
        service: Arc<Service>,
        key: ShareKey,
        replica: PartitionHandle,
        leader_epoch: LeaderEpoch,
        settings: GroupSettings,
    ) -> Arc<Self> {
        let state =
            State { phase: Phase::Loading, settings, members: 0, last_ticket: 0, confirmed_ticket: 0 };
        Arc::new(Self {
            service,
            key,
            replica,
            leader_epoch,
            readiness: Arc::default(),
            work: Notify::new(),
            is_unloaded: AtomicBool::new(false),
            state: Mutex::new(state),
        })
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        Locked { state: self.state.lock(), _on_panic: UnloadOnPanic(self) }
    }

    /// Keeps the share partition loaded for one more member. The caller must hold the service's lock, so that
    /// the share partition is not unloaded meanwhile.
    pub(super) fn add_member(self: &Arc<Self>) -> Lease {
        self.state.lock().members += 1;
        Lease { served: Arc::clone(self), ticket: self.take_ticket() }
    }

    pub(super) fn take_ticket(&self) -> u64 {
        let mut state = self.state.lock();
        state.last_ticket += 1;
        self.work.notify_one();
        state.last_ticket
    }

    /// Releases the member's records.
    pub(super) fn remove_member(&self, member: &str) {
        let now = self.service.now();
        let mut state = self.lock();
        state.members -= 1;
        if let Ok(Some(active)) = state.active() {
            active.machine.release_member(now, member);
        }
        self.unlock(state, now);
        self.work.notify_one();
    }

    /// Applies all acknowledgements or none.
    pub(super) fn acknowledge(
        &self,
        member: &str,
        acknowledgements: &[Acknowledgement<'_>],
        may_renew: bool,
    ) -> Result<PendingAcknowledgement, ShareError> {
        let now = self.service.now();
        let mut state = self.lock();
        if !state.settings.may_renew && acknowledgements.iter().any(Acknowledgement::has_renewal) {
            return Err(ShareError::RenewalDisabled);
        }
        let active = state.active()?.ok_or(ShareError::NothingAcquired)?;
        active.machine.on_log_start_moved(self.replica.bounds().log_start_offset);
        let applied = active.machine.acknowledge(now, member, acknowledgements, may_renew);
        let pending = applied.map(|write| {
            if active.machine.is_committed(write) {
                return PendingAcknowledgement::ready(Ok(()));
            }
            let (sender, receiver) = oneshot::channel();
            active.unconfirmed.push_back((write, sender));
            PendingAcknowledgement::later(receiver)
        });
        self.unlock(state, now);
        Ok(pending?)
    }

    pub(super) fn set_settings(&self, settings: GroupSettings) {
        let mut state = self.lock();
        if std::mem::replace(&mut state.settings, settings) == settings {
            return;
        }
        if let Ok(Some(active)) = state.active() {
            active.machine.set_config(settings.partition);
            active.cache.invalidate();
        }
        self.unlock(state, self.service.now());
        // A fetch that waits for its turn may be at a new limit, and would not pass the turn on.
        self.readiness.wake_all();
        // The dead letters in flight may not be needed any more.
        self.work.notify_one();
    }

    /// Frees the lock, and wakes the task and a fetch if the last change has left work for them.
    pub(super) fn unlock(&self, mut state: Locked<'_>, now: Now) {
        let end_offset = self.end_offset(state.settings.isolation);
        let Ok(Some(active)) = state.active() else { return };
        let machine = &active.machine;
        let needs_write = !active.is_writing && !machine.is_committed(machine.latest_write());
        let needs_timer = machine.next_wakeup(now).is_some_and(|at| at < active.wakeup);
        let is_fetchable = machine.is_fetchable(now, end_offset);
        drop(state);
        if needs_write || needs_timer {
            self.work.notify_one();
        }
        if is_fetchable {
            self.readiness.wake();
        }
    }

    /// The offset at which the records end that the group may get.
    pub(super) fn end_offset(&self, isolation: ReadIsolation) -> Offset {
        let bounds = self.replica.bounds();
        match isolation {
            ReadIsolation::ReadUncommitted => bounds.high_watermark,
            ReadIsolation::ReadCommitted => bounds.last_stable_offset,
        }
    }

    /// Fails unless this broker may hand out records. Unloads the share partition if its leader epoch is
    /// over.
    pub(super) fn check_leads(&self) -> Result<(), ShareError> {
        match self.replica.check_leads(self.leader_epoch) {
            Ok(()) => Ok(()),
            // The broker may get its session with the controller back, and members then still hold their
            // records.
            Err(NotServing::LeaseExpired) => Err(ShareError::NotLeader),
            Err(error) => {
                self.unload(error.into());
                Err(error.into())
            }
        }
    }

    pub(super) fn is_unloaded(&self) -> bool {
        self.is_unloaded.load(Ordering::Acquire)
    }

    /// Drops the state with all locks, and fails the waiting requests with `reason`.
    pub(super) fn unload(&self, reason: ShareError) {
        self.unload_if(reason, |_| true);
    }

    /// Unloads the share partition if `condition` holds. No member can be added between the check and the
    /// unloading.
    pub(super) fn unload_if(&self, reason: ShareError, condition: impl FnOnce(&State) -> bool) {
        let mut all = self.service.served.lock();
        let mut state = self.state.lock();
        if self.is_unloaded() || !condition(&state) {
            return;
        }
        let phase = std::mem::replace(&mut state.phase, Phase::Unloaded(reason));
        self.is_unloaded.store(true, Ordering::Release);
        all.remove(&self.key);
        drop(state);
        drop(all);
        self.readiness.wake_all();
        self.work.notify_one();
        let Phase::Active(mut active) = phase else { return };
        active.fail_unconfirmed(reason);
        if !std::thread::panicking() {
            self.service.metrics.count_totals(&mut active, self.service.now());
        }
    }
}

impl Active {
    pub(super) fn new(machine: SharePartition) -> Self {
        Self {
            machine,
            cache: BatchCache::default(),
            waiting: WaitingBatches::default(),
            unvisited: None,
            unconfirmed: VecDeque::new(),
            is_writing: false,
            wakeup: Timestamp(i64::MAX),
            counted: [0; 2],
        }
    }

    /// Responds to the acknowledgements whose write is committed.
    pub(super) fn confirm(&mut self) {
        while let Some((_, sender)) =
            self.unconfirmed.pop_front_if(|(write, _)| self.machine.is_committed(*write))
        {
            // The request may have lost its connection.
            let _ = sender.send(Ok(()));
        }
    }

    pub(super) fn fail_unconfirmed(&mut self, reason: ShareError) {
        for (_, sender) in self.unconfirmed.drain(..) {
            let _ = sender.send(Err(reason));
        }
    }
}
