//! Opens a log and recovers it after a crash.
//!
//! It consists of passes in this order, each of which may be interrupted by a crash and run again:
//!
//! 1. [`names`](self::names): remove temporary and deleted files, complete interrupted swaps of compaction,
//!    list the segments;
//! 2. [`tail`](self::tail): read all batches after the recovery point, truncate a torn tail, report damage
//!    below the flush point, rebuild the indexes;
//! 3. [`epochs`](self::epochs): read the leader epochs, remove those that contradict the batches, add missing
//!    ones;
//! 4. producers: load the newest usable snapshot and replay the batches after it;
//! 5. make the result durable;
//! 6. compare the files with the [segment list](crate::damage::segment_list), and examine those that differ.
//!
//! The cost depends on the size of the tail after the recovery point, not on that of the log: segments below
//! it are not opened. The segment list is a file that names the segments which the log must have.
//!
//! **Torn tail or damage?** After a power cut, unflushed bytes may have any content. Such a *torn tail* is
//! truncated, since it was never acknowledged. Damage below the flush point affects acknowledged records. It
//! is reported as a [`DamagedRange`], nothing is truncated, and the offsets are never reused. The same holds
//! for damage below the checkpointed flushed end, and for a flipped bit anywhere.

use std::sync::Arc;

use klamm_types::{Offset, Timestamp, TopicId, TopicPartition};

use crate::config::LogConfig;
use crate::damage::segment_list::{SegmentList, StoredList};
use crate::damage::{FoundList, KnownDamage, SegmentFiles, StoredStarts, restore_first_segment, set_aside};
use crate::disk::checkpoint::{LEADER_EPOCH_FILE, write_epochs};
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::disk::partition_dir::PartitionDir;
use crate::error::LogError;
use crate::log::{Log, ProducerLimits, RecoveredState};
use crate::producers::Producers;
use crate::producers::replay::{Replayed, rebuild_producers};
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::scan::BatchScanner;
use crate::segment::{MaxTimestamp, Segment};
use crate::tiered::local_start::FoundStart;
use crate::write::active_segment::ActiveSegment;

mod epochs;
mod identity;
pub(crate) mod names;
mod start;
mod tail;

use identity::{Identity, identify};
use names::{ListedSegment, Listing};
use start::Start;

/// The parameters for opening a log.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    pub log_dir: Arc<LogDir>,
    /// The partition. Its directory is created if it does not exist.
    pub partition: TopicPartition,
    /// The topic's id: written into a new directory, compared with that of an old one.
    pub topic_id: Option<TopicId>,
    pub config: Arc<LogConfig>,
    /// How many producers to remember.
    pub producers: ProducerLimits,
    /// How far the log is known to have been flushed.
    pub flush_point: FlushPoint,
    /// The log start in the directory's checkpoint; zero if there is none.
    pub log_start_offset: Offset,
    /// The high watermark in the directory's checkpoint; zero if there is none.
    pub high_watermark: Offset,
    pub now: Timestamp,
}

/// How far a log is known to have been flushed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlushPoint {
    /// Everything below was durable, with indexes, epochs and producer state; zero if nothing is known to be.
    Known(Offset),
    /// The checkpoint is lost. Damage followed by complete batches then counts as corruption, other damage as
    /// a torn write.
    Lost,
}

impl FlushPoint {
    fn offset(self) -> Offset {
        match self {
            Self::Known(offset) => offset,
            Self::Lost => Offset::ZERO,
        }
    }
}

/// What recovery found and changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The log was unchanged since its summary, and needed no recovery.
    pub is_summarized: bool,
    /// Bytes read to look for damage.
    pub scanned_bytes: u64,
    /// Bytes of a torn tail that were cut off.
    pub truncated_bytes: u64,
    /// Some of the truncated bytes may have been flushed and damaged later. If false, the position proves
    /// that they were never flushed: the file ends within the header of a batch, or the rest of the sector
    /// with the end of the last complete batch is all zeros.
    pub cut_may_have_been_flushed: bool,
    /// There were complete batches after the damage at which the tail was truncated. They had not been
    /// flushed, but more than one torn write must have happened.
    pub batches_after_tear: bool,
    /// Damage below the flush point. Nothing was cut there.
    pub damage: Vec<DamagedRange>,
    /// The log ends below its stored high watermark.
    pub lacks_committed: bool,
    /// The number of segments whose indexes were rebuilt.
    pub reindexed_segments: usize,
    /// The number of segments of other logs, which were renamed to `.foreign`.
    pub foreign_segments: usize,
    /// Files that a crash had left over and that were removed.
    pub removed_files: usize,
}

impl Log {
    /// Opens the log of a partition, recovering it if need be. Its directory is created if it does not exist.
    ///
    /// On return everything in the log is durable.
    pub fn open(options: OpenOptions) -> Result<(Arc<Self>, RecoveryReport), LogError> {
        Self::recover(options, false)
    }

    /// Like [`open`](Self::open). `was_closed` says that a clean shutdown has stored the flush point.
    pub(crate) fn recover(
        options: OpenOptions,
        was_closed: bool,
    ) -> Result<(Arc<Self>, RecoveryReport), LogError> {
        options.log_dir.check()?;
        let dir = PartitionDir::new(Arc::clone(&options.log_dir), options.partition.clone());
        // Nothing of a log that was never checkpointed is known to be durable, not even its directory.
        let is_new = options.flush_point.offset() == Offset::ZERO;
        let identity = identify(&dir, options.topic_id, is_new)?;
        let mut report = RecoveryReport::default();
        let (listing, list, found) = list_files(&dir, &options, &identity, was_closed, &mut report)?;
        let tail = tail::pass(&dir, &options, &listing, &mut report)?;
        let start = Start::settle(&options, found, tail.segments[0].base_offset()..tail.log_end)?;
        let log_start = start.log_start;
        let (epochs, epochs_changed) = epochs::pass(&tail, log_start, start.stored.as_ref())?;
        let mut producers = Producers::new(options.producers.count_max);
        let listed = listing.snapshots.len();
        let durable_end = options.flush_point.offset().min(tail.log_end).max(start.trimmed_end);
        let mut snapshots = usable_snapshots(&dir, listing.snapshots, durable_end)?;
        let snapshots_removed = snapshots.len() < listed;
        let stray_snapshot = newest_stray_snapshot(&snapshots, &tail.segments);
        let mut replays = Vec::new();
        if let Some(lost_from) = tail.txns_lost_from {
            // Aborted transactions must be found again from an earlier snapshot on; the rest of the producer
            // state stays.
            let older = snapshots.iter().copied().filter(|snapshot| *snapshot <= lost_from).collect();
            replays.push(rebuild_producers(&dir, &tail.segments, &mut producers, older, log_start)?);
            let left = names::snapshots(&dir)?;
            snapshots.retain(|snapshot| left.contains(snapshot));
        }
        replays.push(rebuild_producers(&dir, &tail.segments, &mut producers, snapshots, log_start)?);
        if epochs_changed {
            write_epochs(dir.fs(), &dir.file(LEADER_EPOCH_FILE), &epochs)?;
        }
        // Sync the removal: a snapshot of lost batches must not reappear after new batches were written at
        // these offsets.
        sync_changes(&dir, &tail, epochs_changed || report.removed_files > 0 || snapshots_removed)?;
        let high_watermark = options.high_watermark.clamp(log_start.max(start.trimmed_end), tail.log_end);
        producers.on_high_watermark(high_watermark);
        let log = Self::assemble(RecoveredState {
            dir,
            topic_id: identity.topic_id,
            created: identity.created,
            config: options.config,
            segments: tail.segments,
            active: tail.active,
            epochs,
            producers,
            damage: KnownDamage::new(report.damage.clone(), tail.sparse_end),
            stray_snapshot,
            log_start,
            trimmed_end: start.trimmed_end,
            high_watermark,
            log_end: tail.log_end,
            recovery_point: options.flush_point.offset().min(tail.log_end),
        });
        *log.flush.segment_list.lock() = StoredList { content: None, is_expected: identity.is_list_expected };
        finish_opening(&log, list, &replays, is_new)?;
        if !start.is_recorded_in(&listing.local_starts) {
            log.rewrite_local_start()?;
        }
        // The stored epochs may be wrong, and not the batch that contradicts them. A last batch with a newer
        // epoch than the stored ones was reported as damage, so the last damaged range is checked too.
        if let Some(offset) = tail.foreign_batch.or(report.damage.last().map(|range| range.start)) {
            log.check_stored_epochs(offset)?;
        }
        report.damage = log.damage();
        report.lacks_committed = options.high_watermark > tail.log_end;
        Ok((log, report))
    }
}

/// The newest of `snapshots` at which no segment starts.
fn newest_stray_snapshot(snapshots: &[Offset], segments: &[Arc<Segment>]) -> Option<Offset> {
    snapshots.iter().rev().copied().find(|offset| segments.iter().all(|one| one.base_offset() != *offset))
}

/// Makes the touched segments durable, and the names in the directory if anything has changed.
fn sync_changes(dir: &PartitionDir, tail: &tail::Tail, names_changed: bool) -> Result<(), LogError> {
    for segment in &tail.touched {
        match tail.segments.last().is_some_and(|active| Arc::ptr_eq(active, segment)) {
            true => segment.spill_used_indexes()?,
            false => segment.spill_indexes()?,
        }
        segment.sync(true)?;
    }
    if names_changed || !tail.touched.is_empty() {
        dir.sync()?;
    }
    Ok(())
}

fn finish_opening(log: &Log, list: FoundList, replays: &[Replayed], is_new: bool) -> Result<(), LogError> {
    log.reset_cleaned_offset_past_end()?;
    let mut listed_end = Offset::ZERO;
    match list {
        FoundList::Sound(list) => {
            listed_end = list.flushed_end();
            log.flush.segment_list.lock().content = Some(list.clone());
            log.compare_with(&list)?;
        }
        FoundList::Lost => log.examine_without_list()?,
        FoundList::Absent => {}
    }
    // The list has no timestamp for a segment that Kafka or an older version wrote.
    for segment in log.segments().iter().filter(|segment| !segment.knows_max_timestamp()) {
        segment.confirm_time_index(segment.size())?;
    }
    log.learn_fingerprint()?;
    log.compare_with_cleaner(listed_end);
    for replayed in replays {
        log.note_skipped(replayed);
        log.note_replay(replayed.from);
    }
    if is_new && log.log_end_offset() > log.log_start_offset() {
        log.flush()?;
    }
    Ok(log.store_segment_list()?)
}

/// The files of the log, with an empty segment in place of a lost first one, and the list of those that it
/// should have.
fn list_files(
    dir: &Arc<PartitionDir>,
    options: &OpenOptions,
    &Identity { topic_id, is_list_expected, .. }: &Identity,
    was_closed: bool,
    report: &mut RecoveryReport,
) -> Result<(Listing, FoundList, FoundStart), LogError> {
    let mut listing = names::pass(dir, report)?;
    let mut list = match listing.has_segment_list.then(|| SegmentList::read(dir.fs(), &dir.path())) {
        // A missing or damaged list is written again from the segments.
        None | Some(Err(LogError::Damaged { .. })) => None,
        Some(read) => read?,
    };
    let checkpoint = dir.log_dir().offset_in(OffsetKind::Fingerprint, &dir.partition);
    let files = SegmentFiles {
        fs: dir.fs(),
        dir: &dir.path(),
        topic_id,
        partition: Some(dir.partition.partition),
        lengths: &listing.segments.iter().map(|listed| (listed.base_offset, listed.size)).collect(),
        recovery_point: options.flush_point.offset(),
        checkpoint: Some(checkpoint).filter(|packed| *packed != Offset::ZERO),
        was_closed: was_closed && options.high_watermark <= options.flush_point.offset(),
    };
    let foreign = files.find_foreign(&mut list)?;
    if !foreign.is_empty() {
        set_aside(dir, &foreign)?;
        report.foreign_segments = foreign.len();
        listing = names::pass(dir, report)?;
    }
    let found = start::find(dir, topic_id, list.as_ref(), &mut listing)?;
    // After a truncation by 0.6.0, which does not know this checkpoint, only the high watermark is lower.
    let checkpointed =
        dir.log_dir().offset_in(OffsetKind::FlushedEnd, &dir.partition).min(options.high_watermark);
    let listed = list.as_ref().map_or(Offset::ZERO, SegmentList::flushed_end);
    listing.flushed_end = options.flush_point.offset().max(listed).max(checkpointed);
    listing.sparse_end = list.as_ref().map_or(Offset::ZERO, |list| list.sparse_end);
    let first = listing.segments.first().map(|first| first.base_offset);
    let list = match list {
        Some(list) => FoundList::Sound(Box::new(list)),
        None if is_list_expected => FoundList::Lost,
        None => FoundList::Absent,
    };
    let flushed_end = match (&list, options.flush_point, first) {
        // Without recovery points, every gap before a segment is damage.
        (FoundList::Lost, FlushPoint::Lost, Some(first)) => first,
        _ => listing.flushed_end,
    };
    let starts = StoredStarts { log_start: options.log_start_offset, trimmed_end: found.trimmed_end };
    let restored = restore_first_segment(dir, &list, first, starts, flushed_end)?;
    if let Some(base_offset) = restored {
        listing.segments.insert(0, ListedSegment { base_offset, size: 0, indexed: true });
    }
    Ok((listing, list, found))
}

/// Removes the producer snapshots after `end`: their batches may be lost, or must be replayed for the
/// transaction index.
fn usable_snapshots(
    dir: &PartitionDir,
    mut snapshots: Vec<Offset>,
    end: Offset,
) -> Result<Vec<Offset>, LogError> {
    let usable = snapshots.partition_point(|offset| *offset <= end);
    for offset in snapshots.drain(usable..) {
        dir.remove_snapshot(offset)?;
    }
    Ok(snapshots)
}

impl ActiveSegment {
    /// The writer's view of a segment up to its last index entry.
    fn after_index(segment: &Segment, now: Timestamp) -> Result<Self, LogError> {
        let mut active = Self::new(now);
        if let Some(last) = segment.times.last()? {
            let offset = segment.base_offset().plus(i64::from(last.relative_offset));
            active.max_timestamp = MaxTimestamp { timestamp: last.timestamp, offset };
            active.indexed_timestamp = last.timestamp;
        }
        Ok(active)
    }

    /// The writer's view of a segment, from its indexes and the few batches after their last entry.
    pub(crate) fn load(segment: &Segment, now: Timestamp) -> Result<Self, LogError> {
        let mut active = Self::after_index(segment, now)?;
        let position = segment.offsets.last()?.map_or(0, |entry| u64::from(entry.position));
        segment.for_each_batch(position, |batch, _| {
            active.include(&batch.header);
            Ok(())
        })?;
        active.first_timestamp = None;
        if segment.size() > 0 {
            // `segment.ms` counts from the first batch.
            let file = segment.open_log()?;
            let mut scanner =
                BatchScanner::new(file.as_ref(), 0, segment.size(), BatchScanner::LOOKUP_BUFFER);
            if let Ok(Some(batch)) = scanner.next() {
                active.first_timestamp = Some(batch.header.max_timestamp()).filter(|t| t.0 >= 0);
            }
        }
        // A restart must not begin the wait for `max.compaction.lag.ms` again.
        active.created = active.first_timestamp.map_or(now, |first| first.min(now));
        Ok(active)
    }
}

impl LogReader {
    /// Removes the producer snapshots whose offset `unwanted` selects. Returns whether there were any.
    pub(crate) fn remove_snapshots(&self, unwanted: impl Fn(Offset) -> bool) -> Result<bool, LogError> {
        let mut removed = false;
        for offset in names::snapshots(&self.dir)?.into_iter().filter(|offset| unwanted(*offset)) {
            self.dir.log_dir().fail_on_error(self.dir.remove_snapshot(offset))?;
            removed = true;
        }
        Ok(removed)
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{BrokerId, PartitionId, TopicName};

    use super::*;
    use crate::fs::{MemoryFs, write_file};
    use crate::{LogManager, ManagerOptions};

    #[test]
    fn a_snapshot_that_two_tasks_remove_does_not_fail_the_directory() {
        let (fs, config) = (MemoryFs::new(), Arc::new(LogConfig::default()));
        let options = ManagerOptions::new(vec!["/data".into()], BrokerId(1), "cluster");
        let opened = LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::clone(&config), Timestamp(0));
        let manager = opened.unwrap().0;
        let partition = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
        let log = manager.create(&partition, TopicId([1; 16]), config, Timestamp(0)).unwrap();
        write_file(&fs, &log.dir.file("00000000000000000007.snapshot"), b"").unwrap();
        assert!(log.remove_snapshots(|_| log.remove_snapshots(|_| true).unwrap()).unwrap());
        log.log_dir().check().unwrap();
    }
}
