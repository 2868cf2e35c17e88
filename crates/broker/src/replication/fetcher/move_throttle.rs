//! Limits how fast this broker copies for replicas that moves add. The controller chooses the rate.

use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::HashMap;
use klamm_types::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::throttle::Throttle;
use super::wire::PartitionKey;
use crate::partition::PartitionHandle;

#[derive(Debug)]
pub(crate) struct MoveThrottle {
    /// In bytes a second. 0 is no limit, as long as no controller has named one.
    rate: AtomicU64,
    bucket: Throttle,
    copied_bytes: AtomicU64,
    /// The log end of each partition's leader in its last response.
    leader_ends: Mutex<HashMap<PartitionKey, Offset>>,
}

impl MoveThrottle {
    pub(super) fn new() -> Self {
        Self {
            rate: AtomicU64::new(0),
            bucket: Throttle::new(),
            copied_bytes: AtomicU64::new(0),
            leader_ends: Mutex::default(),
        }
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.rate.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Since the start of the broker.
    pub(crate) fn copied_bytes(&self) -> u64 {
        self.copied_bytes.load(Ordering::Relaxed)
    }

    /// To be called when no replica moves.
    pub(crate) fn forget_partitions(&self) {
        self.leader_ends.lock().clear();
    }

    pub(super) fn is_exhausted(&self) -> bool {
        let rate = self.rate.load(Ordering::Relaxed);
        rate > 0 && self.bucket.is_exhausted(rate, Instant::now())
    }

    /// Counts a response of `bytes`. As much as producers have added since the last one is free, so that the replica
    /// catches up at any rate.
    pub(super) fn take(&self, partition: &PartitionHandle, bytes: usize, leader_end: Option<Offset>) {
        let before =
            leader_end.and_then(|end| self.leader_ends.lock().insert(PartitionKey::of(partition), end));
        let grown =
            before.zip(leader_end).map_or(0, |(before, end)| (end.0 - before.0).max(0).unsigned_abs());
        let log = partition.log();
        let offsets = log.log_start_offset().distance_to(log.log_end_offset());
        let produced =
            (u128::from(log.size_bytes()) * u128::from(grown)).checked_div(offsets.into()).unwrap_or(0);
        let backlog = bytes.saturating_sub(usize::try_from(produced).unwrap_or(usize::MAX));
        self.copied_bytes.fetch_add(backlog as u64, Ordering::Relaxed);
        if self.rate.load(Ordering::Relaxed) > 0 {
            self.bucket.take(backlog);
        }
    }
}
