//! What a seed chooses: the volumes, the topic, the load and the fault.

use super::device::{KIB, MIB, MILLI, SECOND, Spec};
use super::storage::THREADS;
use crate::chance::Chance;

/// The load begins on volumes that have only seen the quiet producer.
pub(super) const LOAD_AT: u64 = 3 * SECOND;
pub(super) const FAULT_AT: u64 = 23 * SECOND;
/// The load goes on for a while after the longest fault.
pub(super) const CALM_AT: u64 = 50 * SECOND;
const STEP_BYTES_MIN: u64 = 640 * KIB;
/// Three for the fsync of each thread of the flusher and the journal.
const OPERATIONS_IN_FLIGHT: u64 = 75;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Load {
    /// With `acks=1`. It pauses for this long when the fault begins.
    Bursts { pause_us: u64 },
    /// With `acks=all`.
    Steady,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// The volumes of the first brokers stand still.
    Freeze { volumes: usize },
    /// The first broker is away, and returns far behind.
    Absence,
    /// The first broker's throughput is divided by this number.
    CapDrop { divisor: u64 },
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) brokers: usize,
    pub(super) spec: Spec,
    /// The last broker's throughput is divided by this number.
    pub(super) slower_by: u64,
    /// Whether the operator has stated the caps.
    pub(super) is_rated: bool,
    pub(super) partitions: usize,
    pub(super) is_cached: bool,
    pub(super) load: Load,
    /// What the producers offer to each volume.
    pub(super) percent_of_cap: u64,
    pub(super) connections_per_broker: usize,
    pub(super) batch_bytes: u64,
    pub(super) checkpoints_at: u64,
    pub(super) fault: Fault,
    pub(super) fault_us: u64,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let mut pick = |values: &[u64]| values[chance.range(0, values.len() as u64 - 1) as usize];
        let spec = Spec {
            bytes_per_second: pick(&[5, 25, 25, 60, 125, 250, 1_000]) * MIB,
            iops: pick(&[600, 3_000, 3_000, 16_000, 50_000]),
            latency_us: pick(&[100, 1_000, 1_000, 3_000, 10_000, 50_000, 400_000]),
            credit_us: pick(&[0, 100, 100, 1_000, 3_000]) * MILLI,
        };
        let (load, percent_of_cap, batch_kib) = match pick(&[0, 1, 1]) {
            0 => (Load::Steady, pick(&[30, 70, 150]), pick(&[4, 16])),
            _ => {
                let load = Load::Bursts { pause_us: pick(&[0, 5]) * SECOND };
                (load, pick(&[200, 400, 1_000]), pick(&[16, 128, 1_024]))
            }
        };
        let fault = match pick(&[0, 1, 2]) {
            0 => Fault::Freeze { volumes: pick(&[1, 1, 2]) as usize },
            1 => Fault::Absence,
            _ => Fault::CapDrop { divisor: pick(&[2, 5]) },
        };
        Self {
            brokers: pick(&[3, 4, 5]) as usize,
            spec,
            slower_by: pick(&[1, 1, 2]),
            is_rated: pick(&[0, 0, 1]) == 1,
            partitions: pick(&[1, 3, 12, 12, 100, 100, 600, 2_000]) as usize,
            is_cached: pick(&[0, 0, 1]) == 1,
            load,
            percent_of_cap,
            connections_per_broker: pick(&[2, 8, 40]) as usize,
            // Larger batches keep the run of a fast volume short.
            batch_bytes: (batch_kib * KIB).max(spec.bytes_per_second / 1_600),
            checkpoints_at: pick(&[6, 12, 18]) * SECOND,
            fault,
            fault_us: pick(&[5, 10, 15]) * SECOND,
        }
    }

    pub(super) fn spec_of(&self, broker: usize) -> Spec {
        let divisor = if broker + 1 == self.brokers { self.slower_by } else { 1 };
        Spec { bytes_per_second: self.spec.bytes_per_second / divisor, ..self.spec }
    }

    /// The first time from `now` on at which the load is offered.
    pub(super) fn next_load_at(&self, now: u64) -> Option<u64> {
        let at = match self.load {
            Load::Bursts { pause_us } if (FAULT_AT..FAULT_AT + pause_us).contains(&now) => {
                FAULT_AT + pause_us
            }
            Load::Bursts { .. } | Load::Steady => now.max(LOAD_AT),
        };
        (at < CALM_AT).then_some(at)
    }

    pub(super) fn is_frozen(&self, broker: usize) -> bool {
        matches!(self.fault, Fault::Freeze { volumes } if broker < volumes)
    }

    #[track_caller]
    pub(super) fn check(&self, what: &str, value: u64, limit: u64) {
        assert!(value <= limit, "{what}: {value} exceeds {limit} in {self:?}");
    }

    /// What an fsync takes on the slowest volume, behind the least that is in flight: two steps, and one of the journal.
    pub(super) fn sync_us(&self) -> u64 {
        let in_flight_us = 3 * STEP_BYTES_MIN * SECOND * self.slower_by / self.spec.bytes_per_second;
        in_flight_us.max(OPERATIONS_IN_FLIGHT * SECOND / self.spec.iops).max(3 * self.spec.latency_us)
    }

    /// The time between the ends of two small fsyncs, when all threads of the flusher are busy.
    pub(super) fn sync_interval_us(&self) -> u64 {
        (3 * SECOND / self.spec.iops).max(self.spec.latency_us / THREADS as u64)
    }

    /// How far producers may be ahead of a volume.
    pub(super) fn backlog_us(&self) -> u64 {
        (1_600 * MILLI).max(4 * self.sync_us())
    }

    /// The time for writing a full backlog, which burst credit has enlarged, and then these bytes.
    pub(super) fn drain_us(&self, bytes: u64) -> u64 {
        let Spec { bytes_per_second, iops, latency_us, credit_us } = self.spec;
        let rate = (bytes_per_second / self.slower_by)
            .min(iops / 3 * self.batch_bytes.min(256 * KIB))
            .min(STEP_BYTES_MIN * SECOND / latency_us);
        3 * self.backlog_us() + credit_us + 2 * bytes * SECOND / rate
    }
}
