//! Removes the segments that `retention.ms` and `retention.bytes` no longer keep, and those below the log
//! start. The [manager](crate::LogManager) calls this periodically.

use std::sync::Arc;

use klamm_types::{Offset, Timestamp};

use crate::config::LogConfig;
use crate::error::{AppendError, LogError};
use crate::log::Log;
use crate::read::offsets::Offsets;
use crate::segment::Segment;
use crate::tiered::local_start::LocalStart;
use crate::write::writer::LogWriter;

impl Log {
    /// Raises the log start to `to`, for a request to delete records or because the leader's log start has
    /// moved. The next [`apply_retention`](Self::apply_retention) removes complete segments below it. Returns
    /// whether it increased.
    pub fn advance_log_start(&self, to: Offset) -> Result<bool, LogError> {
        self.dir.log_dir().check()?;
        let writer = self.writer();
        if to > self.high_watermark() {
            return Err(self.out_of_range("move the log start", to));
        }
        Ok(writer.raise_log_start(to))
    }

    /// Removes segments by age (`retention.ms`), by size (`retention.bytes`), and below the log start. Only
    /// complete segments below the high watermark are removed; an expired active segment is rolled first.
    /// Returns the number of removed segments.
    ///
    /// Reads in progress can continue: [`remove_deleted`](Self::remove_deleted) removes the files after
    /// `file.delete.delay.ms`.
    pub fn apply_retention(&self, now: Timestamp) -> Result<usize, LogError> {
        self.dir.log_dir().check()?;
        if self.dir.is_deleted() {
            return Ok(0);
        }
        let gone = self.writer().retire_expired(self.keeps_all(), now)?;
        if gone > 0 {
            self.notify_listener();
        }
        Ok(gone)
    }

    /// Removes the files of segments that left the log `file.delete.delay.ms` ago or longer. Returns how many
    /// segments still wait.
    pub fn remove_deleted(&self, now: Timestamp) -> Result<usize, LogError> {
        let delay = self.config().file_delete_delay_ms;
        loop {
            let writer = self.writer();
            let due = writer.state.deleted.first().filter(|(since, _)| now.millis_since(*since) >= delay);
            let Some((_, segment)) = due.cloned() else { return Ok(writer.state.deleted.len()) };
            // Freeing a gibibyte may take a second, and appends must not wait for that. The segment stays in
            // the list meanwhile, so that no other gets its names.
            drop(writer);
            segment.remove_files()?;
            self.writer().state.deleted.retain(|(_, other)| !Arc::ptr_eq(other, &segment));
        }
    }
}

impl LogWriter<'_> {
    fn raise_log_start(&self, to: Offset) -> bool {
        if to <= self.log_start_offset() {
            return false;
        }
        Offsets::store(&self.offsets.log_start, to);
        self.damage.forget_below(to);
        true
    }

    /// Removes the leader epochs of removed segments. A log start within a segment removes none: it may be
    /// lower again after a crash, and the batches do not show where an epoch began in a gap.
    fn forget_epochs_below(&self, first: Offset) {
        if first == self.log_start_offset() {
            let mut unflushed = self.flush.lock();
            unflushed.epochs_changed |= self.epochs.write().truncate_from_start(first);
        }
    }

    fn retire_expired(&mut self, keeps_all: bool, now: Timestamp) -> Result<usize, LogError> {
        let config = self.config();
        let mut count = self.expired(&config, keeps_all, now)?;
        if count == 0 {
            return Ok(0);
        }
        if count == self.segments().len() {
            let end = self.log_end_offset();
            self.roll_at(end, now).map_err(into_log_error)?;
        }
        // The name of the remaining segment must be durable before the others are removed.
        self.flusher().flush()?;
        let segments = self.segments();
        count = count.min(segments.len() - 1);
        let (gone, kept) = segments.split_at(count);
        self.raise_log_start(kept[0].base_offset());
        let was_trimmed = self.tiered.clear_trimmed_end();
        self.publish_segments(kept.to_vec());
        self.forget_bound_position();
        self.retire(gone, now)?;
        if was_trimmed {
            LocalStart::remove_all(&self.dir)?;
        }
        self.forget_epochs_below(kept[0].base_offset());
        self.check_invariants();
        Ok(count)
    }

    /// Stores the segment list, and renames the files of `gone` to `.deleted`. The oldest go first, so that a
    /// crash leaves a log without a hole.
    pub(crate) fn retire(&mut self, gone: &[Arc<Segment>], now: Timestamp) -> Result<(), LogError> {
        let running = self.flush.exclude();
        self.flusher().sync_segment_list(Offset::ZERO)?;
        drop(running);
        for segment in gone {
            self.delete_segment(segment, now)?;
        }
        let start = self.segments()[0].base_offset();
        self.remove_snapshots(|offset| offset < start)?;
        Ok(self.dir.sync()?)
    }

    /// How many segments, from the oldest, need not be kept.
    fn expired(&self, config: &LogConfig, keeps_all: bool, now: Timestamp) -> Result<usize, LogError> {
        let segments = self.segments();
        let high_watermark = self.high_watermark();
        let log_start = self.log_start_offset();
        // The oldest records go first, and the leader decides about those in the object store.
        let delete = config.cleanup_policy.delete && !keeps_all && self.remote_offsets().is_none();
        let mut surplus = match config.retention_bytes {
            Some(keep) if delete => self.size_bytes().saturating_sub(keep),
            _ => 0,
        };
        let mut count = 0;
        for (i, segment) in segments.iter().enumerate() {
            let is_active = i + 1 == segments.len();
            let end = segments.get(i + 1).map_or(self.log_end_offset(), |next| next.base_offset());
            if is_active && segment.size() == 0 || end > high_watermark {
                break;
            }
            let below_start = end <= log_start;
            let oversize = !is_active && surplus >= segment.size().max(1);
            // The age of lost records is unknown, but those after them are younger.
            let is_damaged = segment.size() == 0 || self.is_damaged_in(segment.base_offset(), end);
            let dated_by = if is_damaged { segments.get(i + 1) } else { Some(segment) };
            let goes = match dated_by.filter(|dated_by| delete && dated_by.size() > 0) {
                Some(dated_by) => below_start || oversize || is_too_old(dated_by, config, now)?,
                None => below_start || oversize,
            };
            if !goes {
                break;
            }
            surplus = surplus.saturating_sub(segment.size());
            count = i + 1;
        }
        Ok(count)
    }
}

fn is_too_old(segment: &Segment, config: &LogConfig, now: Timestamp) -> Result<bool, LogError> {
    let Some(retention_ms) = config.retention_ms else { return Ok(false) };
    let newest = segment.max_timestamp()?.timestamp;
    // Records without timestamps are as old as their file, as in Kafka.
    let newest = if newest.0 >= 0 { Some(newest) } else { segment.modified()? };
    Ok(newest.is_some_and(|newest| now.millis_since(newest) > retention_ms))
}

pub(crate) fn into_log_error(error: AppendError) -> LogError {
    match error {
        AppendError::Storage(error) | AppendError::Full(error) => LogError::Storage(error),
        AppendError::Offline(error) => LogError::Offline(error),
        // A roll does not validate or append records, so no other error can occur.
        other => unreachable!("a roll cannot fail with: {other}"),
    }
}
