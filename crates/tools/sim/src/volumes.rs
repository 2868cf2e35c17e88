//! A fifth world, in which brokers on capped volumes get more than they can write.
//!
//! The decisions of [`klamm_schedule`] and the [`DiskMonitor`](klamm_replica::DiskMonitor) are real. A run first has only
//! load, then a fault under load, and at the end neither.

mod cluster;
mod device;
mod plan;
mod storage;
mod watch;

use self::cluster::{Cluster, Event};
use self::device::{MILLI, SECOND};
use self::plan::{CALM_AT, FAULT_AT, Fault, LOAD_AT, Plan};
use self::watch::{LOOK_INTERVAL, Watch};
use crate::outcome::Outcome;

/// A demoted volume returns after this time.
const PROBATION: u64 = 60 * SECOND;

pub(crate) struct Run {
    cluster: Cluster,
    watches: Vec<Watch>,
    steps: u64,
}

impl Run {
    pub(crate) fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(Plan::new(seed));
        cluster.events.at(0, Event::Sample);
        Self { watches: (0..cluster.brokers.len()).map(Watch::new).collect(), cluster, steps: 0 }
    }

    pub(crate) fn run(mut self) -> Outcome {
        let plan = self.cluster.plan.clone();
        self.pass_until(FAULT_AT, |_| false);
        self.watches.iter().for_each(|watch| watch.check_use(&plan));

        self.set_fault(true);
        if plan.is_frozen(0) {
            let took = self.pass_until(CALM_AT, |cluster| cluster.brokers[0].health.is_hung());
            plan.check("the time to find a hung volume", took, 4 * SECOND);
        }
        self.pass_until(FAULT_AT + plan.fault_us, |_| false);
        self.set_fault(false);
        self.pass_until(CALM_AT, |_| false);

        let lag_bytes = self.cluster.lag_bytes();
        let rest_us = plan.drain_us(lag_bytes + self.cluster.queued_bytes());
        self.cluster.write_everywhere();
        // At worst, a write waits for one flush of every log, and then needs an fsync of its own.
        let limit = 2 * (plan.drain_us(lag_bytes) + plan.partitions as u64 * plan.sync_interval_us());
        let took = self.pass_until(CALM_AT + 10 * limit, Cluster::is_acknowledged);
        plan.check("the time until every partition has taken a write", took, limit);
        self.check_quiet_producer();
        let limit = PROBATION + 3 * limit + rest_us;
        let took = self.pass_until(CALM_AT + took + limit + SECOND, Cluster::is_at_rest);
        plan.check("the time until all is written and in sync", took, limit);
        self.watches.iter().for_each(|watch| watch.check_catch_up(&plan));
        Outcome {
            steps: self.steps,
            acknowledged: self.cluster.appended_batches,
            virtual_us: self.cluster.events.now_us(),
            ..Outcome::default()
        }
    }

    fn set_fault(&mut self, is_on: bool) {
        let Cluster { plan, brokers, .. } = &mut self.cluster;
        match plan.fault {
            Fault::Freeze { volumes } => {
                for broker in &mut brokers[..volumes] {
                    broker.storage.device.frozen_until = FAULT_AT + plan.fault_us;
                }
            }
            Fault::Absence => brokers[0].is_away = is_on,
            Fault::CapDrop { divisor } => {
                let divisor = if is_on { divisor } else { 1 };
                brokers[0].storage.device.spec.bytes_per_second = plan.spec.bytes_per_second / divisor;
            }
        }
    }

    fn check_quiet_producer(&self) {
        let Cluster { plan, quiet_times, .. } = &self.cluster;
        let loaded =
            quiet_times.iter().filter(|(sent_at, _)| (LOAD_AT..FAULT_AT - 3 * SECOND).contains(sent_at));
        let mut times: Vec<_> = loaded.map(|(_, took)| *took).collect();
        times.sort_unstable();
        let p99 = times.get(times.len() * 99 / 100).copied().unwrap_or(u64::MAX);
        let limit = (500 * MILLI).max(5 * plan.sync_us()).max(30 * plan.spec.latency_us);
        plan.check("the quiet producer's p99", p99, limit);
        let fault_end = FAULT_AT + plan.fault_us;
        let waits =
            quiet_times.iter().map(|(sent_at, took)| (sent_at + took).saturating_sub(fault_end).min(*took));
        let limit = (2 * SECOND).max(8 * plan.sync_us());
        plan.check("the longest wait after the fault", waits.max().unwrap_or(0), limit);
    }

    /// Runs until `is_done`, but not beyond `deadline`. Returns how long that took.
    fn pass_until(&mut self, deadline: u64, is_done: impl Fn(&Cluster) -> bool) -> u64 {
        let begun = self.cluster.events.now_us();
        while self.cluster.events.now_us() < deadline && !is_done(&self.cluster) {
            self.cluster.events.after(LOOK_INTERVAL, Event::Look);
            while let Some(event) = self.cluster.events.next().filter(|event| !matches!(event, Event::Look)) {
                self.steps += 1;
                self.cluster.on_event(event);
            }
            self.watches.iter_mut().for_each(|watch| watch.look(&self.cluster));
        }
        self.cluster.events.now_us() - begun
    }
}
