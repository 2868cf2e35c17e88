//! A budget of bytes, which waiting connections get in a fair order.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::fair_queue::{FairQueue, Flow};
use super::wait_time::WaitTime;

/// A pool of this size keeps an eighth for small amounts, so that they need not wait until large ones are returned.
const LANE_FROM_CAPACITY: i64 = 1 << 20;
/// What a quiet connection can save up.
const CREDIT_BYTES: u64 = 128 << 10;

/// A number of bytes that many connections share.
///
/// A connection that cannot get its bytes waits in a queue. A slow request gets memory as it arrives, so when the pool is
/// exhausted, many connections may each hold part of a request, and none of them could finish. Therefore the first in
/// the queue may exceed the capacity and finish its request on the *reserve*. Only one connection at a time can do
/// so: the reserve is free again when that request is dropped.
#[derive(Debug)]
pub(crate) struct FairPool {
    has_reserve: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The limit for all connections together, without the reserve.
    capacity: i64,
    used: i64,
    /// The part of `used` that has passed the queue.
    lane_used: i64,
    reserve_taken: bool,
    waiting: FairQueue<Waiter>,
    wait_time: WaitTime,
    used_peak: i64,
}

#[derive(Debug)]
struct Waiter {
    bytes: i64,
    granted: oneshot::Sender<Permit>,
}

impl FairPool {
    /// With `has_reserve`, the first in the queue waits at most until the reserve is free.
    pub(crate) fn new(capacity: u64, has_reserve: bool) -> Arc<Self> {
        let state = State {
            capacity: signed(capacity),
            used: 0,
            lane_used: 0,
            reserve_taken: false,
            waiting: FairQueue::new(CREDIT_BYTES),
            wait_time: WaitTime::default(),
            used_peak: 0,
        };
        Arc::new(Self { has_reserve, state: Mutex::new(state) })
    }

    /// Acquires `bytes` at once, or waits until they are free.
    pub(crate) fn take(self: &Arc<Self>, bytes: u64, flow: &mut Flow) -> Acquire {
        self.acquire(bytes, flow, true)
    }

    /// Like [`Self::take`], for the beginning of something larger. It never counts as a small amount.
    pub(crate) fn take_part(self: &Arc<Self>, bytes: u64, flow: &mut Flow) -> Acquire {
        self.acquire(bytes, flow, false)
    }

    fn acquire(self: &Arc<Self>, bytes: u64, flow: &mut Flow, is_whole: bool) -> Acquire {
        let cost = bytes;
        let bytes = signed(bytes);
        let mut state = self.lock();
        // Grant zero bytes at once, or the connection on the reserve could queue behind those waiting for it.
        if bytes == 0 || (state.waiting.is_empty() && state.has_room(bytes)) {
            state.take(bytes);
            if state.waiting.is_empty() {
                flow.on_served_at_once();
            }
            return Acquire::Granted(Some(self.permit(bytes, false)));
        }
        if is_whole && bytes <= state.lane() / 4 && state.lane_used + bytes <= state.lane() {
            state.take(bytes);
            state.lane_used += bytes;
            return Acquire::Granted(Some(Permit {
                pool: self.clone(),
                bytes,
                in_lane: bytes,
                on_reserve: false,
            }));
        }
        let (granted, mut receiver) = oneshot::channel();
        state.waiting.push(flow, cost, Waiter { bytes, granted });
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

    fn permit(self: &Arc<Self>, bytes: i64, on_reserve: bool) -> Permit {
        Permit { pool: self.clone(), bytes, in_lane: 0, on_reserve }
    }

    fn give_back(self: &Arc<Self>, bytes: i64, in_lane: i64, reserve: bool) {
        if bytes == 0 && !reserve {
            return;
        }
        let mut state = self.lock();
        state.used = state.used.saturating_sub(bytes);
        state.lane_used -= in_lane;
        state.reserve_taken &= !reserve;
        let has_waiters = !state.waiting.is_empty();
        drop(state);
        if has_waiters {
            self.grant();
        }
    }

    /// Serves the queue. Permits are sent without holding the lock, since dropping an unclaimed one locks it again.
    fn grant(self: &Arc<Self>) {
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
        let bytes = state.waiting.first()?.bytes;
        let on_reserve = !state.has_room(bytes);
        if on_reserve && (state.reserve_taken || !self.has_reserve) {
            return None;
        }
        let waiter = state.pop()?;
        state.reserve_taken |= on_reserve;
        state.take(bytes);
        Some((waiter, self.permit(bytes, on_reserve)))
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

    fn take(&mut self, bytes: i64) {
        self.used = self.used.saturating_add(bytes);
        self.used_peak = self.used_peak.max(self.used);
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
    /// The part of `bytes` that has passed the queue.
    in_lane: i64,
    on_reserve: bool,
}

impl Permit {
    /// A permit for zero bytes.
    pub(crate) fn none(pool: &Arc<FairPool>) -> Self {
        pool.permit(0, false)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.unsigned_abs()
    }

    /// Whether the reserve is held by this permit.
    pub(crate) fn is_on_reserve(&self) -> bool {
        self.on_reserve
    }

    /// Takes over the bytes of another permit.
    pub(crate) fn merge(&mut self, mut other: Self) {
        self.bytes = self.bytes.saturating_add(std::mem::take(&mut other.bytes));
        self.in_lane += std::mem::take(&mut other.in_lane);
        self.on_reserve |= std::mem::take(&mut other.on_reserve);
    }

    /// Extends the permit to `bytes` without waiting.
    pub(crate) fn cover(&mut self, bytes: u64) {
        let more = signed(bytes).saturating_sub(self.bytes);
        if more > 0 {
            self.pool.lock().take(more);
            self.bytes = self.bytes.saturating_add(more);
        }
    }

    /// Returns the bytes in excess of `bytes` to the pool.
    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(signed(bytes));
        if excess > 0 {
            self.bytes = self.bytes.saturating_sub(excess);
            let in_lane = excess.min(self.in_lane);
            self.in_lane -= in_lane;
            self.pool.give_back(excess, in_lane, false);
        }
    }

    /// Frees the reserve for others if the pool is within its capacity again.
    pub(crate) fn maybe_leave_reserve(&mut self) {
        if self.on_reserve && self.pool.lock().has_room(0) {
            self.on_reserve = false;
            self.pool.give_back(0, 0, true);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.pool.give_back(self.bytes, self.in_lane, self.on_reserve);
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
        let pool = FairPool::new(100, false);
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
        let pool = FairPool::new(8 << 20, false);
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
        let pool = FairPool::new(100, false);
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
    fn one_at_a_time_finishes_on_the_reserve() {
        let pool = FairPool::new(100, true);
        let partial = [take(&pool, 50).try_now().unwrap(), take(&pool, 50).try_now().unwrap()];
        let mut waiting = [take(&pool, 30), take(&pool, 30)];
        let mut lucky = poll(&mut waiting[0]).unwrap();
        assert!(lucky.is_on_reserve());
        assert!(poll(&mut waiting[1]).is_none(), "the reserve is taken");
        lucky.cover(500);
        assert_eq!(pool.used(), 600);
        assert!(poll(&mut waiting[1]).is_none(), "the request on the reserve is still there");
        drop(lucky);
        let next = poll(&mut waiting[1]).unwrap();
        assert!(next.is_on_reserve());
        drop((next, partial));
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn nothing_is_free_even_behind_a_line() {
        let pool = FairPool::new(10, false);
        let held = take(&pool, 10).try_now().unwrap();
        let waiting = take(&pool, 1);
        assert_eq!(take(&pool, 0).try_now().unwrap().bytes(), 0);
        drop((held, waiting));
    }

    #[test]
    fn a_permit_shrinks_grows_and_merges() {
        let pool = FairPool::new(100, false);
        let mut permit = Permit::none(&pool);
        permit.merge(take(&pool, 40).try_now().unwrap());
        permit.shrink_to(10);
        permit.shrink_to(30);
        assert_eq!((permit.bytes(), pool.used()), (10, 10));
        permit.cover(25);
        permit.cover(5);
        assert_eq!((permit.bytes(), pool.used()), (25, 25));
    }
}
