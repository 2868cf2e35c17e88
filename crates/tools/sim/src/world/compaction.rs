//! Runs the cleaners of a compacted topic, and lets its replicas compare their progress, as brokers do.

use klamm_log::{Cleaner, Log};
use klamm_types::{BrokerId, Offset, PartitionId};

use super::damage::{reachable_log, repair, running_log};
use super::{Happening, World};

const TICK_US: u64 = 250_000;

pub(super) struct Compaction {
    cleaner: Cleaner,
    /// Whether a cleaner waits for replicas that it cannot reach. Only the test of the checker turns this
    /// off.
    waits_for_absent_replicas: bool,
}

impl Compaction {
    pub(super) fn new() -> Self {
        Self { cleaner: Cleaner::new(1 << 14, 0.9), waits_for_absent_replicas: true }
    }
}

pub(super) fn tick(world: &mut World) {
    if !world.scenario.is_compacted {
        return;
    }
    world.scheduler.after(TICK_US, Happening::CompactionTick);
    for partition in (0..world.scenario.partitions).map(PartitionId) {
        for id in world.quorum.replicas(partition) {
            let Some(log) = running_log(world, id, partition) else { continue };
            ask_other_replicas(world, id, partition, &log);
            // Each replica compacts at its own times, so that the logs differ.
            if repair(world, id, partition, &log) && world.chance.per_mille(300) {
                clean(world, id, &log);
            }
        }
    }
}

/// Tells the log how far the other replicas are compacted, and has it look for a marker that it has missed.
fn ask_other_replicas(world: &World, id: BrokerId, partition: PartitionId, log: &Log) {
    let replica_of = |id| Some(&world.broker(id).process.as_ref()?.replicas.get(&partition)?.replica);
    let Some(registration) = replica_of(id).and_then(klamm_replica::Replica::registration) else { return };
    let mut lowest = Offset(i64::MAX);
    for other in registration.replicas.iter().filter(|other| **other != id) {
        let peer = reachable_log(world, id, *other, partition);
        if peer.is_some() || world.compaction.waits_for_absent_replicas {
            lowest = lowest.min(peer.as_ref().map_or(Offset::ZERO, |peer| peer.cleaned_offset()));
        }
        if let Some(stable) = peer.and_then(|peer| peer.stable_offsets())
            && registration.in_sync_replicas.contains(other)
        {
            log.check_markers(stable);
        }
    }
    log.set_cleaned_by_others(lowest);
}

fn clean(world: &mut World, id: BrokerId, log: &Log) {
    let now = world.scheduler.now();
    let cleaned = world.compaction.cleaner.clean(log, now, &mut ());
    world.note(|_| format!("broker {id} compacts {}: {cleaned:?}", log.partition()));
    let may_fail = world.broker(id).disk.is_failing() || world.damage.is_outstanding;
    assert!(cleaned.is_ok() || may_fail, "broker {id} cannot compact {}: {cleaned:?}", log.partition());
    // This publishes the cleaned offset.
    let _ = log.cleanable_range(now);
}

/// Whether no replica has an open transaction or waits for a repair.
pub(super) fn is_settled(world: &World) -> bool {
    (0..world.scenario.partitions).map(PartitionId).all(|partition| {
        let is_stable = |log: &Log| log.last_stable_offset() == log.log_end_offset() && !log.needs_repair();
        let mut replicas = world.quorum.replicas(partition).into_iter();
        replicas.all(|id| running_log(world, id, partition).is_some_and(|log| is_stable(&log)))
    })
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_cleaner_that_does_not_wait_for_absent_replicas_is_caught() {
        let mut worlds =
            (0..1_000).map(|seed| World::new(seed, false)).filter(|world| world.scenario.is_compacted);
        assert!(worlds.any(|mut world| {
            world.compaction.waits_for_absent_replicas = false;
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            let text = panic.and_then(|panic| panic.downcast::<String>().ok());
            text.is_some_and(|text| text.contains("misses the record"))
        }));
    }
}
