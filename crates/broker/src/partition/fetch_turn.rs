//! Makes a follower pay for each response with a [turn](klamm_schedule::Admission) of its disk, before it fetches again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use klamm_replica::FetchedRecords;
use klamm_schedule::{Backlog, Writer};

use super::step_io::StepIo;
use super::{PartitionHandle, PartitionTimers, State, WeakPartition};
use crate::clock::Clock;
use crate::storage::disks::DiskTurn;

/// A follower's place in the queue of its disk.
pub(super) struct FetchTurn {
    turn: DiskTurn,
    is_catching_up: bool,
}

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

impl PartitionHandle {
    /// Queues the follower for the bytes of a response. Returns whether it may append them.
    pub(super) fn admit_records(&self, state: &mut State, records: &FetchedRecords, io: &mut StepIo) -> bool {
        if io.fetched.is_empty() {
            return true;
        }
        // Producers may wait for a follower that has reached the high watermark.
        let is_catching_up = records.end_offset < records.high_watermark && !self.is_needed();
        io.is_acknowledged_unflushed |= is_catching_up;
        let writer = if is_catching_up { Writer::CatchUp } else { Writer::InSync };
        let disk = self.shared.disks.current();
        state.turn =
            disk.admit(writer, io.fetched.len() as u64).map(|turn| FetchTurn { turn, is_catching_up });
        !(is_catching_up && disk.backlog().is_some_and(Backlog::is_overrun))
    }

    /// Whether the next fetch must still wait for its turn.
    pub(super) fn waits_for_turn(&self, state: &mut State) -> bool {
        state.turn.take_if(|waiting| {
            let waker = Waker::from(Arc::new(TickOnTurn {
                partition: self.downgrade(),
                timers: self.shared.timers.clone(),
                clock: self.context.clock,
            }));
            (waiting.is_catching_up && self.is_needed())
                || Pin::new(&mut waiting.turn).poll(&mut Context::from_waker(&waker)).is_ready()
        });
        state.turn.is_some()
    }

    /// In the ISR, or while that is below its minimum, producers need this replica now.
    fn is_needed(&self) -> bool {
        let role = self.role.load();
        role.in_sync_replicas.contains(&self.context.node)
            || role.in_sync_replicas.len() < role.min_in_sync_replicas
    }
}
