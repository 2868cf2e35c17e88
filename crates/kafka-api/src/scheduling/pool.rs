//! A budget of bytes, which waiting connections get in a fair order.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use klamm_schedule::{FairQueue, Flow};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::wait_time::WaitTime;

/// A pool of this size keeps an eighth for small amounts, so that they need not wait until large ones are returned.
const LANE_FROM_CAPACITY: i64 = 1 << 20;
/// A request of up to this size may use that eighth even if its client holds much.
const SMALL_REQUEST_BYTES: i64 = 128 << 10;
/// What a quiet connection can save up.
const CREDIT_BYTES: u64 = 128 << 10;

/// A number of bytes that many connections share. A connection that cannot get its bytes waits in a queue.
#[derive(Debug)]
pub(crate) struct FairPool {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The limit for all connections together.
    capacity: i64,
    used: i64,
    /// The part of `used` that has passed the queue.
    lane_used: i64,
    /// What each client id holds through [`FairPool::admit`].
    admitted: BTreeMap<u64, i64>,
    waiting: FairQueue<Waiter>,
    wait_time: WaitTime,
    used_peak: i64,
}

#[derive(Debug)]
struct Waiter {
    bytes: i64,
    client: Option<u64>,
    granted: oneshot::Sender<Permit>,
}

impl FairPool {
    pub(crate) fn new(capacity: u64) -> Arc<Self> {
        let state = State {
            capacity: signed(capacity),
            used: 0,
            lane_used: 0,
            admitted: BTreeMap::new(),
            waiting: FairQueue::new(CREDIT_BYTES),
            wait_time: WaitTime::default(),
            used_peak: 0,
        };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Acquires `bytes` at once, or waits until they are free.
    pub(crate) fn take(self: &Arc<Self>, bytes: u64, flow: &mut Flow) -> Acquire {
        self.acquire(
            bytes,
            flow,
            None,
            |state| if signed(bytes) <= state.lane() / 4 { state.lane() } else { 0 },
        )
    }

    /// Like [`Self::take`], for the beginning of something larger. It never counts as a small amount.
    pub(crate) fn take_part(self: &Arc<Self>, bytes: u64, flow: &mut Flow) -> Acquire {
        self.acquire(bytes, flow, None, |_| 0)
    }

    /// Like [`Self::take`], for a request that may take long to arrive. One client id cannot fill the last eighth with
    /// such requests: it is for small requests, and in part for clients that hold little.
    pub(crate) fn admit(self: &Arc<Self>, bytes: u64, flow: &mut Flow) -> Acquire {
        let [.., client] = flow.path;
        self.acquire(bytes, flow, Some(client), |state| match signed(bytes) {
            bytes if bytes <= SMALL_REQUEST_BYTES.min(state.lane() / 4) => state.lane(),
            bytes if bytes + state.admitted.get(&client).unwrap_or(&0) <= state.lane() => {
                state.lane() / 4 * 3
            }
            _ => 0,
        })
    }

    /// Whether `bytes` would have to queue, or take a part of the last eighth.
    pub(crate) fn is_full(&self, bytes: u64) -> bool {
        let state = self.lock();
        !state.waiting.is_empty() || !state.has_room(signed(bytes))
    }

    /// Grants `bytes` to a request of another pool, if half of this one stays free.
    pub(crate) fn lend(self: &Arc<Self>, bytes: u64) -> Option<Permit> {
        let mut state = self.lock();
        let can_spare = state.waiting.is_empty() && state.used + signed(bytes) <= state.capacity / 2;
        can_spare.then(|| self.permit(&mut state, signed(bytes), None))
    }

    /// `lane_limit` returns how far these bytes may fill the last eighth, for which they need not queue.
    fn acquire(
        self: &Arc<Self>,
        cost: u64,
        flow: &mut Flow,
        client: Option<u64>,
        lane_limit: impl FnOnce(&State) -> i64,
    ) -> Acquire {
        let bytes = signed(cost);
        let mut state = self.lock();
        if state.waiting.is_empty() && state.has_room(bytes) {
            flow.on_served_at_once();
            return Acquire::Granted(Some(self.permit(&mut state, bytes, client)));
        }
        if state.lane_used + bytes <= lane_limit(&state) {
            let mut permit = self.permit(&mut state, bytes, client);
            state.lane_used += bytes;
            permit.is_in_lane = true;
            return Acquire::Granted(Some(permit));
        }
        let (granted, mut receiver) = oneshot::channel();
        state.waiting.push(flow, cost, Waiter { bytes, client, granted });
        state.on_queue_changed();
        drop(state);
        self.grant();
        match receiver.try_recv() {
            Ok(permit) => Acquire::Granted(Some(permit)),
            Err(_) => Acquire::Waiting(receiver),
        }
    }

    /// Counts bytes that are allocated already, even beyond the capacity.
    pub(crate) fn charge(self: &Arc<Self>, bytes: u64) -> Permit {
        let mut permit = Permit::none(self);
        permit.cover(bytes);
        permit
    }

    pub(crate) fn set_capacity(self: &Arc<Self>, capacity: u64) {
        self.lock().capacity = signed(capacity);
        self.grant();
    }

    /// Whether more than half is in use.
    pub(crate) fn is_tight(&self) -> bool {
        let state = self.lock();
        state.used > state.capacity / 2
    }

    pub(crate) fn has_waiters(self: &Arc<Self>) -> bool {
        // This also removes those that are gone.
        self.grant();
        !self.lock().waiting.is_empty()
    }

    pub(crate) fn wait_time(&self) -> Duration {
        self.lock().wait_time.total()
    }

    pub(crate) fn used(&self) -> u64 {
        self.lock().used.max(0).unsigned_abs()
    }

    pub(crate) fn used_peak(&self) -> u64 {
        self.lock().used_peak.max(0).unsigned_abs()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No code under this lock can panic halfway through a change, so the lock needs no poisoning.
        self.state.lock()
    }

    fn permit(self: &Arc<Self>, state: &mut State, bytes: i64, client: Option<u64>) -> Permit {
        state.add(bytes, client);
        Permit { pool: self.clone(), bytes, client, is_in_lane: false }
    }

    fn give_back(self: &Arc<Self>, permit: &Permit) {
        if permit.bytes == 0 {
            return;
        }
        let mut state = self.lock();
        state.add(-permit.bytes, permit.client);
        if permit.is_in_lane {
            state.lane_used -= permit.bytes;
        }
        let has_waiters = !state.waiting.is_empty();
        drop(state);
        if has_waiters {
            self.grant();
        }
    }

    /// Serves the queue. Permits are sent without holding the lock, since dropping an unclaimed one locks it again.
    pub(crate) fn grant(self: &Arc<Self>) {
        loop {
            let Some((waiter, permit)) = self.next_grant() else {
                return;
            };
            // If the waiter is gone, this drops its permit.
            drop(waiter.granted.send(permit));
        }
    }

    fn next_grant(self: &Arc<Self>) -> Option<(Waiter, Permit)> {
        let mut state = self.lock();
        while state.waiting.first().is_some_and(|waiter| waiter.granted.is_closed()) {
            state.pop();
        }
        state.waiting.first().filter(|waiter| state.has_room(waiter.bytes))?;
        let waiter = state.pop()?;
        let permit = self.permit(&mut state, waiter.bytes, waiter.client);
        Some((waiter, permit))
    }
}

impl State {
    fn lane(&self) -> i64 {
        if self.capacity >= LANE_FROM_CAPACITY { self.capacity / 8 } else { 0 }
    }

    fn has_room(&self, bytes: i64) -> bool {
        match self.used - self.lane_used {
            0 => bytes <= self.capacity,
            used => used.saturating_add(bytes) <= self.capacity - self.lane(),
        }
    }

    fn add(&mut self, bytes: i64, client: Option<u64>) {
        self.used = self.used.saturating_add(bytes);
        self.used_peak = self.used_peak.max(self.used);
        let Some(client) = client else { return };
        let held = self.admitted.entry(client).or_default();
        *held += bytes;
        if *held == 0 {
            self.admitted.remove(&client);
        }
    }

    fn pop(&mut self) -> Option<Waiter> {
        let waiter = self.waiting.pop();
        self.on_queue_changed();
        waiter
    }

    fn on_queue_changed(&mut self) {
        self.wait_time.set_len(self.waiting.len());
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// A request for memory. Dropping it gives up the place in the queue.
#[derive(Debug)]
#[must_use]
pub(crate) enum Acquire {
    /// Granted at once. `None` after it was polled.
    Granted(Option<Permit>),
    Waiting(oneshot::Receiver<Permit>),
}

impl Acquire {
    /// The permit, if it was granted at once.
    pub(crate) fn try_now(self) -> Result<Permit, Self> {
        match self {
            Self::Granted(Some(permit)) => Ok(permit),
            waiting => Err(waiting),
        }
    }
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Permit> {
        match &mut *self {
            Self::Granted(permit) => permit.take().map_or(Poll::Pending, Poll::Ready),
            Self::Waiting(receiver) => match Pin::new(receiver).poll(context) {
                Poll::Ready(Ok(permit)) => Poll::Ready(permit),
                // The pool never drops a waiter whose receiver still exists.
                Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
            },
        }
    }
}

/// Holds bytes of a pool, and returns them when it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Permit {
    pool: Arc<FairPool>,
    bytes: i64,
    client: Option<u64>,
    /// Whether it has passed the queue.
    is_in_lane: bool,
}

impl Permit {
    /// A permit for zero bytes.
    pub(crate) fn none(pool: &Arc<FairPool>) -> Self {
        Self { pool: pool.clone(), bytes: 0, client: None, is_in_lane: false }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.unsigned_abs()
    }

    /// Whether a connection waits for the pool of this permit.
    pub(crate) fn is_wanted(&self) -> bool {
        self.pool.has_waiters()
    }

    /// Extends a permit from [`Self::none`] to `bytes` without waiting.
    pub(crate) fn cover(&mut self, bytes: u64) {
        let more = signed(bytes).saturating_sub(self.bytes);
        if more > 0 {
            self.pool.lock().add(more, self.client);
            self.bytes = self.bytes.saturating_add(more);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.pool.give_back(self);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn take(pool: &Arc<FairPool>, bytes: u64) -> Acquire {
        pool.take(bytes, &mut Flow::default())
    }

    fn poll(acquire: &mut Acquire) -> Option<Permit> {
        match Pin::new(acquire).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some(permit),
            Poll::Pending => None,
        }
    }

    #[test]
    fn small_amounts_pass_a_large_one_only_up_to_their_share() {
        let pool = FairPool::new(100);
        let held = take(&pool, 80).try_now().unwrap();
        let mut large = take(&pool, 50);
        let mut quiet = Flow::new([1; 3]);
        assert_eq!((0..).take_while(|_| pool.take(10, &mut quiet).try_now().is_ok()).count(), 5);
        assert!(poll(&mut large).is_none());
        drop(held);
        assert_eq!(poll(&mut large).unwrap().bytes(), 50);
        assert_eq!((pool.used(), pool.used_peak()), (0, 90));
    }

    #[test]
    fn an_eighth_stays_free_for_small_amounts_even_if_the_pool_is_overdrawn() {
        let pool = FairPool::new(8 << 20);
        let _overdrawn = pool.charge(9 << 20);
        assert!(pool.take_part(1, &mut Flow::default()).try_now().is_err());
        for _ in 0..2 {
            let small: Vec<_> = std::iter::from_fn(|| take(&pool, 256 << 10).try_now().ok()).collect();
            assert_eq!(small.len(), 4);
        }
        assert!(take(&pool, 257 << 10).try_now().is_err());
    }

    #[test]
    fn a_dropped_waiter_leaves_the_queue_and_an_unclaimed_permit_is_returned() {
        let pool = FairPool::new(100);
        let held = take(&pool, 100).try_now().unwrap();
        let first = take(&pool, 60);
        let mut second = take(&pool, 70);
        drop(first);
        drop(held);
        let taken = poll(&mut second).unwrap();
        let granted_unseen = take(&pool, 20);
        assert_eq!(pool.used(), 90);
        drop(granted_unseen);
        drop(taken);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn one_client_leaves_room_for_others_and_all_clients_leave_room_for_small_requests() {
        let pool = FairPool::new(32 << 20);
        let admit = |client, bytes| pool.admit(bytes, &mut Flow::new([0, 0, client]));
        let fill = |client, bytes| Vec::from_iter(std::iter::from_fn(|| admit(client, bytes).try_now().ok()));
        let greedy = fill(1, 1 << 20);
        let mut waiting = admit(1, 1 << 20);
        let others = [fill(2, 1 << 20), fill(3, 1 << 20), fill(1, 128 << 10)];
        assert_eq!((greedy.len(), others.each_ref().map(Vec::len)), (28, [3, 0, 8]));
        drop(others);
        assert!(poll(&mut waiting).is_none());
        drop(greedy);
        assert!(poll(&mut waiting).is_some());
        assert!(pool.used() == 0 && pool.lock().admitted.is_empty());
    }
}
