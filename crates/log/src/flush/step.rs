//! Finds where a flush ends if its log has more unsynced bytes than one [step](klamm_schedule::Limits::step_bytes).
//!
//! Each step is a complete flush of a prefix of the log, so the flushed end offset keeps advancing during a burst.

use std::sync::Arc;

use klamm_types::Offset;

use crate::segment::Segment;

/// The start of the first batch that a flush leaves to the next one.
pub(super) struct Cut {
    /// The place of its segment among the unflushed ones.
    pub(super) segment: usize,
    pub(super) position: u64,
    pub(super) offset: Offset,
}

/// Returns `None` if the flush should cover all unflushed `segments`.
pub(super) fn find_cut<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>, step_bytes: u64) -> Option<Cut> {
    let mut room = step_bytes;
    segments.enumerate().find_map(|(place, segment)| {
        let unsynced = segment.log().unsynced();
        let wanted = unsynced.start + room.max(1);
        room = wanted.saturating_sub(unsynced.end);
        if wanted >= unsynced.end {
            return None;
        }
        // An error only makes the flush larger.
        let entry = segment.offsets.ceiling(|entry| u64::from(entry.position) < wanted).ok()??;
        let offset = Offset(segment.base_offset().0 + i64::from(entry.relative_offset));
        // An append adds its entry before it publishes the size.
        let size = Some(segment.size()).filter(|size| u64::from(entry.position) < *size)?;
        let batch = segment.locate(offset, size).ok()??;
        Some(Cut { segment: place, position: batch.position, offset: batch.header.base_offset() })
    })
}
