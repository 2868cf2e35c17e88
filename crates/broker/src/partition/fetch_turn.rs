//! Makes a follower pay for each response with a [turn](klamm_schedule::Admission) of its disk, before it fetches again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use klamm_replica::FetchedRecords;
use klamm_schedule::{Fetched, Writer};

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
        let disk = self.shared.disks.current();
        let Some(backlog) = disk.backlog().filter(|_| !io.fetched.is_empty()) else { return true };
        let fetched = Fetched {
            is_needed: self.is_needed(),
            reaches_high_watermark: records.end_offset >= records.high_watermark,
            is_awaited: !io.is_acknowledged_unflushed,
            bytes: io.fetched.len() as u64,
            paid_bytes: state.paid_bytes,
        };
        let writer = backlog.writer_of(fetched);
        let is_catching_up = matches!(writer, Writer::CatchUp);
        io.is_acknowledged_unflushed |= is_catching_up;
        state.turn = disk.admit(writer, fetched.bytes).map(|turn| FetchTurn { turn, is_catching_up });
        state.paid_bytes = if state.turn.is_some() { fetched.bytes } else { 0 };
        !backlog.drops(fetched)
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
