//! Damages files of one broker while the other faults go on, and runs its repairs.

use std::sync::Arc;

use klamm_log::{DamagedRange, Log, LogConfig, RangeRead, RepairSource, Repaired};
use klamm_types::{BrokerId, Offset, PartitionId, Timestamp};

use super::{Happening, World};
use crate::chance::Chance;
use crate::message::Address;

const TICK_US: u64 = 300_000;
/// Segments are small, so that a run has sealed ones.
const SEGMENT_BYTES: u32 = 1_500;

/// The damage of one run. It has its own random numbers, so that it changes no run without damage.
pub(super) struct Damage {
    chance: Chance,
    /// The only broker whose files are damaged; `None` in three of four runs.
    victim: Option<BrokerId>,
    /// Whether there was damage since the last scrub that found none.
    pub(super) is_outstanding: bool,
}

impl Damage {
    pub(super) fn from_seed(seed: u64, brokers: i32) -> Self {
        let mut chance = Chance::new(!seed);
        let victim = chance.per_mille(250).then(|| BrokerId(chance.range(1, brokers as u64) as i32));
        Self { chance, victim, is_outstanding: false }
    }

    pub(super) fn none() -> Self {
        Self { chance: Chance::new(0), victim: None, is_outstanding: false }
    }
}

/// The other replicas of a partition; `None` for those that cannot be reached.
struct Peers(Vec<Option<Arc<Log>>>);

impl RepairSource for Peers {
    fn peers(&self) -> usize {
        self.0.len()
    }

    fn read(&mut self, peer: usize, offset: Offset) -> RangeRead {
        self.0[peer].as_ref().map_or(RangeRead::Unavailable, |log| log.read_range(offset))
    }

    /// Leader epochs are not damaged here, so they alone must decide which batches are accepted.
    fn is_in_sync(&self, _peer: usize) -> bool {
        false
    }

    fn is_loss_accepted(&self, _range: DamagedRange) -> bool {
        false
    }
}

pub(super) fn tick(world: &mut World) {
    let Some(victim) = world.damage.victim else { return };
    world.scheduler.after(TICK_US, Happening::DamageTick);
    let mut is_sound = world.healing && world.broker(victim).process.is_some();
    for partition in (0..world.scenario.partitions).map(PartitionId) {
        match running_log(world, victim, partition) {
            Some(log) => {
                log.set_config(Arc::new(LogConfig {
                    segment_bytes: SEGMENT_BYTES,
                    ..world.scenario.log_config()
                }));
                is_sound &= scrub(world, &log) && repair(world, victim, partition, &log);
                maybe_damage(world, victim, &log);
            }
            None => is_sound &= !world.quorum.replicas(partition).contains(&victim),
        }
    }
    world.damage.is_outstanding &= !is_sound;
}

pub(super) fn running_log(world: &World, id: BrokerId, partition: PartitionId) -> Option<Arc<Log>> {
    let broker = world.broker(id);
    let process = broker.process.as_ref().filter(|_| broker.paused_until_us <= world.scheduler.now_us())?;
    Some(Arc::clone(&process.replicas.get(&partition)?.log))
}

/// The log of the broker `id`, if the broker `from` can ask for it.
pub(super) fn reachable_log(
    world: &World,
    from: BrokerId,
    id: BrokerId,
    partition: PartitionId,
) -> Option<Arc<Log>> {
    let is_cut =
        world.network.is_cut_between(Address::Broker(from), Address::Broker(id), world.scheduler.now_us());
    running_log(world, id, partition).filter(|_| !is_cut)
}

/// Damages a sealed segment whose records are on all replicas. Sometimes the broker is killed too.
fn maybe_damage(world: &mut World, victim: BrokerId, log: &Log) {
    if world.healing || !world.damage.chance.per_mille(300) || !world.is_whole_in_metadata() {
        return;
    }
    let end = log.high_watermark().min(log.flushed_end_offset());
    let World { brokers, damage, .. } = &mut *world;
    let Some(what) = brokers[World::index(victim)].disk.damage(log, end, &mut damage.chance) else { return };
    world.damage.is_outstanding = true;
    world.note(|_| format!("damage on broker {victim}: {what}"));
    if world.damage.chance.per_mille(200) && !world.replacing_disk {
        world.kill(victim, false);
    }
}

/// Scrubs the log once the faults are over. Returns `false` if that fails.
fn scrub(world: &World, log: &Log) -> bool {
    let mut next = (world.healing && world.damage.is_outstanding).then_some(Offset::ZERO);
    while let Some(from) = next {
        let Ok(after) = log.scrub(from, Timestamp(i64::MAX), &mut ()) else { return false };
        next = after;
    }
    true
}

/// Does what the broker's repair task does. Returns whether the log is sound.
pub(super) fn repair(world: &World, victim: BrokerId, partition: PartitionId, log: &Log) -> bool {
    if log.has_suspects() && log.examine_suspects().is_err() {
        return false;
    }
    if !log.needs_repair() {
        return true;
    }
    let reach = |id| reachable_log(world, victim, id, partition);
    let others = world.quorum.replicas(partition).into_iter().filter(|id| *id != victim);
    // A failed repair is tried again; one that never succeeds keeps the run from healing.
    let _ =
        log.repair(&mut Peers(others.map(reach).collect()), &mut Repaired::default(), world.scheduler.now());
    false
}
