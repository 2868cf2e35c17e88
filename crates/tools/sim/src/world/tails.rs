//! Cuts the power of all brokers, and shortens the logs of one of them so that it looks like a torn write.

use klamm_types::{BrokerId, PartitionId};

use super::World;
use crate::chance::Chance;

/// The lost log ends of one run. They have their own random numbers, so that they do not change the other
/// faults.
pub(super) struct Tails {
    chance: Chance,
    /// Whether the broker reports its crash. One test makes it claim an orderly stop, so that its logs are
    /// not compared.
    reports_crash: bool,
}

impl Tails {
    pub(super) fn new(of_run: &Chance) -> Self {
        Self { chance: Chance::new(of_run.clone().bits()), reports_crash: true }
    }
}

/// Cuts the power of all brokers. The logs of `victim` are shortened only if all other replicas have their
/// committed records. Those must return before the controller stops waiting for them, so no other broker
/// fails until all are in sync again.
pub(super) fn cut_power_of_all(world: &mut World, victim: BrokerId) {
    let may_shorten = world.is_whole_in_metadata() && !world.damage.is_outstanding;
    let epoch = world.broker(victim).process.as_ref().and_then(|process| process.epoch);
    (1..=world.scenario.brokers).for_each(|id| world.kill(BrokerId(id), true));
    if !may_shorten || world.tails.chance.per_mille(300) {
        return;
    }
    for partition in (0..world.scenario.partitions).map(PartitionId) {
        let World { brokers, tails, .. } = &mut *world;
        let broker = &mut brokers[World::index(victim)];
        let Some(what) = broker.disk.shorten_tail(partition, &mut tails.chance) else { continue };
        if !tails.reports_crash {
            broker.clean_shutdown_epoch = epoch;
        }
        world.replacing_disk = true;
        world.note(|_| format!("lost tail on broker {victim}: {what}"));
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_shortened_log_loses_records_only_if_it_is_not_compared() {
        let passes = |seed, reports_crash| {
            let mut world = World::new(seed, false);
            world.tails.reports_crash = reports_crash;
            catch_unwind(AssertUnwindSafe(|| world.run())).is_ok()
        };
        let mut seeds =
            (0..1_000).filter(|seed| World::new(*seed, false).scenario.weights.power_cut_of_all > 0);
        let seed = seeds.find(|seed| !passes(*seed, false)).expect("a shortened log leads in some run");
        assert!(passes(seed, true), "seed {seed}");
    }
}
