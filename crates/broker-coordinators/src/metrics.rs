//! Counters of a coordinator.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_broker::metrics::Counter;

/// The metrics of a coordinator since its start.
#[derive(Debug, Default)]
pub struct CoordinatorMetrics {
    /// Appends that were written.
    pub appends: Counter,
    /// Records in these appends.
    pub records: Counter,
    /// Rejected appends.
    pub refused_appends: Counter,
    /// Partitions that could not be loaded, and coordinator tasks that panicked.
    pub failures: Counter,
    /// Partitions that were loaded because this broker became their leader.
    pub loads: Counter,
    load_ms_max: AtomicU64,
    load_ms_last: AtomicU64,
}

/// The values of [`CoordinatorMetrics`] at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoordinatorCounts {
    /// Appends that were written.
    pub appends: u64,
    /// Records in these appends.
    pub records: u64,
    /// Rejected appends.
    pub refused_appends: u64,
    /// Partitions that could not be loaded, and coordinator tasks that panicked.
    pub failures: u64,
    /// Partitions that were loaded because this broker became their leader.
    pub loads: u64,
    /// The longest time from the election of this broker until a partition was loaded, in milliseconds.
    pub load_ms_max: u64,
    /// The time from the election until the end of the load, for the partition that was loaded last.
    pub load_ms_last: u64,
}

impl CoordinatorMetrics {
    /// Counts the load of a partition, which has ended `elapsed` after this broker became its leader.
    pub(crate) fn on_loaded(&self, elapsed: Duration) {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.loads.add(1);
        self.load_ms_max.fetch_max(millis, Ordering::Relaxed);
        self.load_ms_last.store(millis, Ordering::Relaxed);
    }

    pub fn counts(&self) -> CoordinatorCounts {
        CoordinatorCounts {
            appends: self.appends.get(),
            records: self.records.get(),
            refused_appends: self.refused_appends.get(),
            failures: self.failures.get(),
            loads: self.loads.get(),
            load_ms_max: self.load_ms_max.load(Ordering::Relaxed),
            load_ms_last: self.load_ms_last.load(Ordering::Relaxed),
        }
    }
}
