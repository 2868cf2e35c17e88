//! Ticks all partitions of a broker from one task, so that idle partitions cost no timer of the runtime.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use klamm_replica::Input;
use klamm_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::WeakPartition;
use crate::clock::Clock;

/// The times at which partitions need their next tick. A partition in which time alone changes nothing has no
/// entry. Clones share the entries.
#[derive(Clone, Debug)]
pub(crate) struct PartitionTimers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clock: Clock,
    heap: Mutex<BinaryHeap<Reverse<Entry>>>,
    earlier: Notify,
}

/// A timer. Entries are compared by their time alone.
#[derive(Debug)]
struct Entry {
    at: Timestamp,
    partition: WeakPartition,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.at == other.at
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.at.cmp(&other.at)
    }
}

impl PartitionTimers {
    pub(crate) fn new(clock: Clock) -> Self {
        Self(Arc::new(Shared { clock, heap: Mutex::default(), earlier: Notify::new() }))
    }

    /// Schedules a tick of `partition` at `at` or soon after.
    pub(crate) fn set(&self, at: Timestamp, partition: WeakPartition) {
        let mut heap = self.0.heap.lock();
        let is_earliest = heap.peek().is_none_or(|Reverse(first)| at < first.at);
        heap.push(Reverse(Entry { at, partition }));
        drop(heap);
        if is_earliest {
            self.0.earlier.notify_one();
        }
    }

    /// Ticks partitions when they are due, as long as it is polled.
    pub(crate) async fn run(&self) {
        loop {
            while let Some(entry) = self.take_due() {
                if let Some(partition) = entry.partition.upgrade() {
                    partition.submit(Input::TimerExpired(entry.at));
                }
                // The timers of all partitions may be due at once, and the thread also serves clients.
                tokio::task::coop::consume_budget().await;
            }
            let earlier = self.0.earlier.notified();
            match self.next() {
                None => earlier.await,
                Some(at) => tokio::select! {
                    () = earlier => {}
                    () = tokio::time::sleep_until(self.0.clock.instant(at)) => {}
                },
            }
        }
    }

    fn take_due(&self) -> Option<Entry> {
        let now = self.0.clock.now();
        let mut heap = self.0.heap.lock();
        let is_due = heap.peek().is_some_and(|Reverse(first)| first.at <= now);
        if is_due { heap.pop().map(|Reverse(entry)| entry) } else { None }
    }

    fn next(&self) -> Option<Timestamp> {
        let heap = self.0.heap.lock();
        heap.peek().map(|Reverse(first)| first.at)
    }
}
