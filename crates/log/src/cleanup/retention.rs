//! Removes the segments that `retention.ms` and `retention.bytes` no longer keep, and those below the log
//! start. The [manager](crate::LogManager) calls this periodically.

use std::sync::Arc;

use klamm_types::{Offset, Timestamp};

use super::expiry::{DeletionTime, LocalRetention, Removal, SegmentFacts};
use crate::error::{AppendError, LogError, unless_full};
use crate::flush::LogFlusher;
use crate::log::Log;
use crate::read::offsets::Offsets;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::tiered::local_start::LocalStart;
use crate::write::writer::LogWriter;

impl Log {
    /// Raises the log start to `to`, for a request to delete records or because the leader's log start has
    /// moved. The next [`apply_retention`](Self::apply_retention) removes complete segments below it. Returns
    /// whether it increased. A crash may undo this until [`flush_log_start`](Self::flush_log_start).
    pub fn advance_log_start(&self, to: Offset) -> Result<bool, LogError> {
        self.dir.log_dir().check()?;
        let writer = self.appender();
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
        Ok(self.remove_expired(now.into(), &mut { u64::MAX })?.iter().map(|removal| removal.segments).sum())
    }

    /// Like [`apply_retention`](Self::apply_retention), and returns what was removed and why. A segment that seems
    /// expired may have to be [dated](crate::segment::dating) first. That takes its size from `read_budget`, and
    /// waits for the next call if nothing is left.
    pub(crate) fn remove_expired(
        &self,
        time: DeletionTime,
        read_budget: &mut u64,
    ) -> Result<Vec<Removal>, LogError> {
        self.dir.log_dir().check()?;
        if self.dir.is_deleted() {
            return Ok(Vec::new());
        }
        // The segments are dated and flushed without the writer's lock, since appends must not wait for that. A
        // segment that cannot be read becomes suspect, and its examination reports the error.
        let expired = self.expired(self.keeps_all(), time.agreed, self.high_watermark(), read_budget);
        if expired.is_ok_and(|found| !found.is_empty()) {
            unless_full(self.flush().map(drop))?;
        }
        let removals = self.writer().retire_expired(self.keeps_all(), time)?;
        if !removals.is_empty() {
            self.notify_listener();
        }
        Ok(removals)
    }

    /// Removes the files of segments that left the log `file.delete.delay.ms` ago or longer. Returns how many
    /// segments still wait.
    pub fn remove_deleted(&self, now: Timestamp) -> Result<usize, LogError> {
        let delay = self.config().file_delete_delay_ms;
        loop {
            let writer = self.writer();
            // The clock may have been set back.
            let due = writer
                .state
                .deleted
                .first()
                .filter(|(since, _)| now.millis_since(*since).saturating_abs() >= delay);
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
        self.publish_first_unstable();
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

    fn retire_expired(&mut self, keeps_all: bool, time: DeletionTime) -> Result<Vec<Removal>, LogError> {
        let now = time.wall;
        let count_of = |removals: &[Removal]| removals.iter().map(|removal| removal.segments).sum::<usize>();
        let mut removals = self.expired(keeps_all, time.agreed, self.high_watermark(), &mut 0)?;
        match self.make_successor_durable(count_of(&removals), now) {
            // Retention frees space, so it must not need any.
            Err(LogError::Storage(error)) if error.is_full() => {
                self.dir.sync()?;
                let end = self.high_watermark().min(self.removable_end_without_flush());
                removals = self.expired(keeps_all, time.agreed, end, &mut 0)?;
                if removals.is_empty() {
                    return Err(error.into());
                }
            }
            made => made?,
        }
        let segments = self.segments();
        let (gone, kept) = segments.split_at(count_of(&removals).min(segments.len() - 1));
        if gone.is_empty() {
            return Ok(removals);
        }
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
        Ok(removals)
    }

    /// The name of the segment after the first `count` must be durable before these are removed. It is once one of its
    /// records is.
    fn make_successor_durable(&mut self, count: usize, now: Timestamp) -> Result<(), LogError> {
        let base = self.segments().get(count).map(|successor| successor.base_offset());
        if count == 0 || base.is_some_and(|base| base < self.flushed_end_offset()) {
            return Ok(());
        }
        if base.is_none() {
            let end = self.log_end_offset();
            self.roll_at(end, now).map_err(into_log_error)?;
        }
        self.flusher().flush().map(drop)
    }

    /// The offset up to which segments may go once the names in the directory are durable. The last durable record stays
    /// if nothing else would show its leader epoch after a crash.
    fn removable_end_without_flush(&self) -> Offset {
        let last = Offset(self.flushed_end_offset().0 - 1);
        let is_epoch_stored = self.epochs.read().epoch_at(last) <= Some(self.flush.stored_epoch());
        let end = if is_epoch_stored { self.flushed_end_offset() } else { last };
        end.min(self.active_segment().base_offset())
    }

    /// Stores the list of the segments that the log must have, and renames the files of `gone` to `.deleted`.
    /// The oldest go first, so that a crash leaves a log without a hole. Appends go on while it waits for the disk.
    pub(crate) fn retire(&mut self, gone: &[Arc<Segment>], now: Timestamp) -> Result<(), LogError> {
        let LogWriter { reader, flush, .. } = *self;
        self.beside_appends(|| {
            let running = flush.exclude();
            LogFlusher::new(reader, flush).sync_segment_list(Offset::ZERO)?;
            drop(running);
            gone.iter().try_for_each(|segment| flush.release_from_journal(segment))
        })?;
        for segment in gone {
            self.delete_released_segment(segment, now)?;
        }
        let start = self.segments()[0].base_offset();
        self.beside_appends(|| {
            reader.remove_snapshots(|offset| offset < start)?;
            Ok(reader.dir.sync()?)
        })
    }
}

impl LogReader {
    /// The segments, from the oldest, that need not be kept and reach at most to `end`. With `keeps_all`, as on a
    /// follower, these are only the segments below the log start.
    pub(super) fn expired(
        &self,
        keeps_all: bool,
        agreed: Option<Timestamp>,
        end: Offset,
        read_budget: &mut u64,
    ) -> Result<Vec<Removal>, LogError> {
        let segments = self.segments();
        let mut retention = LocalRetention::new(self.log_start_offset()..end);
        // The limits do not apply here while the object store has records of this log: those are the oldest,
        // so they must be deleted first, and the leader decides that.
        if !keeps_all && self.remote_offsets().is_none() {
            retention = retention.with_limits(&self.config(), self.size_bytes(), agreed);
        }
        for (i, segment) in segments.iter().enumerate() {
            let next = segments.get(i + 1);
            let end = next.map_or(self.log_end_offset(), |next| next.base_offset());
            let offsets = segment.base_offset()..end;
            let mut facts =
                SegmentFacts { offsets, bytes: segment.size(), is_active: next.is_none(), newest: None };
            if retention.needs_age(&facts) {
                // The age of damaged or lost records is unknown, so the next segment must have expired too.
                let is_damaged = segment.size() == 0 || self.is_damaged_in(segment.base_offset(), end);
                let dated_by = if is_damaged { next } else { Some(segment) };
                if let Some(dated_by) = dated_by.filter(|dated_by| dated_by.size() > 0) {
                    facts.newest = dated_by.newest_time()?;
                    if retention.is_expired(&facts) && !dated_by.is_dated() {
                        if *read_budget == 0 {
                            break;
                        }
                        *read_budget = read_budget.saturating_sub(dated_by.size());
                        dated_by.date()?;
                        facts.newest = dated_by.newest_time()?;
                    }
                    // Records may arrive late, so the next segment can be older than what is known of this one.
                    if is_damaged && segment.size() > 0 {
                        let own = segment.max_timestamp()?.timestamp;
                        facts.newest = facts.newest.map(|newest| newest.max(own));
                    }
                }
            }
            if !retention.try_remove(&facts) {
                break;
            }
        }
        Ok(retention.into_removals())
    }
}

pub(crate) fn into_log_error(error: AppendError) -> LogError {
    match error {
        AppendError::Storage(error) | AppendError::Full(error) => LogError::Storage(error),
        AppendError::Offline(error) => LogError::Offline(error),
        // A roll does not validate or append records, so no other error can occur.
        other => unreachable!("a roll cannot fail with: {other}"),
    }
}
