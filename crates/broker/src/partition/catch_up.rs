//! Gets a follower the permits of its disk's catch-up window. [`CatchUp`] has the rules.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use klamm_replica::{CatchUp, CatchUpResponse, FetchedRecords};

use super::{PartitionHandle, PartitionTimers, State, WeakPartition};
use crate::clock::Clock;
use crate::storage::disks::CatchUpPermit;

/// A follower's place in the queue for the window, until this is dropped.
pub(super) type Turn = Pin<Box<dyn Future<Output = CatchUpPermit> + Send>>;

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
    pub(super) fn end_catch_up(&mut self) {
        self.catch_up = CatchUp::default();
        self.turn = None;
    }
}

impl PartitionHandle {
    /// Whether the follower may append fetched `records` of this size now.
    pub(super) fn admit_records(&self, state: &mut State, records: &FetchedRecords, bytes: u64) -> bool {
        if self.role.load().in_sync_replicas.contains(&self.context.node) {
            state.catch_up.reset();
            return true;
        }
        let response = CatchUpResponse {
            start_offset: state.replica.log().log_end_offset(),
            end_offset: records.end_offset,
            high_watermark: records.high_watermark,
            bytes,
        };
        let window = Arc::clone(&self.shared.disks.current().catch_up);
        let has_room = !self.takes_turns() || window.has_room(self.log().log_dir());
        state.catch_up.on_response(self.now(), response, has_room, || window.take(bytes))
    }

    /// Whether the next fetch must wait for its turn. `turn` is its place in the queue, if it has one already.
    pub(super) fn waits_for_turn(&self, state: &mut State, turn: Option<Turn>) -> bool {
        let Some(bytes) = state.catch_up.wanted_bytes().filter(|_| self.takes_turns()) else {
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
            Poll::Ready(permit) => state.catch_up.on_permit(self.now(), permit),
            Poll::Pending => state.turn = Some(turn),
        }
        state.turn.is_some()
    }

    pub(super) fn release_permits(&self, state: &mut State) {
        if state.closed {
            state.end_catch_up();
        } else if state.catch_up.has_permits() {
            state.catch_up.release(self.now(), self.log().flushed_end_offset());
        }
    }

    /// In the ISR, or while that is below its minimum, producers need this replica now.
    fn takes_turns(&self) -> bool {
        let role = self.role.load();
        !role.in_sync_replicas.contains(&self.context.node)
            && role.in_sync_replicas.len() >= role.min_in_sync_replicas
    }
}
