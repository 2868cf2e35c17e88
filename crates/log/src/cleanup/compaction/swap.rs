//! Replaces old segments by the compacted one.
//!
//! ```text
//!   00.log            00.log            00.log.deleted    00.log.deleted
//!   10.log            10.log            10.log.deleted    10.log.deleted
//!   00.log.cleaned    00.log.swap       00.log.swap       00.log
//! ```
//! Its bytes are durable before the first step. A crash leaves the names as they are after one of the steps: without
//! a `.swap` file the old segments are valid, with one the next start completes the swap. Readers see either all old
//! segments or the new one, and a read in progress continues in the old file.

use std::sync::Arc;

use klamm_types::Timestamp;

use super::CleaningError;
use crate::disk::names::Ending;
use crate::log::Log;
use crate::segment::Segment;

impl Log {
    /// Replaces `old`, which must be consecutive segments, by `new`. Does nothing if the log has been truncated since
    /// `truncations` was read, or no longer has these segments.
    pub(crate) fn swap_segments(
        &self,
        old: &[Arc<Segment>],
        new: &Arc<Segment>,
        truncations: u64,
        now: Timestamp,
    ) -> Result<(), CleaningError> {
        let mut writer = self.writer();
        self.dir.log_dir().check().map_err(crate::LogError::from)?;
        let segments = self.segments();
        let first = segments.iter().position(|segment| Arc::ptr_eq(segment, &old[0]));
        let replaced = first.and_then(|first| segments.get(first..first + old.len()));
        let is_same =
            |found: &[Arc<Segment>]| found.iter().zip(old).all(|(found, old)| Arc::ptr_eq(found, old));
        let (Some(first), Some(true)) = (first, replaced.map(is_same)) else {
            return Err(CleaningError::Changed);
        };
        if self.truncations() != truncations || self.dir.is_deleted() {
            return Err(CleaningError::Changed);
        }
        writer.state.has_unsynced_swap = true;
        let log_error = |error| CleaningError::Log(crate::LogError::Storage(error));
        new.rename(Ending::Swap).map_err(log_error)?;
        for segment in old {
            writer.delete_segment(segment, now).map_err(log_error)?;
        }
        new.rename(Ending::None).map_err(log_error)?;
        let mut next = segments.to_vec();
        next.splice(first..first + old.len(), [Arc::clone(new)]);
        writer.publish_segments(next);
        self.forget_bound_position();
        drop(writer);
        // Without the writer's lock: appends need not wait for it. If a truncation comes first, it syncs the directory
        // itself.
        self.dir.sync().map_err(log_error)?;
        self.store_segment_list().map_err(log_error)
    }
}
