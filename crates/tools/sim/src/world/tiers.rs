//! Runs tiered storage: polls the machine of each replica, and lets its calls be slow, lost, late, or fail
//! although they take effect.

mod checks;
mod tasks;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use klamm_control::CommitTiersRequest;
use klamm_metadata::MetadataImage;
use klamm_replica::tier::{TierEffect, TierMode, TierOutcome, TierSettings};
use klamm_tier::segment::PartitionKey;
use klamm_types::{BrokerId, Offset, PartitionId, TierPointer};

use super::damage::running_log;
use super::{Happening, World};
use crate::bucket::Bucket;
use crate::message::Instance;

pub(super) use checks::{check_end, check_reader, is_settled};

const TICK_US: u64 = 100_000;
/// The grace of topics without a limit of size. The others have none.
const GRACE_US: u64 = 500_000;

/// The object store, and what the checks must remember about it.
#[derive(Default)]
pub(super) struct Tiers {
    bucket: Bucket,
    /// No call is served before this time.
    gone_until_us: u64,
    /// No call that has begun takes effect after this time.
    busy_until_us: u64,
    newest_backup: Option<MetadataImage>,
    /// The backups that must find their objects, with their times: those of the grace, and the one before.
    graced_backups: VecDeque<(u64, MetadataImage)>,
    /// The backup from which another cluster was restored, which now owns the bucket.
    restored_from: Option<MetadataImage>,
    tasks: u64,
    /// How many entries of the metadata log are checked.
    checked_entries: usize,
    /// Every batch that a pointer has ever covered, by its first offset.
    batches: BTreeMap<(PartitionId, Offset), Bytes>,
    /// The highest offset that an administrator has asked for as the log start.
    deleted_below: BTreeMap<PartitionId, Offset>,
    /// Whether deletions skip the wait for a backup. Only the test of the checker sets this.
    ignores_backups: bool,
}

/// The replica that has started a task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    broker: BrokerId,
    instance: Instance,
    partition: PartitionId,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Tick,
    Put {
        key: String,
        bytes: Bytes,
    },
    Delete {
        keys: Vec<String>,
    },
    Backup(Box<MetadataImage>),
    /// A broker reads the owner of the bucket, after it has listed the backups.
    OwnerRead {
        caller: Caller,
        backup_offset: Offset,
    },
    Proposed {
        caller: Caller,
        task: u64,
        request: CommitTiersRequest,
    },
    /// The controller responds if it has committed this many entries in this term.
    Decided {
        caller: Caller,
        task: u64,
        outcome: TierOutcome,
        term: u64,
        entries: usize,
    },
    /// A task ends. Only the first outcome of each task counts.
    Outcome {
        caller: Caller,
        task: u64,
        outcome: TierOutcome,
    },
}

pub(super) fn happen(world: &mut World, step: Step) {
    match step {
        Step::Tick => tick(world),
        Step::Put { key, bytes } => _ = world.tiers.bucket.objects.insert(key, bytes),
        Step::Delete { keys } => {
            for key in &keys {
                world.tiers.bucket.objects.remove(key);
            }
            checks::check_needed_objects(world);
        }
        Step::Backup(image) => {
            let offset = image.provenance.last_offset;
            if world.tiers.newest_backup.as_ref().is_none_or(|newest| newest.provenance.last_offset < offset)
            {
                if has_grace(world) {
                    world.tiers.graced_backups.push_back((world.scheduler.now_us(), (*image).clone()));
                }
                world.tiers.newest_backup = Some(*image);
            }
        }
        Step::OwnerRead { caller, backup_offset } => {
            if world.tiers.restored_from.is_none() {
                world.with_replica(caller.broker, Some(caller.instance), caller.partition, |hosted, _, _| {
                    hosted.tiered.backup_offset = Some(backup_offset);
                });
            }
        }
        Step::Proposed { caller, task, request } => tasks::decide(world, caller, task, &request),
        Step::Decided { caller, task, outcome, term, entries } => {
            if world.quorum.term() == term && world.quorum.committed() >= entries {
                end_task(world, caller, task, outcome);
            }
        }
        Step::Outcome { caller, task, outcome } => end_task(world, caller, task, outcome),
    }
}

fn later(world: &mut World, delay_us: u64, step: Step) {
    world.scheduler.after(delay_us, Happening::Tier(Box::new(step)));
}

pub(super) fn tick(world: &mut World) {
    if world.scenario.tiering.is_none() {
        return;
    }
    later(world, TICK_US, Step::Tick);
    checks::check_commits(world);
    if !world.healing {
        disturb(world);
        provoke_unclean_election(world);
    }
    back_up(world);
    for broker in (1..=world.scenario.brokers).map(BrokerId) {
        for partition in (0..world.scenario.partitions).map(PartitionId) {
            poll(world, broker, partition);
        }
    }
}

fn key_of(world: &World, partition: PartitionId) -> PartitionKey {
    let topic = world.quorum.latest().topics.topics().next().map(|topic| topic.id);
    PartitionKey::new(topic.expect("a replica has a topic"), partition)
}

/// The settings of the topic. Retention ends with the faults, so that the last checks have records to look
/// at.
fn settings(world: &World) -> TierSettings {
    let tiering = world.scenario.tiering.filter(|_| !world.healing);
    TierSettings {
        retention_ms: tiering.and_then(|tiering| tiering.retention_ms),
        retention_bytes: tiering.and_then(|tiering| tiering.retention_bytes),
        upload_interval_ms: 700,
        garbage_interval_ms: 300,
        delete_delay_ms: 100,
        retry_backoff_ms: (20, 500),
        ..TierSettings::new(TierMode::Tiered)
    }
}

/// Injects outages of the store, DeleteRecords requests, and the restore of another cluster.
fn disturb(world: &mut World) {
    if world.chance.per_mille(5) {
        world.tiers.gone_until_us = world.scheduler.now_us() + world.chance.range(100_000, 6_000_000);
    }
    if world.tiers.restored_from.is_none() && world.chance.per_mille(1) {
        world.tiers.restored_from = world.tiers.newest_backup.clone();
    }
    let broker = BrokerId(world.chance.range(1, world.scenario.brokers as u64) as i32);
    let partition = PartitionId(world.chance.range(0, world.scenario.partitions as u64 - 1) as i32);
    let Some(log) = running_log(world, broker, partition).filter(|_| world.chance.per_mille(20)) else {
        return;
    };
    let offset = Offset(world.chance.range(0, log.high_watermark().0.unsigned_abs()).cast_signed());
    world.tiers.deleted_below.entry(partition).or_insert(Offset::ZERO).advance_to(offset);
    world.with_replica(broker, None, partition, |hosted, now, out| {
        if hosted.enter(now, out) && hosted.replica.is_leader() {
            hosted.delete_records(now, offset, out);
        }
    });
}

/// Kills the in-sync set of a partition while another replica lacks tiered records. Random faults rarely do
/// that.
fn provoke_unclean_election(world: &mut World) {
    if !world.scenario.has_unclean_elections() || !world.chance.per_mille(200) {
        return;
    }
    let image = world.quorum.image(world.quorum.committed());
    for (topic, partition, known) in image.topics.partitions() {
        let tiered_end = image.tiers.pointer(topic.id, partition).map_or(Offset::ZERO, |pointer| pointer.end);
        let is_behind = |id: &BrokerId| {
            let log = running_log(world, *id, partition);
            !known.isr.contains(id) && log.is_none_or(|log| log.log_end_offset() < tiered_end)
        };
        if known.replicas.iter().any(is_behind) && world.chance.per_mille(300) {
            known.isr.iter().for_each(|id| world.kill(*id, false));
        } else if known.isr.len() == known.replicas.len() && world.chance.per_mille(200) {
            world.kill(known.replicas[known.replicas.len() - 1], false);
        }
    }
}

fn back_up(world: &mut World) {
    let broker = BrokerId(world.chance.range(1, world.scenario.brokers as u64) as i32);
    if world.chance.per_mille(200) && world.broker(broker).process.is_some() {
        let image = Box::new(world.broker(broker).stored.clone());
        tasks::write(world, 0, Step::Backup(image));
    }
}

fn has_grace(world: &World) -> bool {
    world.scenario.tiering.is_some_and(|tiering| tiering.retention_bytes.is_none())
}

/// Forgets the backups from before the grace, and returns the pointer in the one at its start.
fn aged_pointer(world: &mut World, partition: PartitionId) -> TierPointer {
    let topic = key_of(world, partition).topic;
    let now_us = world.scheduler.now_us();
    let is_aged = |(made_us, _): &&(u64, MetadataImage)| made_us + GRACE_US <= now_us;
    let backups = &mut world.tiers.graced_backups;
    backups.drain(..backups.iter().take_while(is_aged).count().saturating_sub(1));
    let pointer =
        backups.front().filter(is_aged).and_then(|(_, image)| image.tiers.pointer(topic, partition));
    pointer.copied().unwrap_or(TierPointer::EMPTY)
}

fn poll(world: &mut World, broker: BrokerId, partition: PartitionId) {
    if running_log(world, broker, partition).is_none() {
        return;
    }
    tasks::take_over(world, broker, partition);
    tasks::look(world, broker, partition);
    let settings = settings(world);
    let metadata_offset = world.broker(broker).stored.provenance.last_offset;
    let ignores_backups = world.tiers.ignores_backups;
    let aged_pointer = has_grace(world).then(|| aged_pointer(world, partition));
    let mut polled = None;
    world.with_replica(broker, None, partition, |hosted, now, out| {
        if ignores_backups {
            hosted.tiered.backup_offset = Some(metadata_offset);
        }
        hosted.tiered.aged_pointer = aged_pointer;
        let effects = hosted.poll_tiering(now, settings, metadata_offset, out);
        polled = Some((Caller { broker, instance: hosted.instance, partition }, effects));
    });
    let Some((caller, effects)) = polled else { return };
    for effect in effects {
        match effect {
            TierEffect::Start(task) => tasks::start(world, caller, task),
            _ => tasks::find_backup(world, caller),
        }
    }
}

fn end_task(world: &mut World, caller: Caller, task: u64, outcome: TierOutcome) {
    let settings = settings(world);
    let mut has_ended = false;
    world.with_replica(caller.broker, Some(caller.instance), caller.partition, |hosted, now, _| {
        has_ended = hosted.tiered.task.take_if(|running| *running == task).is_some();
        if has_ended {
            hosted.tiered.machine.on_outcome(now, &settings, outcome);
        }
    });
    if has_ended {
        poll(world, caller.broker, caller.partition);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    fn tiered_worlds() -> impl Iterator<Item = World> {
        (0..1_000).map(|seed| World::new(seed, false)).filter(|world| world.scenario.tiering.is_some())
    }

    #[test]
    fn deletions_that_do_not_wait_for_a_backup_are_caught() {
        assert!(tiered_worlds().any(|mut world| {
            world.tiers.ignores_backups = true;
            let panic = catch_unwind(AssertUnwindSafe(|| world.run())).err();
            panic
                .and_then(|panic| panic.downcast::<String>().ok())
                .is_some_and(|text| text.contains("TIER-3"))
        }));
    }

    /// Checks TIER-7 during the outage, and TIER-6 after it.
    #[test]
    fn records_are_acknowledged_while_the_store_is_gone() {
        for mut world in tiered_worlds().filter(|world| !world.scenario.has_unclean_elections()).take(3) {
            world.scenario.fault_interval_us = u64::from(u32::MAX);
            world.begin();
            let end_us = world.scheduler.now_us() + 5_000_000;
            while world.scheduler.now_us() < end_us {
                world.tiers.gone_until_us = u64::MAX;
                world.step();
            }
            assert!(world.tiers.bucket.objects.is_empty() && world.oracle.acknowledged_count() > 0);
            world.finish();
        }
    }
}
