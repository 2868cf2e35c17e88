//! Rolling: sealing the active segment and starting the next one.
//!
//! A segment's indexes store offsets in 32 bits, relative to its base offset. An offset that is too high for
//! that is *out of reach* of the segment, which can happen after a gap in a compacted or mirrored log.

use klamm_types::{Offset, Timestamp};

use crate::config::LogConfig;
use crate::error::{AppendError, LogError, StorageError};
use crate::producers::snapshot;
use crate::segment::index::TimeEntry;
use crate::segment::{Segment, is_out_of_reach};
use crate::write::active_segment::ActiveSegment;
use crate::write::ready::Ready;
use crate::write::writer::LogWriter;

impl LogWriter<'_> {
    /// Starts a new segment if the active one is full, too old, or cannot take the offsets.
    pub(crate) fn maybe_roll(
        &mut self,
        bytes: u64,
        ready: &[Ready],
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let active = self.active_segment();
        let last_offset = ready.last().map_or(Offset::ZERO, |last| last.header.last_offset());
        let first_offset = ready.first().map_or(Offset::ZERO, |first| first.header.base_offset());
        if active.size() == 0 {
            // Nothing to seal; but a gap may put the records out of the segment's reach.
            if is_out_of_reach(active.base_offset(), first_offset) {
                self.roll_at(first_offset, now)?;
            }
            return Ok(());
        }
        let config = self.config();
        let full = active.size() + bytes > u64::from(config.segment_bytes);
        let newest = ready.iter().map(|r| r.header.max_timestamp()).max().unwrap_or(Timestamp::NONE);
        let waited = match self.state.active.first_timestamp {
            Some(first) if newest.0 >= 0 => newest.millis_since(first),
            _ => now.millis_since(self.state.active.created),
        };
        let old = waited > config.segment_ms_max() - self.roll_jitter(&config);
        let index_full = index_is_full(&active, &config).map_err(|error| self.write_error(error))?;
        if full || old || index_full || active.relative(last_offset).is_none() {
            let end = self.log_end_offset();
            let reach = i64::from(i32::MAX);
            // Start the new segment at the log end, so that a gap between segments always means loss. The
            // exception are records after a gap that no segment can span.
            let is_far = is_out_of_reach(active.base_offset(), first_offset);
            let base = if is_far && last_offset.0 - end.0 > reach { first_offset } else { end };
            self.roll_at(base, now)?;
        }
        Ok(())
    }

    /// A part of `segment.jitter.ms`, the same for a partition at all times, so that partitions created
    /// together do not all roll together.
    fn roll_jitter(&self, config: &LogConfig) -> i64 {
        if config.segment_jitter_ms == 0 {
            return 0;
        }
        let name = self.partition().to_string();
        let share = i64::from(crc32c::crc32c(name.as_bytes()));
        share % config.segment_jitter_ms.min(config.segment_ms_max()).max(1)
    }

    /// Seals the active segment and starts one at `base`.
    pub(crate) fn roll_at(&mut self, base: Offset, now: Timestamp) -> Result<(), AppendError> {
        let sealed = self.active_segment();
        if is_out_of_reach(sealed.base_offset(), base) {
            // Recovery treats so wide a gap as legal, not as lost data, so all records before it must be
            // durable first.
            self.flush_before_gap()?;
        }
        self.seal_indexes(&sealed)?;
        let mut segments = self.segments().to_vec();
        if sealed.size() == 0 {
            segments.pop();
        }
        segments.push(Segment::create_file(&self.dir, base).map_err(|error| self.write_error(error))?);
        let snapshot = snapshot::encode(&self.state.producers);
        let sealed = (sealed.size() > 0).then_some(sealed);
        self.flush.on_roll(sealed, (base, snapshot.into()), || self.publish_segments(segments));
        self.state.active = ActiveSegment::new(now);
        Ok(())
    }

    /// Flushes the whole log, but leaves it to the next flush to call the log's flush listener.
    fn flush_before_gap(&self) -> Result<(), AppendError> {
        match self.flusher().flush() {
            Ok(_) => Ok(()),
            Err(LogError::Storage(error)) => Err(self.write_error(error)),
            Err(LogError::Offline(error)) => Err(AppendError::Offline(error)),
            Err(error) => {
                let source = std::io::Error::other(error);
                let error = StorageError { verb: "flush", path: self.dir.path().to_path_buf(), source };
                Err(AppendError::Storage(self.dir.log_dir().fail(error)))
            }
        }
    }

    fn seal_indexes(&mut self, sealed: &Segment) -> Result<(), AppendError> {
        let active = &mut self.state.active;
        let max = active.max_timestamp;
        let mut result = Ok(());
        if max.timestamp > active.indexed_timestamp
            && let Some(relative_offset) = sealed.relative(max.offset)
        {
            // Should the roll fail after this, the entry is not added again.
            active.indexed_timestamp = max.timestamp;
            result = sealed.times.append(TimeEntry { timestamp: max.timestamp, relative_offset });
        }
        self.tolerate_full(result.and_then(|()| sealed.spill_indexes()))
    }
}

fn index_is_full(segment: &Segment, config: &LogConfig) -> Result<bool, StorageError> {
    let bytes = u64::from(config.segment_index_bytes);
    Ok(u64::from(segment.offsets.len()?) >= (bytes / 8).max(1)
        || u64::from(segment.times.len()?) >= (bytes / 12).saturating_sub(1).max(1))
}
