//! Keeps the indexes of a segment in step with its batches.

use klamm_record::BatchHeader;
use klamm_types::Offset;

use crate::damage::Fingerprint;
use crate::error::StorageError;
use crate::segment::Segment;
use crate::segment::index::{OffsetEntry, TimeEntry};
use crate::write::active_segment::ActiveSegment;

/// Adds index entries for a batch at `position` if they are due, and updates the segment's statistics. Also used by
/// recovery.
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
