//! The checks of one volume.

use super::cluster::{Cluster, FETCH_BYTES_MAX};
use super::device::{KIB, MIB, MILLI, SECOND};
use super::plan::{CALM_AT, FAULT_AT, Fault, LOAD_AT, Load, Plan};
use super::storage::DIRTY_EXPIRY;

pub(super) const LOOK_INTERVAL: u64 = 50 * MILLI;
/// The time that the limits have to grow.
const WARM_UP: u64 = 5 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Watch {
    broker: usize,
    last: Counters,
    saturated_until: u64,
    /// The time in which writers have waited before the fault, and how much of each cap's time was used in it.
    saturated_us: u64,
    saturated_used_us: [u64; 2],
    /// What was flushed while followers waited to catch up, and what such followers appended.
    contested_bytes: u64,
    caught_up_bytes: u64,
    checkpoint_awaited_since: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    used_us: [u64; 2],
    flushed_bytes: u64,
    caught_up_bytes: u64,
    checkpoints: u64,
}

impl Watch {
    pub(super) fn new(broker: usize) -> Self {
        Self { broker, ..Self::default() }
    }

    pub(super) fn look(&mut self, cluster: &Cluster) {
        let plan = &cluster.plan;
        let now = cluster.events.now_us();
        let broker = &cluster.brokers[self.broker];
        let storage = &broker.storage;
        let backlog = broker.storage.backlog();
        let counters = Counters {
            used_us: storage.device.used_us,
            flushed_bytes: backlog.flushed_bytes,
            caught_up_bytes: broker.caught_up_bytes,
            checkpoints: storage.checkpoints_done,
        };
        let last = std::mem::replace(&mut self.last, counters);
        if !broker.admission.is_empty() {
            self.saturated_until = now + 10 * LOOK_INTERVAL;
        }
        if now < self.saturated_until && (LOAD_AT + WARM_UP..FAULT_AT).contains(&now) {
            self.saturated_us += LOOK_INTERVAL;
            (0..2).for_each(|cap| self.saturated_used_us[cap] += counters.used_us[cap] - last.used_us[cap]);
        }
        if broker.catch_ups_waiting > 0 {
            self.contested_bytes += counters.flushed_bytes - last.flushed_bytes;
            self.caught_up_bytes += counters.caught_up_bytes - last.caught_up_bytes;
        }

        let has_had_fault = now > FAULT_AT
            && (plan.is_frozen(self.broker)
                || self.broker == 0 && matches!(plan.fault, Fault::CapDrop { .. }));
        let is_faulty = has_had_fault && now <= FAULT_AT + plan.fault_us;
        if storage.checkpoints_pending == 0 || last.checkpoints < counters.checkpoints || is_faulty {
            self.checkpoint_awaited_since = now;
        }
        plan.check("the time without a checkpoint", now - self.checkpoint_awaited_since, plan.drain_us(0));
        // With fsyncs of a second, a busy volume is slow beside an idle one.
        let may_be_demoted = has_had_fault || 2 * plan.sync_us() > SECOND;
        plan.check("demotions without a fault", u64::from(broker.health.is_demoted() && !may_be_demoted), 0);
        plan.check("the unwritten bytes", backlog.unwritten_bytes, self.bound(plan, now));
    }

    fn bound(&self, plan: &Plan, now: u64) -> u64 {
        let spec = plan.spec_of(self.broker);
        let written = spec.bytes_per_second * (plan.backlog_us() + spec.credit_us) / SECOND;
        // What the kernel has written back counts only at its fsync, and then all at once.
        let producers = written.max(8 * MIB) * if now > DIRTY_EXPIRY { 2 } else { 1 };
        let logs = (plan.partitions as u64 * 3).div_ceil(plan.brokers as u64) + 1;
        // A follower in the ISR keeps every response that a producer awaits. All of them get large ones at once only
        // after a fault, or if their volume is slower than their leaders'.
        let has_lagged = now > FAULT_AT && (plan.fault != Fault::Absence || self.broker > 0);
        let may_lag = has_lagged || self.is_slower(plan);
        let responses = if may_lag && (plan.load == Load::Steady || now >= CALM_AT) { logs } else { 0 } + 4;
        // A cached log's bytes count only when it has collected enough of them.
        let collected = if plan.is_cached { producers.max(logs * 64 * KIB) } else { 0 };
        // A hung volume admits more, so that its producers learn of their new leaders.
        let factor = if now > FAULT_AT && plan.is_frozen(self.broker) { 3 } else { 2 };
        producers * factor + responses * FETCH_BYTES_MAX + collected
    }

    pub(super) fn check_use(&self, plan: &Plan) {
        // The threads and the steps of one log each wait for the latency.
        if self.saturated_us >= WARM_UP && plan.spec.latency_us <= 10 * MILLI {
            let used_us = self.saturated_used_us[0].max(self.saturated_used_us[1]);
            let idle_percent = 100_u64.saturating_sub(used_us * 100 / self.saturated_us);
            plan.check(
                "the idle percentage of a saturated volume",
                idle_percent,
                15 + 2 * plan.spec.latency_us / MILLI,
            );
        }
    }

    fn is_slower(&self, plan: &Plan) -> bool {
        plan.spec_of(self.broker).bytes_per_second < plan.spec.bytes_per_second
    }

    pub(super) fn check_catch_up(&self, plan: &Plan) {
        let ratio = self.contested_bytes / (self.caught_up_bytes + MIB);
        plan.check("the flushed bytes for each that catches up", ratio, 50);
    }
}
