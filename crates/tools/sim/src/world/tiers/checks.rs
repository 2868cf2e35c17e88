//! Checks the invariants TIER-1 to TIER-6 of `docs/internals/invariants.md`.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use klamm_log::{Agreement, FetchIsolation, Log, ReadError};
use klamm_metadata::MetadataImage;
use klamm_record::Batches;
use klamm_types::{BrokerId, Offset, PartitionId, TierPointer};

use super::{World, key_of};
use crate::bucket::Missing;
use crate::oracle::values;
use crate::transactions::{Write, add_committed};
use crate::world::damage::running_log;

/// What consumers get for a range of offsets.
#[derive(PartialEq, Eq, Debug, Default)]
struct Content {
    batches: Vec<u8>,
    /// The records that a `read_committed` consumer gets; empty if the topic has no transactions.
    committed: Vec<(Offset, Write)>,
}

impl Content {
    fn add(
        &mut self,
        world: &World,
        offsets: &Range<Offset>,
        bytes: &[u8],
        aborted: Vec<klamm_log::AbortedTxn>,
    ) {
        let batches = Batches::new(bytes).map_while(Result::ok);
        let wanted =
            batches.filter(|batch| batch.next_offset() > offsets.start && batch.base_offset() < offsets.end);
        let bytes = wanted.map(|batch| batch.bytes().to_vec()).collect::<Vec<_>>().concat();
        if world.scenario.has_transactions() {
            add_committed(&bytes, aborted, &mut self.committed);
            self.committed.retain(|(offset, _)| offsets.contains(offset));
        }
        self.batches.extend(bytes);
    }
}

fn pointer_in(world: &World, image: &MetadataImage, partition: PartitionId) -> TierPointer {
    let key = key_of(world, partition);
    image.tiers.pointer(key.topic, partition).copied().unwrap_or(TierPointer::EMPTY)
}

fn committed_pointer(world: &World, partition: PartitionId) -> TierPointer {
    pointer_in(world, &world.quorum.image(world.quorum.committed()), partition)
}

fn partitions(world: &World) -> impl Iterator<Item = PartitionId> + use<> {
    (0..world.scenario.partitions).map(PartitionId)
}

/// Reads chunk by chunk, each with only its own aborted transactions, as a fetch does.
fn read_remote(
    world: &World,
    partition: PartitionId,
    pointer: &TierPointer,
    offsets: &Range<Offset>,
) -> Content {
    let key = key_of(world, partition);
    let bucket = &world.tiers.bucket;
    let lost = |Missing(object)| -> ! { panic!("TIER-3: {pointer:?} needs {object}") };
    let mut content = Content::default();
    let segments = bucket.segments(key, pointer).unwrap_or_else(|missing| lost(missing));
    for entry in segments.iter().filter(|entry| entry.end > offsets.start && entry.start < offsets.end) {
        for chunk in bucket.chunks(key, entry.segment).unwrap_or_else(|missing| lost(missing)) {
            content.add(world, offsets, chunk.bytes(), chunk.aborted_in(offsets.start..chunk.end()));
        }
    }
    content
}

/// Reads from the local log. `offsets` must end at or below the last stable offset.
fn read_local(world: &World, log: &Log, offsets: &Range<Offset>) -> Result<Content, ReadError> {
    let mut content = Content::default();
    let mut next = offsets.start;
    while next < offsets.end {
        let read = log.read(next, 1 << 20, FetchIsolation::LastStable)?;
        let bytes = read.slice.expect("there is more to read").to_vec()?;
        next = Batches::new(&bytes).map_while(Result::ok).last().expect("a read has a batch").next_offset();
        content.add(world, offsets, &bytes, read.aborted);
    }
    Ok(content)
}

/// Checks each pointer that has been committed since the last call, and the replicas against the newest one.
pub(super) fn check_commits(world: &mut World) {
    while world.tiers.checked_entries < world.quorum.committed() {
        let before = world.quorum.image(world.tiers.checked_entries);
        world.tiers.checked_entries += 1;
        let after = world.quorum.image(world.tiers.checked_entries);
        for partition in partitions(world) {
            let old = pointer_in(world, &before, partition);
            let new = pointer_in(world, &after, partition);
            if old != new {
                check_pointer(world, partition, &old, &new);
            }
        }
    }
    for partition in partitions(world) {
        let pointer = committed_pointer(world, partition);
        for id in world.quorum.replicas(partition) {
            let remote = running_log(world, id, partition).and_then(|log| log.remote_offsets());
            let is_covered = remote.as_ref().is_none_or(|remote| remote.end <= pointer.end);
            assert!(is_covered, "TIER-1: broker {id} lacks {remote:?} of {partition}, with {pointer:?}");
        }
    }
}

fn check_pointer(world: &mut World, partition: PartitionId, old: &TierPointer, new: &TierPointer) {
    let only_rises = new.sequence == old.sequence + 1 && new.start >= old.start && new.end >= old.end;
    assert!(only_rises, "TIER-2: {new:?} follows {old:?}");
    let added = old.end.max(new.start)..new.end;
    let mut next = added.start;
    let content = read_remote(world, partition, new, &added);
    for batch in Batches::new(&content.batches).map_while(Result::ok) {
        assert!((batch.base_offset()..batch.next_offset()).contains(&next), "TIER-2: {new:?} skips {next}");
        next = batch.next_offset();
        world.tiers.batches.insert((partition, batch.base_offset()), Bytes::copy_from_slice(batch.bytes()));
    }
    assert_eq!(next, new.end, "TIER-2: {new:?} lacks its last records");
    check_records(world, partition, &added, &content);
    check_retention(world, partition, old, new);
}

/// Compares records with the acknowledgements that their producers got. After an unclean election, only the
/// records in the store are final.
fn check_records(world: &mut World, partition: PartitionId, offsets: &Range<Offset>, content: &Content) {
    if world.scenario.has_unclean_elections() {
        return;
    }
    if world.scenario.has_transactions() {
        let expected = world.oracle.committed.entry(partition).or_default().within(offsets.clone());
        assert_eq!(content.committed, expected, "TIER-4: read_committed of {partition} in {offsets:?}");
    } else {
        for (offset, value) in values(&content.batches) {
            world.oracle.observe(partition, offset, value);
        }
    }
}

/// Checks that only DeleteRecords, or a limit of the topic, has moved the start past a record.
fn check_retention(world: &World, partition: PartitionId, old: &TierPointer, new: &TierPointer) {
    let Some(tiering) = world.scenario.tiering.filter(|tiering| tiering.retention_bytes.is_none()) else {
        return;
    };
    let from = world.tiers.deleted_below.get(&partition).copied().unwrap_or(Offset::ZERO).max(old.start);
    if from >= new.start {
        return;
    }
    assert!(new.start <= old.end, "TIER-1: {new:?} drops records that {old:?} lacks");
    // The first dropped record may lie inside a batch.
    let before = world.tiers.batches.range((partition, Offset::ZERO)..(partition, new.start)).rev();
    let batches =
        before.map(|(_, bytes)| Batches::new(bytes).next().and_then(Result::ok).expect("a whole batch"));
    for batch in batches.take_while(|batch| batch.next_offset() > from) {
        let age_ms = world.scheduler.now().millis_since(batch.max_timestamp());
        assert!(
            tiering.retention_ms.is_some_and(|limit| age_ms > limit),
            "TIER-1: {new:?} drops a young record"
        );
    }
}

/// Checks, after each deletion, that every object that is still needed exists (TIER-3 and TIER-9).
pub(super) fn check_needed_objects(world: &World) {
    let committed = world.quorum.image(world.quorum.committed());
    let tiers = &world.tiers;
    let images = [Some(&committed), tiers.newest_backup.as_ref(), tiers.restored_from.as_ref()];
    let images = images.into_iter().flatten().chain(tiers.graced_backups.iter().map(|(_, image)| image));
    for (image, partition) in images.flat_map(|image| partitions(world).map(move |p| (image, p))) {
        let key = key_of(world, partition);
        let pointer = pointer_in(world, image, partition);
        let stored: BTreeSet<_> = tiers.bucket.list(key).into_iter().map(|(_, name)| name).collect();
        let segments = tiers.bucket.segments(key, &pointer);
        let has_all = segments.is_ok_and(|all| all.iter().all(|entry| stored.contains(&entry.segment.name)));
        assert!(has_all, "TIER-3: an object of {pointer:?} is deleted");
    }
}

/// Checks that a reader at a serving replica gets the same records from both tiers.
pub(in crate::world) fn check_reader(world: &World, id: BrokerId, partition: PartitionId, log: &Log) {
    let pointer = committed_pointer(world, partition);
    let hosted = &world.broker(id).process.as_ref().expect("it serves").replicas[&partition];
    let known = world.quorum.image(world.quorum.committed());
    let known =
        known.topics.partition(key_of(world, partition).topic, partition).map(|known| known.leader_epoch);
    let is_current_leader = hosted.replica.is_leader() && known == Some(hosted.replica.leader_epoch());
    let agrees = log.agreement(&pointer) == Agreement::Agrees;
    assert!(agrees || !is_current_leader, "TIER-1: {} leads without {pointer:?}", hosted.name());
    // Another replica may still have the outcome of a transaction that an unclean election has replaced.
    if !agrees || (world.scenario.has_unclean_elections() && !is_current_leader) {
        return;
    }
    let start = log.log_start_offset().max(pointer.start);
    let both = log.local_start_offset().max(start)..log.last_stable_offset().min(pointer.end);
    if let Ok(local) = read_local(world, log, &both)
        && !both.is_empty()
    {
        let remote = read_remote(world, partition, &pointer, &both);
        let mut differences = (local.committed.iter().filter(|write| !remote.committed.contains(write)))
            .chain(remote.committed.iter().filter(|write| !local.committed.contains(write)));
        let is_alike = local == remote
            || (world.scenario.has_unclean_elections()
                && local.batches == remote.batches
                && differences.all(|(offset, _)| has_two_outcomes(world, partition, log, *offset)));
        assert!(is_alike, "TIER-4: the store and {} differ in {both:?}", hosted.name());
    }
    check_epochs(world, partition, log, start..pointer.end);
}

/// Whether `log` has a marker for the transaction at `offset` that the uploader of this offset never had.
/// That happens if an unclean election made the uploader end the transaction again, and a second one brought
/// this log back.
fn has_two_outcomes(world: &World, partition: PartitionId, log: &Log, offset: Offset) -> bool {
    let pointer = committed_pointer(world, partition);
    let segments = world.tiers.bucket.segments(key_of(world, partition), &pointer).unwrap_or_default();
    let Some(entry) = segments.iter().find(|entry| entry.end > offset) else { return false };
    let uploader = entry.segment.name.leader_epoch;
    let Ok(rest) = read_local(world, log, &(offset..log.last_stable_offset())) else { return false };
    let mut batches = Batches::new(&rest.batches).map_while(Result::ok);
    let producer = batches.next().map(|batch| batch.producer_id());
    let marker =
        batches.find(|batch| batch.attributes().is_control() && Some(batch.producer_id()) == producer);
    marker.is_some_and(|marker| marker.leader_epoch() < uploader)
        && log.leader_epochs().entries().iter().all(|entry| entry.epoch != uploader)
}

fn check_epochs(world: &World, partition: PartitionId, log: &Log, offsets: Range<Offset>) {
    let epochs = log.leader_epochs();
    let tiered =
        world.tiers.batches.range((partition, offsets.start)..(partition, offsets.end.max(offsets.start)));
    for ((_, offset), bytes) in tiered {
        let batch = Batches::new(bytes).next().and_then(Result::ok).expect("a whole batch");
        assert_eq!(
            epochs.epoch_at(*offset),
            Some(batch.leader_epoch()),
            "TIER-5: the epoch of {partition} at {offset}"
        );
    }
}

/// Whether everything is uploaded and the bucket has nothing else, unless it belongs to another cluster
/// (TIER-6).
pub(in crate::world) fn is_settled(world: &World) -> bool {
    let is_tidy = |partition| {
        let key = key_of(world, partition);
        let pointer = committed_pointer(world, partition);
        let ends_there =
            |id| running_log(world, id, partition).is_some_and(|log| log.log_end_offset() == pointer.end);
        let kept = world.tiers.bucket.segments(key, &pointer).map_or(0, |segments| segments.len());
        world.quorum.replicas(partition).into_iter().all(ends_there)
            && (world.tiers.restored_from.is_some() || world.tiers.bucket.list(key).len() == kept)
    };
    world.scenario.tiering.is_none()
        || (world.scheduler.now_us() > world.tiers.busy_until_us && partitions(world).all(is_tidy))
}

/// Checks that the store has all records that are kept, and that the replicas agree with it and with each
/// other.
pub(in crate::world) fn check_end(world: &mut World, partition: PartitionId) {
    check_commits(world);
    let pointer = committed_pointer(world, partition);
    let offsets = pointer.start..pointer.end;
    let content = read_remote(world, partition, &pointer, &offsets);
    check_records(world, partition, &offsets, &content);
    if !world.scenario.has_transactions() {
        world.oracle.check_log(partition, pointer.start, &values(&content.batches));
    }
    let mut states = BTreeSet::new();
    for id in world.quorum.replicas(partition) {
        let log = running_log(world, id, partition).expect("every broker has restarted");
        check_reader(world, id, partition, &log);
        let producers = log.producers().into_iter().map(|(id, entry)| {
            (id, entry.epoch, entry.txn_first_offset, entry.batches().last().map(|batch| batch.last_sequence))
        });
        // A restart of the whole log at its start forgets producers, as in Kafka.
        let is_known = |(id, ..): &(_, _, _, _)| {
            Batches::new(&content.batches).map_while(Result::ok).any(|batch| batch.producer_id() == *id)
        };
        states.insert(producers.filter(is_known).collect::<Vec<_>>());
    }
    assert!(states.len() == 1, "TIER-5: the replicas of {partition} know these producers: {states:?}");
}
