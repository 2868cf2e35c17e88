//! A capped block device. It serves its queue in order, and saves up credit while it is idle.

pub(super) const KIB: u64 = 1 << 10;
pub(super) const MIB: u64 = 1 << 20;
/// All times of this world are in microseconds.
pub(super) const MILLI: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000_000;

/// A larger write counts as several operations.
const OPERATION_BYTES_MAX: u64 = 256 * KIB;
/// With credit, the device is this many times as fast as its caps.
const PEAK_FACTOR: u64 = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct Spec {
    pub(super) bytes_per_second: u64,
    pub(super) iops: u64,
    /// What an fsync takes on the idle device.
    pub(super) latency_us: u64,
    /// The idle time that it can make up for.
    pub(super) credit_us: u64,
}

#[derive(Debug)]
pub(super) struct Device {
    pub(super) spec: Spec,
    pub(super) frozen_until: u64,
    /// For the bytes and the operations: how much of the cap's time they have used, and until when.
    pub(super) used_us: [u64; 2],
    used_until: [u64; 2],
    queue_ends_at: u64,
}

impl Device {
    pub(super) fn new(spec: Spec) -> Self {
        Self { spec, frozen_until: 0, used_us: [0; 2], used_until: [0; 2], queue_ends_at: 0 }
    }

    /// Queues a write, and returns when it ends. An fsync of a segment needs two in a row.
    pub(super) fn write(&mut self, now: u64, bytes: u64, operations: u64) -> u64 {
        let Spec { bytes_per_second, iops, latency_us, credit_us } = self.spec;
        let begun = now.max(self.frozen_until);
        let operations = operations.max(bytes.div_ceil(OPERATION_BYTES_MAX));
        let costs = [bytes * SECOND / bytes_per_second, operations * SECOND / iops];
        self.queue_ends_at = self.queue_ends_at.max(begun) + costs[0].max(costs[1]) / PEAK_FACTOR;
        for (cap, cost) in costs.into_iter().enumerate() {
            self.used_us[cap] += cost;
            self.used_until[cap] = self.used_until[cap].max(begun.saturating_sub(credit_us)) + cost;
            self.queue_ends_at = self.queue_ends_at.max(self.used_until[cap]);
        }
        self.queue_ends_at + latency_us / 2
    }
}
