//! Rebuilding the state of producers from a snapshot and the batches after it.

use std::sync::Arc;

use klamm_types::Offset;

use super::{Producers, snapshot};
use crate::disk::fs::LogFile;
use crate::disk::names::{FileKind, segment_file_name};
use crate::disk::partition_dir::PartitionDir;
use crate::error::LogError;
use crate::segment::index::{AbortedTxn, IndexEntry as _};
use crate::segment::scan::{Scanned, read_batch};
use crate::segment::{Segment, floor_segment};
use crate::tiered::local_start::LocalStart;
use crate::write::ready::marker_of;

/// Rebuilds the producer state at the log end from the newest valid one of `snapshots` and the batches after it.
/// Invalid snapshots are removed. Aborted transactions that the index does not have are added. Returns the offset
/// at which the replay began.
pub(crate) fn rebuild_producers(
    dir: &PartitionDir,
    segments: &[Arc<Segment>],
    producers: &mut Producers,
    snapshots: Vec<Offset>,
    log_start: Offset,
) -> Result<Offset, LogError> {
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

/// Like [`rebuild_producers`], but passes aborted transactions to `on_aborted`.
pub(crate) fn replay_producers(
    dir: &PartitionDir,
    segments: &[Arc<Segment>],
    producers: &mut Producers,
    start: ReplayStart,
    mut on_aborted: impl FnMut(&Segment, AbortedTxn) -> Result<(), LogError>,
) -> Result<Offset, LogError> {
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
    for segment in &segments[floor_segment(segments, from)..] {
        let start = segment.position_of(from, segment.size())?;
        let mut aborted = Vec::new();
        segment.for_each_batch(start, |batch, file| {
            if batch.header.base_offset() >= from && batch.header.has_producer_id() {
                aborted.extend(replay_batch(producers, batch, file)?);
            }
            Ok(())
        })?;
        aborted.into_iter().try_for_each(|txn| on_aborted(segment, txn))?;
    }
    Ok(from)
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
