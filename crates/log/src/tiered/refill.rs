//! Gets back records that this log has trimmed, after the store has discarded them. Other replicas may still
//! have them on their disks.
//!
//! The offsets become those of a lost first segment, which the [repair](crate::Log::repair) copies back like
//! any other. The log keeps all its records meanwhile.

use std::ops::Range;
use std::sync::Arc;

use klamm_types::Offset;

use super::local_start::LocalStart;
use crate::error::LogError;
use crate::log::Log;
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::Segment;

impl Log {
    /// Declares the trimmed offsets lost, so that the repair copies them. Returns `false` and does nothing if
    /// they differ from `remote`, or if `first` is above their start. `first` is the base offset of the batch
    /// with the log start. A crash leaves the offsets remote or lost.
    pub fn begin_refill(&self, remote: &Range<Offset>, first: Offset) -> Result<bool, LogError> {
        self.check_present()?;
        // The segment list names only flushed segments, and must name the lost one.
        self.checkpoint()?;
        let writer = self.writer();
        if self.remote_offsets().as_ref() != Some(remote) || first > remote.start {
            return Ok(false);
        }
        let running = self.flush.exclude();
        let kept = self.segments();
        let with_first = |lost: Arc<Segment>| std::iter::once(lost).chain(kept.iter().cloned()).collect();
        // A reader that finds the offsets local must find them damaged, or it would skip them.
        self.mark_lost(DamagedRange { start: first, end: remote.end });
        writer.publish_segments(with_first(Segment::create(&self.dir, first)));
        _ = self.tiered.clear_trimmed_end();
        self.forget_bound_position();
        // Write the list before the file: recovery would take an empty segment that no list names for sound.
        let listed = self.flusher().sync_segment_list(Offset::ZERO);
        let created = listed.and_then(|()| Segment::create_file(&self.dir, first));
        let lost = created.map_err(|error| self.dir.log_dir().fail(error))?;
        writer.publish_segments(with_first(lost));
        self.dir.sync()?;
        drop(running);
        LocalStart::remove_all(&self.dir)?;
        writer.check_invariants();
        Ok(true)
    }
}

impl LogReader {
    /// The offsets of the oldest segments, if their files are lost.
    pub fn lost_start(&self) -> Option<DamagedRange> {
        let segments = self.segments();
        let [first, next, ..] = &segments[..] else { return None };
        let lost = DamagedRange { start: self.local_start_offset(), end: next.base_offset() };
        (first.size() == 0 && lost.start < lost.end && self.is_damaged_in(lost.start, lost.end))
            .then_some(lost)
    }

    fn mark_lost(&self, range: DamagedRange) {
        self.damage.replace_in(range.start..range.end, &[range], range.start);
    }
}
