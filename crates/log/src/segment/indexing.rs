//! Keeps the indexes of a segment in step with its batches.

use klamm_record::BatchHeader;
use klamm_types::Offset;

use crate::error::{LogError, StorageError};
use crate::segment::fingerprint::Fingerprint;
use crate::segment::index::{OffsetEntry, TimeEntry};
use crate::segment::{MaxTimestamp, Segment};
use crate::write::active_segment::ActiveSegment;

/// Adds index entries for a batch at `position` after every `interval` bytes, and after a gap in the offsets
/// (see `segment::gaps`). It also updates the segment's statistics, and remembers the checksum of its first
/// batch as its fingerprint. Appends, compaction and recovery use it.
pub(crate) fn index_batch(
    segment: &Segment,
    active: &mut ActiveSegment,
    header: &BatchHeader,
    position: u64,
    interval: u64,
) -> Result<(), StorageError> {
    if position == 0 {
        segment.set_fingerprint(Fingerprint::of(header));
    }
    let mut result = Ok(());
    let follows_gap = segment.condition.gap_index.lock().as_mut().is_some_and(|index| index.on_batch(header));
    if (follows_gap || active.bytes_since_index_entry > interval)
        && let (Some(relative_offset), Ok(position)) =
            (segment.relative(header.last_offset()), u32::try_from(position))
    {
        active.bytes_since_index_entry = 0;
        let entry = OffsetEntry { relative_offset, position };
        result = segment.offsets.append(entry);
        if let Some(index) = segment.condition.gap_index.lock().as_mut() {
            index.on_entry(entry);
        }
        let max = active.max_timestamp;
        if max.timestamp > active.indexed_timestamp
            && let Some(relative_offset) = segment.relative(max.offset)
        {
            active.indexed_timestamp = max.timestamp;
            result =
                result.and(segment.times.append(TimeEntry { timestamp: max.timestamp, relative_offset }));
        }
    }
    if header.record_count() == 0 {
        segment.note_empty_batch();
    }
    active.include(header);
    result
}

/// Drops the index entries that point at or past `position`, or to offsets at or past `end`.
pub(crate) fn truncate_indexes(segment: &Segment, position: u64, end: Offset) -> Result<(), StorageError> {
    if position == 0 {
        segment.set_fingerprint(None);
    }
    let relative_end = end.0.saturating_sub(segment.base_offset().0);
    segment.offsets.truncate_where(|e| {
        u64::from(e.position) < position && i64::from(e.relative_offset) < relative_end
    })?;
    segment.times.truncate_where(|e| i64::from(e.relative_offset) < relative_end)?;
    segment.txns.truncate_where(|txn| txn.last_offset < end)
}

/// Gives a sealed segment's time index its last entry: the largest timestamp.
pub(crate) fn seal_times(segment: &Segment, active: &ActiveSegment) -> Result<(), LogError> {
    // Retention needs an age also for a segment without records, or it would keep all segments after it.
    let has_records = active.max_timestamp != MaxTimestamp::NONE;
    let max = if has_records { active.max_timestamp } else { active.emptied };
    segment.set_max_timestamp(max);
    match segment.relative(max.offset) {
        Some(relative_offset) if max.timestamp > active.indexed_timestamp => {
            Ok(segment.times.append(TimeEntry { timestamp: max.timestamp, relative_offset })?)
        }
        _ => Ok(()),
    }
}
