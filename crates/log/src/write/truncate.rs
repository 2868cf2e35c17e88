//! Truncates a log: its end, when a follower has diverged from its leader, or all of it.
//!
//! A crash may come between any two steps. So every file that makes a claim about the removed records is
//! corrected before the records go, or recovery would take their absence for damage. The writer's lock is
//! held throughout.
//!
//! # The order for the end of a log
//! 1. Sync the renames of an earlier compaction, and count the truncation, so that reads, compactions and
//!    repairs in progress notice it.
//! 2. Durably lower the recovery point with the stored fingerprint, then the cleaner's checkpoint, then the
//!    high watermark.
//! 3. Durably remove the leader epochs from the new end on.
//! 4. Keep flushes out, and show readers the new offsets, segments and damage. Durably lower the checkpointed
//!    flushed end.
//! 5. Durably write `segment-list` without the removed segments.
//! 6. Rename those segments to `.deleted`, newest first, and sync the directory.
//! 7. Take the last remaining segment out of the journal, cut its indexes and its file, and sync them.
//! 8. Let flushes run again, durably remove the later producer snapshots, and replay the producers.
//!
//! # The order for a whole log
//! Steps 1 to 6 are the same, except that all epochs and segments go, and that a lower log start is stored in
//! step 4. Then:
//!
//! 7. Remove the producer snapshots, and then the `.local-start` file.
//! 8. Create the empty segment, sync the directory, and write `segment-list` again with the new start.
//!
//! `segment-list` names the segments that a log must have, and `.local-start` says which were left to the
//! object store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::FairMutexGuard;

use crate::disk::checkpoint::{LEADER_EPOCH_FILE, write_epochs};
use crate::disk::log_dir::OffsetKind;
use crate::error::{Describe as _, LogError, ReadError, StorageError};
use crate::log::Log;
use crate::producers::replay::rebuild_producers;
use crate::read::offsets::Offsets;
use crate::recovery::names::snapshots;
use crate::segment::indexing::truncate_indexes;
use crate::segment::{Place, Segment, floor_segment};
use crate::tiered::local_start::LocalStart;
use crate::write::active_segment::ActiveSegment;
use crate::write::writer::LogWriter;

impl Log {
    /// Removes every batch with an offset at or after `offset`, and returns the new log end: `offset`, or the
    /// end of the last batch below it. Durable on return. If the offset is at or after the log end, only
    /// leader epochs without records are removed, since another leader may have written there.
    ///
    /// Leader epochs, producer state, indexes and all published offsets are adjusted. The caller must make
    /// sure that truncating below the high watermark is right. Below the local start, the log becomes empty
    /// at its log start.
    ///
    /// # Errors
    /// After an error of the disk, the log may end anywhere between `offset` and its old end.
    pub fn truncate_to(&self, offset: Offset, now: Timestamp) -> Result<Offset, LogError> {
        self.check_present()?;
        self.writer().truncate_to(offset, now)
    }

    /// Removes everything and starts again, empty, at `offset`: log start, high watermark and log end are
    /// there. Durable on return.
    pub fn truncate_fully_and_start_at(&self, offset: Offset, now: Timestamp) -> Result<(), LogError> {
        self.check_present()?;
        self.writer().restart_at(offset, now)
    }

    pub(crate) fn check_present(&self) -> Result<(), LogError> {
        self.dir.log_dir().check()?;
        match self.dir.is_deleted() {
            true => Err(LogError::Deleted(self.partition().clone())),
            false => Ok(()),
        }
    }
}

impl<'a> LogWriter<'a> {
    fn truncate_to(&mut self, offset: Offset, now: Timestamp) -> Result<Offset, LogError> {
        if offset >= self.log_end_offset() {
            let end = self.log_end_offset();
            self.cut_epochs(end)?;
            return Ok(end);
        }
        let segments = self.segments();
        let restart = match self.remote_offsets() {
            // The state of the producers at a remote offset is unknown.
            Some(remote) => (offset < remote.end).then_some(offset.min(remote.start)),
            None => {
                (offset <= segments[0].base_offset() || offset < self.log_start_offset()).then_some(offset)
            }
        };
        if let Some(start) = restart {
            return self.restart_at(start, now).map(|()| start);
        }
        let floor = floor_segment(&segments, offset);
        let (kept, dropped) = segments.split_at(floor + 1);
        let active = &kept[floor];
        let (position, end) = match active.seek(offset, active.size())? {
            Place::Batch(batch) => (batch.position, batch.header.base_offset().min(offset)),
            // A damaged range is removed as a whole, and its records before `offset` remain missing.
            Place::Damage { position, .. } => (position, offset),
            Place::End => (active.size(), offset),
        };
        // After a crash nothing on disk would show that the log ended in a gap, so it must end where its
        // records do.
        let end = active.end_before(position)?.map_or(end, |records_end| records_end.min(end));
        if end < self.log_start_offset() && active.size() == 0 {
            // The segment with the log start is lost.
            let start = self.log_start_offset();
            return self.restart_at(start, now).map(|()| start);
        }
        self.settle_swap()?;
        self.offsets.truncations.fetch_add(1, Ordering::AcqRel);
        self.lower_recovery_point(end)?;
        self.lower_cleaned_offset(end)?;
        self.lower_high_watermark(end)?;
        self.cut_epochs(end)?;
        let running = self.exclude_flushes();
        // Update the readers' view first: new reads then see nothing after the truncation point.
        self.lower_offsets(end);
        self.publish_segments(kept.to_vec());
        self.forget_bound_position();
        self.damage.truncate_ranges(end);
        active.condition.forget_checksums();
        self.lower_flushed_end(end)?;
        self.flusher().sync_segment_list(Offset::ZERO)?;
        self.drop_segments(dropped, now)?;
        self.cut_segment(active, position, end)?;
        let mut unflushed = self.flush.lock();
        unflushed.sealed.retain(|sealed| sealed.base_offset() < active.base_offset());
        unflushed.snapshots.retain(|(snapshot, _)| *snapshot <= end);
        drop(unflushed);
        drop(running);
        let reloaded = self.reload_writer(end, now);
        if let Err(LogError::Storage(error) | LogError::Read(ReadError::Storage(error))) = reloaded {
            // The log must not continue without its producer state.
            return Err(self.dir.log_dir().fail(error).into());
        }
        reloaded?;
        self.check_invariants();
        Ok(end)
    }

    pub(crate) fn restart_at(&mut self, offset: Offset, now: Timestamp) -> Result<(), LogError> {
        self.settle_swap()?;
        self.offsets.truncations.fetch_add(1, Ordering::AcqRel);
        let segments = self.segments();
        // Segments are removed one by one, and what a crash leaves must not look like damage.
        let recovery_point = self.recovery_point().min(offset).min(segments[0].base_offset());
        self.lower_recovery_point(recovery_point)?;
        self.lower_cleaned_offset(offset)?;
        self.lower_high_watermark(offset)?;
        let goes_back = offset < self.log_start_offset();
        self.cut_epochs(Offset::ZERO)?;
        let running = self.exclude_flushes();
        Offsets::store(&self.offsets.flushed_start, self.flushed_start_offset().min(offset));
        for published in [&self.offsets.log_start, &self.offsets.flushed_end, &self.offsets.high_watermark] {
            Offsets::store(published, offset);
        }
        Offsets::store(&self.offsets.log_end, offset);
        let was_trimmed = self.tiered.clear_trimmed_end();
        // Reset this offset last, or the last stable offset would jump to the old high watermark.
        Offsets::store(&self.offsets.first_unstable, Offset(Offsets::STABLE));
        if goes_back {
            // Lower it on disk before records are written there, or the old log start would hide them after a
            // crash. Lower it in memory first, or a concurrent checkpoint would write the old one again.
            self.dir.log_dir().lower_log_start(self.partition(), offset)?;
        }
        self.publish_segments(vec![Segment::create(&self.dir, offset)]);
        self.forget_bound_position();
        self.damage.clear();
        self.compaction.truncate(Offset::ZERO);
        self.lower_flushed_end(recovery_point)?;
        // A crash may leave the old segments, and nothing before them is lost then.
        self.flusher().sync_segment_list(segments[0].base_offset())?;
        self.drop_segments(&segments, now)?;
        self.remove_snapshots(|_| true)?;
        // Remove `.local-start` only now: without it, the old segments would raise the log start after a
        // crash.
        if was_trimmed {
            LocalStart::remove_all(&self.dir)?;
        }
        let mut unflushed = self.flush.lock();
        unflushed.sealed.clear();
        unflushed.snapshots.clear();
        drop(unflushed);
        // The empty file records where the log continues, also after a crash.
        self.dir.log_dir().fail_on_disk_error(self.active_segment().create_log().map_err(LogError::from))?;
        self.dir.sync()?;
        self.flusher().sync_segment_list(Offset::ZERO)?;
        drop(running);
        Offsets::store(&self.offsets.flushed_start, offset);
        self.state.producers.clear();
        self.state.active = ActiveSegment::new(now);
        self.state.stray_snapshot = None;
        self.check_invariants();
        Ok(())
    }

    /// Keeps flushes out while files are truncated. The next flush syncs the active segment, whose length may
    /// change.
    pub(crate) fn exclude_flushes(&self) -> FairMutexGuard<'a, ()> {
        let running = self.flush.exclude();
        *self.flush.tail.lock() = None;
        running
    }

    /// Durably lowers the recovery point to `end` before any byte after `end` is removed. Otherwise, after a
    /// crash in between, the missing bytes would look like damage (KAFKA-10101).
    fn lower_recovery_point(&self, end: Offset) -> Result<(), LogError> {
        // Lower it in memory first, or a concurrent checkpoint would write the old one again.
        Offsets::store(&self.offsets.recovery_point, self.recovery_point().min(end));
        let lowered = |stored: Option<Offset>| (stored? > end).then_some(end);
        self.dir.log_dir().update_offset(OffsetKind::RecoveryPoint, self.partition(), lowered)?;
        self.drop_truncated_fingerprint()
    }

    /// Durably lowers the cleaner's checkpoint to `end`, since records appended after it are dirty.
    fn lower_cleaned_offset(&self, end: Offset) -> Result<(), LogError> {
        self.dir
            .log_dir()
            .update_offset(OffsetKind::Cleaned, self.partition(), |cleaned| (cleaned? > end).then_some(end))
    }

    /// Durably lowers the high watermark to `end`. After a crash, the records that are appended next would
    /// otherwise count as committed.
    fn lower_high_watermark(&self, end: Offset) -> Result<(), LogError> {
        // Lower it in memory first, or a concurrent checkpoint would write the old one again.
        Offsets::store(&self.offsets.high_watermark, self.high_watermark().min(end));
        let lowered = |stored: Option<Offset>| (stored? > end).then_some(end);
        self.dir.log_dir().update_offset(OffsetKind::HighWatermark, self.partition(), lowered)
    }

    /// Durably lowers the checkpointed flushed end. Flushes must be excluded and the offset in memory must be lowered,
    /// or a concurrent checkpoint would write the old one again.
    fn lower_flushed_end(&self, end: Offset) -> Result<(), LogError> {
        let lowered = |stored: Option<Offset>| (stored? > end).then_some(end);
        self.dir.log_dir().update_offset(OffsetKind::FlushedEnd, self.partition(), lowered)
    }

    /// Syncs the renames of a compaction. Otherwise a crash would restore the old segments, including the
    /// records that are about to be truncated.
    pub(crate) fn settle_swap(&mut self) -> Result<(), LogError> {
        if self.state.has_unsynced_swap {
            self.dir.sync()?;
            self.state.has_unsynced_swap = false;
        }
        Ok(())
    }

    /// Durably removes the leader epochs from `end` on, before any of their batches is removed. Otherwise an
    /// epoch without records could reappear after a crash and contradict what other leaders write there.
    /// Epochs that are in no file need no write.
    fn cut_epochs(&self, end: Offset) -> Result<(), LogError> {
        let _running = self.flush.exclude();
        let mut epochs = self.leader_epochs();
        if !epochs.truncate_from_end(end) {
            return Ok(());
        }
        if self.flush.stored_epoch() > epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch) {
            let path = self.dir.file(LEADER_EPOCH_FILE);
            let written = match write_epochs(self.dir.fs(), &path, &epochs) {
                // A missing file says the same and needs no room, so an emptied log can lead on a full disk.
                Err(LogError::Storage(error)) if error.is_full() && epochs.latest().is_none() => {
                    self.dir.fs().remove_file(&path).describe("remove", &path).map_err(LogError::from)
                }
                written => written,
            };
            self.dir.log_dir().fail_on_disk_error(written)?;
            self.dir.sync()?;
            self.flush.set_stored_epoch(&epochs);
        }
        *self.epochs.write() = epochs;
        Ok(())
    }

    fn lower_offsets(&self, end: Offset) {
        let Offsets { high_watermark, log_end, flushed_end, recovery_point, .. } = &self.offsets;
        for published in [recovery_point, flushed_end, high_watermark, log_end] {
            Offsets::store(published, Offsets::load(published).min(end));
        }
        self.compaction.truncate(end);
        self.damage.lower_outdated_end(end);
    }

    /// Renames the files of segments, newest first, so that a crash leaves a log without a hole.
    fn drop_segments(&mut self, dropped: &[Arc<Segment>], now: Timestamp) -> Result<(), LogError> {
        for segment in dropped.iter().rev() {
            self.delete_segment(segment, now)?;
        }
        if !dropped.is_empty() {
            self.dir.sync()?;
        }
        Ok(())
    }

    /// Cuts the file of what is now the active segment, and its indexes, and makes that durable.
    fn cut_segment(&self, active: &Segment, position: u64, end: Offset) -> Result<(), LogError> {
        let watch = |result: Result<(), StorageError>| self.dir.log_dir().fail_on_error(result);
        active.recent.clear();
        active.publish_size(position);
        watch(self.flush.release_from_journal(active))?;
        watch(truncate_indexes(active, position, end))?;
        if let Some(file) = active.log().open_existing()? {
            let cut = file.set_len(position).describe("truncate", &active.log().path());
            active.log().mark_written(&file);
            active.log().note_changed();
            watch(cut)?;
        }
        Ok(active.sync(true)?)
    }

    /// Rebuilds the writer's state from the files after a truncation at `end`.
    fn reload_writer(&mut self, end: Offset, now: Timestamp) -> Result<(), LogError> {
        if self.remove_snapshots(|offset| offset > end)? {
            // These snapshots are of removed batches. They must not reappear after new batches were written
            // at these offsets.
            self.dir.sync()?;
        }
        self.state.stray_snapshot = self.state.stray_snapshot.filter(|snapshot| *snapshot <= end);
        let segments = self.segments();
        let log_start = self.log_start_offset();
        let snapshots = snapshots(&self.dir)?;
        let producers = &mut self.state.producers;
        let replayed = rebuild_producers(&self.reader.dir, &segments, producers, snapshots, log_start)?;
        self.note_skipped(&replayed);
        self.note_replay(replayed.from);
        self.state.producers.on_high_watermark(self.reader.high_watermark());
        let active = &segments[segments.len() - 1];
        active.confirm_time_index(active.offsets.last()?.map_or(0, |entry| u64::from(entry.position)))?;
        self.state.active = ActiveSegment::load(active, now)?;
        active.set_max_timestamp(self.state.active.max_timestamp);
        self.publish_first_unstable();
        Ok(())
    }
}
