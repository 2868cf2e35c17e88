//! Simulates disks that hang or are slow, and lets the real `DiskMonitor` judge them.

use klamm_control::{OfflineReplica, OfflineReport};
use klamm_replica::{DiskHealth, DiskMonitor, DiskSample};
use klamm_types::{BrokerId, PartitionId};

use super::{Happening, World};
use crate::message::{Address, Instance, Life};

/// The timeout is short, so that probations end within a run.
const HANG_TIMEOUT_MS: u32 = 600;

/// The timing of one broker's syncs.
#[derive(Debug)]
pub(crate) struct Syncs {
    /// No sync ends before this time.
    hung_until_us: u64,
    /// The time until which syncs are slow, and how much longer each takes.
    slow_us: (u64, u64),
    /// The beginning and the end of the syncs that no sample has seen ended.
    pending: Vec<(u64, u64)>,
    /// The monitor of the current process; `None` until the first such fault of a run, so that other runs
    /// need no samples.
    monitor: Option<(Life, DiskMonitor)>,
    probe_ends_us: u64,
    hang_timeout_ms: u32,
}

impl Syncs {
    pub(crate) fn new() -> Self {
        Self {
            hung_until_us: 0,
            slow_us: (0, 0),
            pending: Vec::new(),
            monitor: None,
            probe_ends_us: 0,
            hang_timeout_ms: HANG_TIMEOUT_MS,
        }
    }

    fn health(&self) -> DiskHealth {
        self.monitor.as_ref().map(|(_, monitor)| monitor.health()).unwrap_or_default()
    }

    /// Takes a sample, and returns the monitor of the process in this `life`.
    fn sample(&mut self, now_us: u64, life: Life) -> &mut DiskMonitor {
        if self.monitor.take_if(|(known, _)| *known != life).is_some() {
            self.pending.clear();
            self.probe_ends_us = 0;
        }
        let (_, monitor) = self.monitor.get_or_insert_with(|| (life, DiskMonitor::new(self.hang_timeout_ms)));
        let ended = self.pending.extract_if(.., |(_, end)| *end <= now_us);
        let (count, total) =
            ended.fold((0, 0), |(count, total), (began, end)| (count + 1, total + end - began));
        let oldest_us = self.pending.iter().map(|(began, _)| now_us - began).max().unwrap_or(0);
        let oldest_call = oldest_us.div_ceil(monitor.interval_ms() * 1_000);
        monitor.on_sample(DiskSample {
            oldest_call,
            sync_micros: total.checked_div(count),
            ..DiskSample::default()
        });
        monitor
    }
}

/// Begins a sync on the disk of a broker, and returns how long it takes.
pub(super) fn begin_sync(world: &mut World, id: BrokerId) -> u64 {
    let (now_us, (low, high)) = (world.scheduler.now_us(), world.scenario.flush_us);
    let usual_us = world.chance.range(low, high);
    let syncs = &mut world.broker_mut(id).syncs;
    let slower_us = if now_us < syncs.slow_us.0 { syncs.slow_us.1 } else { 0 };
    let end_us = now_us.max(syncs.hung_until_us) + usual_us + slower_us;
    if syncs.monitor.is_some() {
        syncs.pending.push((now_us, end_us));
    }
    end_us - now_us
}

pub(super) fn hang_disk(world: &mut World, id: BrokerId, for_us: u64) {
    world.broker_mut(id).syncs.hung_until_us = world.scheduler.now_us() + for_us;
    start_sampling(world);
}

/// Makes the appends of a broker's replicas get stuck, while [`hang_disk`] holds up its syncs.
pub(super) fn hang_writes(world: &mut World, id: BrokerId, for_us: u64) {
    let until = world.scheduler.now().plus_millis((for_us / 1_000).cast_signed());
    let Some(process) = &mut world.broker_mut(id).process else { return };
    process.replicas.values_mut().for_each(|hosted| hosted.hang_writes(until));
}

/// Completes a stuck write. The broker's maintenance resumes the replica soon, unless another caller does.
pub(super) fn end_write(world: &mut World, broker: BrokerId, instance: Instance, partition: PartitionId) {
    world.with_replica(broker, Some(instance), partition, |hosted, now, out| hosted.end_hang(now, out));
    let delay_us = world.chance.range(0, 200_000);
    world.scheduler.after(delay_us, Happening::Maintain { broker, instance, partition });
}

pub(super) fn slow_down_disk(world: &mut World, id: BrokerId, for_us: u64, by_us: u64) {
    world.broker_mut(id).syncs.slow_us = (world.scheduler.now_us() + for_us, by_us);
    start_sampling(world);
}

fn start_sampling(world: &mut World) {
    if world.brokers.iter().all(|broker| broker.syncs.monitor.is_none()) {
        sample_disks(world);
    }
}

pub(super) fn sample_disks(world: &mut World) {
    let now_us = world.scheduler.now_us();
    let mut interval_ms = 0;
    for id in (1..=world.scenario.brokers).map(BrokerId) {
        let broker = world.broker_mut(id);
        let monitor = broker.syncs.sample(now_us, broker.life);
        interval_ms = monitor.interval_ms();
        let wants_probe = monitor.wants_probe();
        let wants_comparison = monitor.wants_comparison();
        if !is_running(world, id) {
            continue;
        }
        if wants_probe && world.broker(id).syncs.probe_ends_us <= now_us {
            let takes_us = begin_sync(world, id);
            world.broker_mut(id).syncs.probe_ends_us = now_us + takes_us;
        }
        if wants_comparison {
            let peers = peer_latencies(world, id);
            world.broker_mut(id).syncs.monitor.iter_mut().for_each(|(_, own)| own.on_peer_latencies(&peers));
        }
        act_on_health(world, id);
    }
    world.scheduler.after(interval_ms * 1_000, Happening::SampleDisks);
}

fn is_running(world: &World, id: BrokerId) -> bool {
    let broker = world.broker(id);
    broker.process.is_some() && broker.paused_until_us <= world.scheduler.now_us()
}

fn peer_latencies(world: &mut World, id: BrokerId) -> Vec<Option<u64>> {
    let image = world.quorum.image(world.quorum.committed());
    let now_us = world.scheduler.now_us();
    let peers = image.cluster.brokers().filter(|peer| peer.is_active() && peer.id != id);
    let latency = |peer: BrokerId| {
        let is_cut = world.network.is_cut_between(Address::Broker(id), Address::Broker(peer), now_us);
        if is_cut || !is_running(world, peer) {
            return None;
        }
        let probe_us = begin_sync(world, peer);
        Some(world.broker(peer).syncs.monitor.as_ref()?.1.state().latency_micros.max(probe_us))
    };
    peers.map(|peer| peer.id).map(latency).collect()
}

/// Passes the health of its disk to the replicas of a broker, and reports those that must leave their sets.
fn act_on_health(world: &mut World, id: BrokerId) {
    let broker = world.broker(id);
    let (health, Some(process)) = (broker.syncs.health(), &broker.process) else { return };
    let image = world.quorum.image(process.applied);
    let Some((epoch, topic)) = process.epoch.zip(image.topics.topics().next()) else { return };
    let leaving = process.replicas.iter().filter(|(_, hosted)| hosted.should_leave(health));
    let full: Vec<_> = leaving
        .map(|(&partition, hosted)| OfflineReplica {
            topic: topic.id,
            partition,
            leader_epoch: hosted.replica.leader_epoch(),
            is_stuck: hosted.is_suspended(),
        })
        .collect();
    let outdated =
        process.replicas.iter().filter(|(_, hosted)| health.is_demoted() || hosted.disk_health != health);
    for partition in outdated.map(|(partition, _)| *partition).collect::<Vec<_>>() {
        world.with_replica(id, None, partition, |hosted, now, out| {
            hosted.on_disk_health(now, health, out);
        });
    }
    let is_cut = world.network.is_cut_between(Address::Broker(id), Address::Quorum, world.scheduler.now_us());
    if !full.is_empty() && !is_cut {
        let report = OfflineReport { broker: id, epoch, replicas: Vec::new(), full };
        let delay = world.chance.range(world.scenario.delay_us.0, world.scenario.delay_us.1);
        world.scheduler.after(delay, Happening::Demoted(report));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chance::Chance;
    use crate::scenario::{FaultWeights, Scenario};
    use crate::world::damage::Damage;

    const SECOND_US: u64 = 1_000_000;
    const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    /// Three brokers under load with the default timeouts, and without other faults. Each leads a partition.
    fn calm_world(seed: u64) -> World {
        let mut chance = Chance::new(seed);
        let scenario = Scenario {
            brokers: 3,
            partitions: 3,
            replication_factor: 3,
            min_insync_replicas: 2,
            producers: 3,
            delay_us: (100, 2_000),
            flush_us: (200, 3_000),
            loss: 0,
            duplication: 0,
            replica_lag_time_max_ms: 30_000,
            weights: FaultWeights::default(),
            ..Scenario::draw(&mut chance)
        };
        let mut world = World::from_scenario(scenario, Damage::none(), chance, false);
        world.brokers.iter_mut().for_each(|broker| broker.syncs.hang_timeout_ms = 3_000);
        world.begin();
        start_sampling(&mut world);
        run(&mut world, 11 * SECOND_US);
        world
    }

    /// Runs for a time. Returns the last moment at which a batch had been waiting for half a second.
    fn run(world: &mut World, for_us: u64) -> u64 {
        let begin = world.scheduler.now_us();
        let mut stalled_us = 0;
        let mut seen = vec![(None, begin); world.producers.len()];
        while world.scheduler.now_us() < begin + for_us && world.step() {
            let now_us = world.scheduler.now_us();
            for (producer, (batch, since)) in world.producers.iter().zip(&mut seen) {
                let waiting = producer.in_flight.as_ref().map(|sent| sent.values[0]);
                if std::mem::replace(batch, waiting) != waiting {
                    *since = now_us;
                } else if now_us - *since > SECOND_US / 2 {
                    stalled_us = now_us - begin;
                }
            }
        }
        stalled_us
    }

    fn demoted(world: &World) -> Vec<BrokerId> {
        BROKERS.into_iter().filter(|id| world.broker(*id).syncs.health().is_demoted()).collect()
    }

    fn in_sync(world: &World) -> Vec<usize> {
        world.quorum.latest().topics.partitions().map(|(_, _, partition)| partition.isr.len()).collect()
    }

    #[test]
    fn acknowledgements_go_on_within_five_seconds_of_a_hang_and_the_disk_returns_by_itself() {
        let id = BrokerId(1);
        let mut world = calm_world(0);
        hang_disk(&mut world, id, 20 * SECOND_US);
        let stalled_us = run(&mut world, 78 * SECOND_US);
        assert!((2 * SECOND_US..5 * SECOND_US).contains(&stalled_us), "{stalled_us} us");
        assert_eq!((demoted(&world), in_sync(&world)), (vec![id], vec![2; 3]));
        run(&mut world, 20 * SECOND_US);
        assert_eq!((demoted(&world), in_sync(&world)), (vec![], vec![3; 3]));
        world.finish();
    }

    #[test]
    fn replicas_with_stuck_writes_are_suspended_and_resume_with_the_leaders_elected_meanwhile() {
        let id = BrokerId(1);
        let mut world = calm_world(0);
        // Counts the broker's replicas that are suspended, and those whose state machine leads.
        let count = |world: &World| {
            let replicas = || world.broker(id).process.iter().flat_map(|process| process.replicas.values());
            let suspended = replicas().filter(|hosted| hosted.is_suspended()).count();
            (suspended, replicas().filter(|hosted| hosted.replica.is_leader()).count())
        };
        hang_disk(&mut world, id, 10 * SECOND_US);
        hang_writes(&mut world, id, 10 * SECOND_US);
        let stalled_us = run(&mut world, 9 * SECOND_US);
        assert!(stalled_us < 6 * SECOND_US, "{stalled_us} us");
        assert_eq!((count(&world), in_sync(&world), world.resumptions), ((3, 1), vec![2; 3], 0));
        run(&mut world, 2 * SECOND_US);
        assert_eq!((count(&world), world.resumptions), ((0, 0), 3));
        assert!(world.deferred_inputs >= 3, "each replica has missed an image");
        world.finish();
    }

    #[test]
    fn acknowledgements_are_fast_again_within_fifteen_seconds_of_a_slow_disk() {
        for (seed, by_us) in [(0, 1_200_000), (2, 2_000_000)] {
            let mut world = calm_world(seed);
            slow_down_disk(&mut world, BrokerId(2), 40 * SECOND_US, by_us);
            let stalled_us = run(&mut world, 40 * SECOND_US);
            assert!((5 * SECOND_US..15 * SECOND_US).contains(&stalled_us), "{stalled_us} us");
            assert_eq!((demoted(&world), in_sync(&world)), (vec![BrokerId(2)], vec![2; 3]));
            world.finish();
        }
    }

    #[test]
    fn a_saturated_disk_beside_idle_ones_is_not_demoted_until_it_hangs() {
        let id = BrokerId(2);
        let mut world = calm_world(0);
        slow_down_disk(&mut world, id, 40 * SECOND_US, 600_000);
        run(&mut world, 30 * SECOND_US);
        assert_eq!((demoted(&world), in_sync(&world)), (vec![], vec![3; 3]));
        hang_disk(&mut world, id, 20 * SECOND_US);
        run(&mut world, 4 * SECOND_US);
        assert_eq!(demoted(&world), [id]);
    }

    #[test]
    fn no_disk_is_demoted_when_all_are_saturated() {
        let mut world = calm_world(0);
        for (id, by_us) in BROKERS.into_iter().zip([600_000, 2_000_000, 4_000_000]) {
            slow_down_disk(&mut world, id, 60 * SECOND_US, by_us);
        }
        run(&mut world, 55 * SECOND_US);
        assert_eq!((demoted(&world), in_sync(&world)), (vec![], vec![3; 3]));
    }

    #[test]
    fn a_demoted_replica_joins_again_when_its_set_is_too_small_without_it() {
        let mut world = calm_world(0);
        hang_disk(&mut world, BrokerId(1), 5 * SECOND_US);
        run(&mut world, 10 * SECOND_US);
        world.broker_mut(BrokerId(2)).paused_until_us = world.scheduler.now_us() + 30 * SECOND_US;
        run(&mut world, 10 * SECOND_US);
        let before = world.oracle.acknowledged_count();
        run(&mut world, 10 * SECOND_US);
        assert!(world.oracle.acknowledged_count() > before);
        assert_eq!((demoted(&world), in_sync(&world)), (vec![BrokerId(1)], vec![2; 3]));
    }
}
