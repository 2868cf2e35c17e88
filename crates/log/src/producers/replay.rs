//! Rebuilding the state of producers from a snapshot and the batches after it.

use std::ops::Range;
use std::sync::Arc;

use klamm_types::Offset;

use super::{Producers, snapshot};
use crate::disk::fs::LogFile;
use crate::disk::names::{FileKind, segment_file_name};
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, LogError, StorageError};
use crate::read::offsets::DamagedRange;
use crate::segment::index::{AbortedTxn, IndexEntry as _};
use crate::segment::scan::{BatchScanner, Promise, Scanned, Sound, read_batch};
use crate::segment::{Segment, floor_segment};
use crate::tiered::local_start::LocalStart;
use crate::write::ready::marker_of;

/// Rebuilds the producer state at the log end from the newest valid one of `snapshots` and the batches after
/// it. Invalid snapshots are removed. Aborted transactions that the index does not have are added.
pub(crate) fn rebuild_producers(
    dir: &PartitionDir,
    segments: &[Arc<Segment>],
    producers: &mut Producers,
    snapshots: Vec<Offset>,
    log_start: Offset,
) -> Result<Replayed, LogError> {
    replay_producers(dir, segments, producers, ReplayStart { snapshots, log_start }, |segment, txn| {
        if segment.txns.last()?.is_none_or(|last| txn.follows(&last)) {
            segment.txns.append(txn)?;
        }
        Ok(())
    })
}

/// A replay starts at the newest valid one of `snapshots`, or else at `log_start`.
pub(crate) struct ReplayStart {
    pub(crate) snapshots: Vec<Offset>,
    pub(crate) log_start: Offset,
}

/// Where a replay began, and what it had to skip.
pub(crate) struct Replayed {
    pub(crate) from: Offset,
    /// The skipped ranges, each within one segment. If damage reaches the end of the last segment, the range
    /// ends at the largest possible offset, since its real end is unknown.
    pub(crate) damage: Vec<DamagedRange>,
}

/// Like [`rebuild_producers`], but passes aborted transactions to `on_aborted`.
pub(crate) fn replay_producers(
    dir: &PartitionDir,
    segments: &[Arc<Segment>],
    producers: &mut Producers,
    start: ReplayStart,
    mut on_aborted: impl FnMut(&Segment, AbortedTxn) -> Result<(), LogError>,
) -> Result<Replayed, LogError> {
    let ReplayStart { mut snapshots, log_start } = start;
    producers.clear();
    let mut from = None;
    // A snapshot from before the first segment is useless, since the batches after it are missing.
    snapshots.retain(|offset| *offset >= segments[0].base_offset());
    while let Some(offset) = snapshots.pop() {
        let path = dir.file(&segment_file_name(offset, FileKind::Snapshot));
        match snapshot::read(producers, dir.fs(), &path) {
            Ok(()) => {
                from = Some(offset);
                break;
            }
            Err(LogError::Damaged { .. }) => {
                producers.clear();
                dir.remove_snapshot(offset)?;
            }
            // Removed since it was listed.
            Err(LogError::Storage(error)) if error.source.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let first = segments[0].base_offset();
    let from = match from {
        Some(from) => from,
        None if LocalStart::load_producers(dir, first, producers)? => first,
        None => log_start.max(first),
    };
    let mut damage = Vec::new();
    for (i, segment) in segments.iter().enumerate().skip(floor_segment(segments, from)) {
        let end = segments.get(i + 1).map_or(Offset(i64::MAX), |next| next.base_offset());
        let offsets = from.max(segment.base_offset())..end;
        let aborted = replay_segment(segment, offsets, producers, &mut damage)?;
        aborted.into_iter().try_for_each(|txn| on_aborted(segment, txn))?;
    }
    Ok(Replayed { from, damage })
}

/// Replays the batches whose checksum is right, and adds the offsets of others to `damage`: a wrong epoch or
/// sequence would fence a producer, or make its next batch a duplicate. Returns the aborted transactions.
fn replay_segment(
    segment: &Segment,
    offsets: Range<Offset>,
    producers: &mut Producers,
    damage: &mut Vec<DamagedRange>,
) -> Result<Vec<AbortedTxn>, StorageError> {
    let mut aborted = Vec::new();
    let position = segment.position_of(offsets.start, segment.size())?;
    if position == segment.size() {
        return Ok(aborted);
    }
    let path = || segment.log().path();
    let file = segment.open_log()?;
    let batches = segment.batches(file.as_ref(), position, BatchScanner::BULK_BUFFER);
    let mut batches = batches.promised(Promise::Everything, None);
    let mut expected = offsets.start;
    let mut is_in_damage = false;
    while let Some(next) = batches.next().describe_with("read", path)? {
        let Sound::Batch(batch) = next else {
            is_in_damage = true;
            continue;
        };
        let base_offset = batch.header.base_offset();
        if std::mem::take(&mut is_in_damage) && expected < base_offset {
            damage.push(DamagedRange { start: expected, end: base_offset });
        }
        expected.advance_to(batch.header.next_offset());
        // The log may start inside a batch, whose other records still belong to their transaction.
        if batch.header.next_offset() > offsets.start && batch.header.has_producer_id() {
            aborted.extend(replay_batch(producers, &batch, file.as_ref()).describe_with("read", path)?);
        }
    }
    if is_in_damage && expected < offsets.end {
        damage.push(DamagedRange { start: expected, end: offsets.end });
    }
    Ok(aborted)
}

/// Takes a batch into account. Returns the transaction that it aborts.
pub(crate) fn replay_batch(
    producers: &mut Producers,
    batch: &Scanned,
    file: &dyn LogFile,
) -> std::io::Result<Option<AbortedTxn>> {
    if !batch.header.attributes().is_control() {
        producers.on_batch(&batch.header);
        return Ok(None);
    }
    let bytes = read_batch(file, batch)?;
    let marker = klamm_record::RecordBatch::parse(&bytes).and_then(|batch| marker_of(&batch));
    // Other control batches do not affect producers.
    Ok(marker.ok().flatten().and_then(|marker| producers.on_marker(&batch.header, &marker)))
}
