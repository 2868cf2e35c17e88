//! Gets a follower the permits of its disk's catch-up window. [`CatchUp`] has the rules.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use klamm_replica::{CatchUp, CatchUpResponse, Durability, FetchedRecords};
use tokio::sync::{AcquireError, OwnedSemaphorePermit};

use super::{PartitionHandle, PartitionTimers, State, WeakPartition};
use crate::clock::Clock;

pub(super) type Permits = CatchUp<OwnedSemaphorePermit>;

/// A follower's place in the queue for the window, until this is dropped.
pub(super) type Turn = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

/// Ticks a partition when its turn has come. The caller may hold the lock of another partition.
struct TickOnTurn {
    partition: WeakPartition,
    timers: PartitionTimers,
    clock: Clock,
}

impl Wake for TickOnTurn {
    fn wake(self: Arc<Self>) {
        self.timers.set(self.clock.now(), self.partition.clone());
    }
}

impl State {
    /// Gives up the permits and the place in the queue, for a partition that will not run again.
    pub(super) fn leave_catch_up(&mut self) {
        self.permits = Permits::default();
        self.turn = None;
    }
}

impl PartitionHandle {
    /// Whether the follower may append fetched `records` of this size now.
    pub(super) fn admit_records(&self, state: &mut State, records: &FetchedRecords, bytes: usize) -> bool {
        if !self.needs_permits(state) {
            state.permits.reset();
            return true;
        }
        let response = CatchUpResponse {
            start_offset: state.replica.log().log_end_offset(),
            end_offset: records.end_offset,
            high_watermark: records.high_watermark,
            bytes,
        };
        let try_acquire = || self.shared.disks.current().catch_up.try_acquire(bytes, self.log().log_dir());
        state.permits.on_response(self.now(), response, try_acquire)
    }

    /// Whether the next fetch must wait for its turn. `turn` is its place in the queue, if it has one already.
    pub(super) fn waits_for_turn(&self, state: &mut State, turn: Option<Turn>) -> bool {
        let Some(bytes) = state.permits.wanted_bytes().filter(|_| self.needs_permits(state)) else {
            return false;
        };
        let mut turn = turn.unwrap_or_else(|| {
            let window = Arc::clone(&self.shared.disks.current().catch_up);
            Box::pin(window.acquire(bytes, Arc::clone(self.log().log_dir())))
        });
        let waker = Waker::from(Arc::new(TickOnTurn {
            partition: self.downgrade(),
            timers: self.shared.timers.clone(),
            clock: self.context.clock,
        }));
        match turn.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(Ok(permit)) => state.permits.on_permit(self.now(), permit),
            Poll::Ready(Err(_closed)) => {}
            Poll::Pending => state.turn = Some(turn),
        }
        state.turn.is_some()
    }

    pub(super) fn release_permits(&self, state: &mut State) {
        if state.closed {
            state.leave_catch_up();
        } else if state.permits.next_expiry().is_some() {
            state.permits.release(self.now(), self.log().flushed_end_offset());
        }
    }

    /// With `write.caching`, no flush follows a response, and no producer waits for one.
    fn needs_permits(&self, state: &State) -> bool {
        state.config.durability == Durability::Flushed
            && !self.role.load().in_sync_replicas.contains(&self.context.node)
    }
}
