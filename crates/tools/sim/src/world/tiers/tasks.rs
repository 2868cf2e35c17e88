//! Carries out the tasks of replicas against a store that cannot be relied on.

use std::sync::Arc;

use klamm_control::{CommitTiersRequest, TierProposal};
use klamm_log::{Export, Log};
use klamm_replica::tier::{PointerProposal, Sighting, TierOutcome, TierTask, Upload};
use klamm_tier::segment::{PartitionKey, Retention, SegmentEnd, SegmentWriter, WrittenSegment};
use klamm_types::{BrokerId, PartitionId, SegmentName, TierPointer};

use super::{Caller, Step, World, key_of, later};

/// After this time a task has failed. Its calls may still take effect.
const TIMEOUT_US: u64 = 600_000;
/// Chunks and pages are small, so that segments have several chunks and manifests several pages.
const CHUNK_BYTES: usize = 300;
const PAGE_SEGMENTS: usize = 4;

/// How long a read takes; `None` if it fails.
fn read(world: &mut World) -> Option<u64> {
    let is_gone = world.scheduler.now_us() < world.tiers.gone_until_us;
    let fails = !world.healing && (is_gone || world.chance.per_mille(50));
    (!fails).then(|| world.chance.range(1_000, 60_000))
}

/// Begins a call that changes the store, `after_us` from now. Returns when the caller learns that it has
/// succeeded.
pub(super) fn write(world: &mut World, after_us: u64, step: Step) -> Option<u64> {
    let mut delay_us = after_us + read(world)?;
    if !world.healing && world.chance.per_mille(30) {
        delay_us += world.chance.range(TIMEOUT_US, 8_000_000);
    }
    world.tiers.busy_until_us = world.tiers.busy_until_us.max(world.scheduler.now_us() + delay_us);
    later(world, delay_us, step);
    (world.healing || world.chance.per_mille(950)).then_some(delay_us + 1)
}

pub(super) fn find_backup(world: &mut World, caller: Caller) {
    let newest = world.tiers.newest_backup.as_ref().map(|backup| backup.provenance.last_offset);
    if let Some((backup_offset, delay_us)) = newest.zip(read(world)) {
        later(world, delay_us, Step::OwnerRead { caller, backup_offset });
    }
}

pub(super) fn start(world: &mut World, caller: Caller, wanted: TierTask) {
    world.note(|_| format!("{caller:?} starts {wanted:?}"));
    world.tiers.tasks += 1;
    let task = world.tiers.tasks;
    let mut log = None;
    world.with_replica(caller.broker, Some(caller.instance), caller.partition, |hosted, _, _| {
        hosted.tiered.task = Some(task);
        log = Some(Arc::clone(&hosted.log));
    });
    later(world, TIMEOUT_US, Step::Outcome { caller, task, outcome: TierOutcome::Failed });
    let key = key_of(world, caller.partition);
    let ended = match wanted {
        TierTask::Upload(wanted) => log.and_then(|log| upload(world, key, &log, &wanted)),
        TierTask::Retain { pointer, log_start, expired_before, excess_bytes } => {
            let retention = Retention { log_start, expired_before, excess_bytes };
            let retained = world.tiers.bucket.retain(key, &pointer, retention).ok();
            read(world).zip(retained.map(TierOutcome::Retained))
        }
        TierTask::Propose(proposal) => return propose(world, caller, task, &proposal),
        TierTask::Collect { pointer } => collect(world, key, &pointer),
    };
    if let Some((delay_us, outcome)) = ended {
        later(world, delay_us, Step::Outcome { caller, task, outcome });
    }
}

fn upload(
    world: &mut World,
    key: PartitionKey,
    log: &Arc<Log>,
    wanted: &Upload,
) -> Option<(u64, TierOutcome)> {
    let written = write_segment(world, key, log, wanted)?;
    let mut delay_us = 0;
    for piece in written.pieces {
        delay_us = write(world, delay_us, Step::Put { key: piece.key, bytes: piece.bytes })?;
    }
    Some((delay_us, TierOutcome::Uploaded(written.pointer)))
}

/// Returns `None` if the disk fails, or if a later leader has deleted the previous manifest.
fn write_segment(
    world: &mut World,
    key: PartitionKey,
    log: &Arc<Log>,
    wanted: &Upload,
) -> Option<WrittenSegment> {
    let name = SegmentName {
        sequence: wanted.sequence,
        leader_epoch: wanted.leader_epoch,
        nonce: world.chance.bits(),
    };
    let mut writer =
        SegmentWriter::new(key, name, wanted.offsets.start).with_sizes(CHUNK_BYTES, PAGE_SEGMENTS);
    let mut export = Export::begin(log, wanted.offsets.clone()).ok()?;
    while let Some(batches) = export.next_batches(CHUNK_BYTES).ok()? {
        assert!(
            writer.push(&batches).expect("exported batches are in order").is_empty(),
            "a segment is small"
        );
    }
    let end = export.position();
    let exported = export.finish().ok()?;
    let end = SegmentEnd {
        end,
        last_epoch: exported.state.last_epoch(),
        aborted: exported.aborted,
        state: exported.state.to_bytes(),
        now: world.scheduler.now(),
    };
    let manifest = world.tiers.bucket.manifest(key, &wanted.previous.unwrap_or(TierPointer::EMPTY)).ok()?;
    let previous = wanted.previous.as_ref().map(|pointer| (pointer, &manifest));
    Some(writer.finish(end, previous).expect("an upload continues its manifest"))
}

fn collect(world: &mut World, key: PartitionKey, pointer: &TierPointer) -> Option<(u64, TierOutcome)> {
    let mut delay_us = read(world)?;
    let listed = world.tiers.bucket.list(key);
    let highest_sequence = listed.iter().map(|(_, name)| name.sequence).max().unwrap_or(0);
    let keys = world.tiers.bucket.dead_objects(key, pointer).ok()?;
    if !keys.is_empty() {
        delay_us = write(world, delay_us, Step::Delete { keys })?;
    }
    Some((delay_us, TierOutcome::Collected { highest_sequence }))
}

fn propose(world: &mut World, caller: Caller, task: u64, proposal: &PointerProposal) {
    let Some(broker_epoch) = world.broker(caller.broker).process.as_ref().and_then(|process| process.epoch)
    else {
        return;
    };
    let &PointerProposal { leader_epoch, pointer, uploaded_from } = proposal;
    let PartitionKey { topic, partition } = key_of(world, caller.partition);
    let proposals = vec![TierProposal { topic, partition, leader_epoch, pointer, uploaded_from }];
    let request =
        CommitTiersRequest { broker: caller.broker, broker_epoch, proposals, cleared_topics: Vec::new() };
    let is_late = !world.healing && world.chance.per_mille(50);
    let delay_us = world.chance.range(100, if is_late { 5_000_000 } else { 20_000 });
    if world.healing || world.chance.per_mille(950) {
        later(world, delay_us, Step::Proposed { caller, task, request });
    }
}

pub(super) fn decide(world: &mut World, caller: Caller, task: u64, request: &CommitTiersRequest) {
    let Some(outcome) = world.decide(|quorum| quorum.commit_tiers(request)) else { return };
    let term = world.quorum.term();
    let entries = world.quorum.entries();
    if world.healing || world.chance.per_mille(950) {
        let delay_us = world.scenario.flush_us.1 + 1;
        later(world, delay_us, Step::Decided { caller, task, outcome, term, entries });
    }
}

/// Gives an elected replica that waits for tiered records what it needs, if the store responds.
pub(super) fn take_over(world: &mut World, broker: BrokerId, partition: PartitionId) {
    let hosted = world.broker(broker).process.as_ref().and_then(|process| process.replicas.get(&partition));
    let waiting = hosted.filter(|hosted| hosted.replica.awaits_tiered_records());
    let Some(pointer) = waiting.and_then(|hosted| hosted.tiered.pointer) else { return };
    let key = key_of(world, partition);
    let trailer = pointer.newest.map(|newest| world.tiers.bucket.trailer(key, newest)).transpose();
    if let Some((trailer, _)) = trailer.ok().zip(read(world)) {
        world.note(|_| format!("broker {broker} takes over {partition} after {pointer:?}"));
        world.with_replica(broker, None, partition, |hosted, now, out| {
            hosted.take_over(now, trailer.as_ref(), out);
        });
    }
}

/// Lets a replica see the records that it is about to drop, if the store responds and has them.
pub(super) fn look(world: &mut World, broker: BrokerId, partition: PartitionId) {
    let hosted = world.broker(broker).process.as_ref().and_then(|process| process.replicas.get(&partition));
    let wanted = hosted.and_then(|hosted| hosted.tiered.pointer.zip(hosted.tiered.unseen.clone()));
    let Some((pointer, offsets)) = wanted else { return };
    let key = key_of(world, partition);
    let bucket = &world.tiers.bucket;
    let has_all = bucket.segments(key, &pointer).is_ok_and(|segments| {
        let mut needed =
            segments.iter().filter(|entry| entry.end > offsets.start && entry.start < offsets.end);
        needed.all(|entry| bucket.trailer(key, entry.segment).is_ok())
    });
    let is_seen = has_all && read(world).is_some();
    world.with_replica(broker, None, partition, |hosted, at, _| {
        hosted.tiered.unseen = None;
        hosted.tiered.sighting = is_seen.then_some(Sighting { pointer, offsets, at });
    });
}
