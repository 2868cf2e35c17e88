//! The phases of a run: the start of the cluster, the faults, the healing, and the final checks.

use klamm_types::{BrokerId, Offset, PartitionId};

use super::{CONTROL_TICK_US, Happening, World};
use crate::oracle::values;
use crate::outcome::Outcome;
use crate::producer::Producer;

/// How long a healed cluster may take until everything is as it should be.
const HEALING_US: u64 = 120_000_000;

impl World {
    /// Runs from the first start to the last check. Panics if a guarantee is broken.
    pub(crate) fn run(&mut self) -> Outcome {
        self.begin();
        let end = self.scheduler.now_us() + self.scenario.safety_us;
        while self.scheduler.now_us() < end && self.step() {}
        self.finish()
    }

    /// Starts the brokers, the clients and the faults.
    pub(super) fn begin(&mut self) {
        for id in (1..=self.scenario.brokers).map(BrokerId) {
            self.start(id);
        }
        self.scheduler.after(CONTROL_TICK_US, Happening::ControlTick);
        self.step_until(60_000_000, "all brokers register", Self::all_unfenced);
        let Self { quorum, scenario, chance, .. } = self;
        quorum.create_topic(scenario, chance);
        self.decide(|_| ());
        for producer in 0..self.producers.len() {
            self.scheduler.after(1_000, Happening::Produce { producer, attempt: 0 });
        }
        self.scheduler.after(10_000, Happening::Read);
        super::damage::tick(self);
        super::compaction::tick(self);
        super::tiers::tick(self);
        self.scheduler.after(self.scenario.fault_interval_us, Happening::Fault);
    }

    /// Ends the faults, waits until the cluster is whole, and checks the logs.
    pub(super) fn finish(&mut self) -> Outcome {
        self.heal();
        self.step_until(HEALING_US, "everything is as it should be", Self::can_serve_all);
        check_logs(self);
        self.report()
    }

    fn step_until(&mut self, within_us: u64, what: &str, done: impl Fn(&Self) -> bool) {
        let end = self.scheduler.now_us() + within_us;
        let mut look_at = 0;
        loop {
            if self.scheduler.now_us() >= look_at {
                if done(self) {
                    return;
                }
                look_at = self.scheduler.now_us() + 50_000;
            }
            assert!(self.scheduler.now_us() < end, "not in time: {what}; {}", describe(self));
            assert!(self.step(), "nothing happens any more, and not yet: {what}");
        }
    }

    pub(super) fn all_unfenced(&self) -> bool {
        let image = self.quorum.image(self.quorum.committed());
        (1..=self.scenario.brokers).all(|id| image.cluster.is_active(BrokerId(id)))
    }

    fn heal(&mut self) {
        self.healing = true;
        self.network.heal();
        let failing =
            (1..=self.scenario.brokers).map(BrokerId).filter(|id| self.broker(*id).disk.is_failing());
        failing.collect::<Vec<_>>().into_iter().for_each(|id| self.kill(id, true));
        for broker in &mut self.brokers {
            broker.paused_until_us = 0;
        }
    }

    /// Whether all brokers run, every partition has all its replicas in sync and equal, and no request waits.
    fn can_serve_all(&self) -> bool {
        let image = self.quorum.image(self.quorum.committed());
        let settled = self.quorum.committed() == self.quorum.entries() && self.all_unfenced();
        let idle = self.producers.iter().all(Producer::is_idle);
        let in_sync = image.topics.partitions().all(|(_, _, partition)| {
            partition.isr.len() == partition.replicas.len() && partition.leader.is_some()
        });
        settled
            && super::restore::has_all_metadata(self)
            && idle
            && in_sync
            && !self.damage.is_outstanding
            && logs_are_alike(self)
            && super::compaction::is_settled(self)
            && super::tiers::is_settled(self)
    }
}

fn logs_are_alike(world: &World) -> bool {
    (0..world.scenario.partitions).map(PartitionId).all(|partition| {
        let ends: Option<Vec<_>> = world
            .quorum
            .replicas(partition)
            .into_iter()
            .map(|id| {
                let hosted = world.broker(id).process.as_ref()?.replicas.get(&partition);
                let hosted = hosted.filter(|hosted| !hosted.is_suspended())?;
                let log = hosted.replica.log();
                Some((log.log_end_offset(), log.high_watermark(), log.flushed_end_offset()))
            })
            .collect();
        ends.is_some_and(|ends| {
            let is_committed = |(end, high_watermark, flushed): &(Offset, Offset, Offset)| {
                end == high_watermark && end == flushed && Some(end) == ends.first().map(|first| &first.0)
            };
            ends.iter().all(is_committed)
        })
    })
}

fn check_logs(world: &mut World) {
    for partition in (0..world.scenario.partitions).map(PartitionId) {
        if world.scenario.tiering.is_some() {
            super::tiers::check_end(world, partition);
            continue;
        }
        if world.scenario.is_compacted {
            check_compacted_logs(world, partition);
            continue;
        }
        let logs: Vec<_> = world
            .quorum
            .replicas(partition)
            .into_iter()
            .map(|id| world.broker(id).log_bytes(partition))
            .collect();
        let Some(first) = logs.first() else { continue };
        assert!(logs.iter().all(|log| log == first), "replicas of {partition} differ after healing");
        world.oracle.check_log(partition, Offset::ZERO, &values(first));
    }
}

/// The replicas have compacted differently, but each must serve all committed values.
fn check_compacted_logs(world: &mut World, partition: PartitionId) {
    let committed = world.oracle.committed.entry(partition).or_default();
    for id in world.quorum.replicas(partition) {
        let process = world.brokers[World::index(id)].process.as_ref().expect("every broker has restarted");
        let hosted = &process.replicas[&partition];
        committed.check(&hosted.log, &hosted.name()).expect("a healthy log reads");
    }
}

fn describe(world: &World) -> String {
    let is_damaged = world.damage.is_outstanding;
    let are_alike = logs_are_alike(world);
    let are_stable = super::compaction::is_settled(world);
    let is_tiered = super::tiers::is_settled(world);
    let image = world.quorum.image(world.quorum.committed());
    let partitions: Vec<_> = image.topics.partitions().map(|(_, id, p)| (id, p.clone())).collect();
    let up: Vec<_> = world.brokers.iter().map(|b| (b.id, b.process.is_some())).collect();
    let waiting = world.producers.iter().filter(|producer| producer.in_flight.is_some()).count();
    format!(
        "partitions {partitions:?}, up {up:?}, {waiting} producers wait, damage is left: {is_damaged}, logs are alike: {are_alike}, stable: {are_stable}, tiered: {is_tiered}"
    )
}
