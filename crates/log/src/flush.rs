//! Making appended records durable.
//!
//! Appending and flushing are separate. A flush reads the log end, syncs every file with bytes below it, and
//! then publishes that end as the *flushed end offset*. Before that it also writes the leader epochs and the
//! producer snapshots at segment starts, and syncs the names of new files.
//!
//! Small flushes may use the journal instead ([`group_flush`](crate::flush::group_flush)) if they have no
//! such other work, or only leader epochs, which they leave to a later flush.

pub(crate) mod backlog;
mod burst;
pub(crate) mod flusher;
pub(crate) mod group_flush;
pub(crate) mod journal;
mod log_start;
pub(crate) mod queues;
pub(crate) mod state;
mod step;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_types::{Offset, Timestamp, mutant};

use crate::disk::checkpoint::{LEADER_EPOCH_FILE, PARTITION_METADATA_FILE, render_topic_id, write_epochs};
use crate::disk::fs::{overwrite_file, put_file, write_file};
use crate::disk::log_dir::FailOnPanic;
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError};
use crate::flush::journal::Journal;
use crate::flush::state::{FlushListener, FlushState, FlushedTail, Unflushed};
use crate::log::Log;
use crate::read::offsets::Offsets;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::write::writer::LogWriter;

impl Log {
    /// Makes everything appended before this call durable in the log's own files, and returns the flushed end
    /// offset.
    ///
    /// # Errors
    /// The disk's errors; the directory is then out of service, and the flushed end offset has not moved.
    pub fn flush(&self) -> Result<Offset, LogError> {
        let end = self.log_end_offset();
        while self.flush_step()? && self.flushed_end_offset() < end {}
        Ok(self.flushed_end_offset())
    }

    /// Like [`flush`](Self::flush), but covers only one step. Returns whether it has left records out.
    pub fn flush_step(&self) -> Result<bool, LogError> {
        let before = self.flushed_end_offset();
        let is_cut = self.flusher().flush_part(true)?;
        if self.flushed_end_offset() > before {
            self.notify_listener();
        }
        Ok(is_cut)
    }

    /// Writes one step of the unsynced bytes to the disk, without making them durable. Returns whether more may be left.
    pub(crate) fn write_back_step(&self) -> Result<bool, LogError> {
        self.log_dir().check()?;
        let mut room = self.log_dir().volume().limits().step_bytes;
        for segment in self.unflushed_segments() {
            room -= segment.log().write_back(room)?;
        }
        Ok(room == 0)
    }

    /// The appended bytes that the segments' own files have yet to write.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.unflushed_segments()
            .map(|segment| segment.log().unsynced())
            .map(|bytes| bytes.end - bytes.start)
            .sum()
    }

    fn unflushed_segments(&self) -> impl Iterator<Item = Arc<Segment>> {
        let unflushed = self.flush.lock();
        unflushed.sealed.clone().into_iter().chain([self.active_segment()])
    }

    /// Says whether a producer waits for the appended records. If none does, their flushes give way to those of other logs.
    pub fn set_awaited(&self, is_awaited: bool) {
        self.flush.is_awaited.store(is_awaited, Ordering::Relaxed);
    }

    /// With `write.caching`, even a producer that waits for the followers does not wait for a flush.
    pub fn is_awaited(&self) -> bool {
        self.flush.is_awaited.load(Ordering::Relaxed) && !self.config().write_caching
    }

    pub(crate) fn flusher(&self) -> LogFlusher<'_> {
        LogFlusher::new(self.reader(), &self.flush)
    }

    /// Lets small flushes use `journal`, which must be that of the log's directory.
    pub fn use_journal(&self, journal: &Arc<Journal>) {
        *self.flush.journal.write() = Some(Arc::clone(journal));
    }

    /// Waits at most `timeout` until the flushed end offset reaches `end`. Returns whether it has.
    pub fn wait_flushed(&self, end: Offset, timeout: Duration) -> bool {
        let waiting =
            |_: &mut Unflushed| self.flushed_end_offset() < end && self.dir.log_dir().check().is_ok();
        self.flush.flushed.wait_while_for(&mut self.flush.lock(), waiting, timeout);
        self.flushed_end_offset() >= end
    }

    /// Whether the topic's `flush.messages` or `flush.ms` requires a flush now.
    pub fn is_flush_due(&self, now: Timestamp) -> bool {
        let (flushed, end) = (self.flushed_end_offset(), self.log_end_offset());
        let config = self.config();
        let waited = now.0.saturating_sub(self.offsets.unflushed_since.1.load(Ordering::Relaxed));
        flushed < end && (flushed.distance_to(end) >= config.flush_messages || waited >= config.flush_ms)
    }

    /// Calls `listener` for every advance of the flushed end or start offset, on the flushing thread.
    pub fn set_flush_listener(&self, listener: FlushListener) {
        *self.flush.listener.lock() = Some(listener);
    }

    /// Wakes all threads that wait for a flush, because the directory has failed.
    pub(crate) fn wake_flush_waiters(&self) {
        let _unflushed = self.flush.lock();
        self.flush.flushed.notify_all();
    }

    /// Calls the listener with the flushed end offset. Must not be called with a lock of the log held.
    pub(crate) fn notify_listener(&self) {
        let listener = self.flush.listener.lock().clone();
        if let Some(FlushListener(listener)) = listener {
            // The listener may wait for a busy partition, which does not make this flush stuck.
            klamm_os::Operation::outside(|| listener(self.flushed_end_offset()));
        }
    }
}

impl LogWriter<'_> {
    pub(crate) fn flusher(&self) -> LogFlusher<'_> {
        LogFlusher::new(self.reader, self.flush)
    }
}

/// The steps of a flush. They never take the writer's lock, so the writer may run them too.
pub(crate) struct LogFlusher<'a> {
    reader: &'a LogReader,
    pub(crate) flush: &'a FlushState,
}

impl Deref for LogFlusher<'_> {
    type Target = LogReader;

    fn deref(&self) -> &LogReader {
        self.reader
    }
}

impl<'a> LogFlusher<'a> {
    pub(crate) fn new(reader: &'a LogReader, flush: &'a FlushState) -> Self {
        Self { reader, flush }
    }

    /// Like [`Log::flush`], without calling the listener.
    pub(crate) fn flush(&self) -> Result<Offset, LogError> {
        self.flush_part(false).map(|_| self.flushed_end_offset())
    }

    /// Returns whether the flush was cut short after one step.
    fn flush_part(&self, may_cut: bool) -> Result<bool, LogError> {
        self.dir.log_dir().check()?;
        let running = self.flush.exclude();
        if self.dir.is_deleted() {
            return Ok(false);
        }
        // A panic would drop the work, and the next flush would publish its end without it.
        let _guard = FailOnPanic(self.dir.log_dir());
        let (mut end, mut work, mut last) = self.begin_flush();
        let is_synced = self.flush.tail.lock().is_none_or(|tail| tail.synced_bytes == tail.flushed_bytes);
        if end <= self.flushed_end_offset() && work.is_empty() && is_synced {
            return Ok(false);
        }
        let step_bytes = self.dir.log_dir().volume().limits().step_bytes;
        let cut = step::find_cut(work.sealed.iter().chain([&last]), step_bytes)
            .filter(|cut| may_cut && self.flushed_end_offset() < cut.offset && cut.offset < end);
        if let Some(cut) = &cut {
            let later = work.sealed.split_off(cut.segment);
            last = later.first().map_or(last, Arc::clone);
            end = cut.offset;
            self.flush.lock().sealed.splice(..0, later);
        }
        let len = cut.map(|cut| cut.position);
        let size = len.unwrap_or_else(|| last.size());
        let tail = FlushedTail { base_offset: last.base_offset(), flushed_bytes: size, synced_bytes: size };
        if mutant!("ack-before-flush") {
            self.publish_flushed(end, tail);
        }
        let postponed = match self.sync_all(&work, &last, len) {
            Ok(postponed) => postponed,
            Err(error) => return Err(self.give_back(work, error)),
        };
        self.dir.log_dir().check()?;
        self.flush.lock().sealed.splice(..0, postponed);
        // Update the segment list only after a roll or for a checkpoint.
        if !work.sealed.is_empty() || !work.snapshots.is_empty() {
            self.put_segment_list(end, Offset::ZERO)?;
        }
        self.publish_flushed(end, tail);
        drop(running);
        Ok(len.is_some())
    }

    /// Whether all records are durable.
    pub(crate) fn is_flushed(&self) -> bool {
        self.log_end_offset() <= self.flushed_end_offset() && !self.flush.lock().is_urgent()
    }

    /// What a flush through the journal would copy now: the active segment from the returned position on.
    /// Also returns the state after that flush. `None` if the flush is too large for the journal, or must
    /// sync other files too.
    pub(crate) fn journal_range(&self) -> Option<(Arc<Segment>, u64, FlushedTail)> {
        let journal = self.flush.journal.read().clone()?;
        let unflushed = self.flush.lock();
        let active = self.active_segment();
        // Read the size under the lock that a roll takes, so that a concurrent roll cannot be missed.
        let size = active.size();
        // The name of the segment's file is durable once one of its records is.
        let has_durable_name = self.flushed_end_offset() > active.base_offset();
        if unflushed.is_urgent() || !has_durable_name || self.dir.is_deleted() {
            return None;
        }
        let tail = self.flush.tail.lock().filter(|tail| tail.base_offset == active.base_offset())?;
        let is_small = journal.takes(self.dir.partition.partition, &tail, size);
        is_small.then_some((active, tail.flushed_bytes, FlushedTail { flushed_bytes: size, ..tail }))
    }

    fn begin_flush(&self) -> (Offset, Unflushed, Arc<Segment>) {
        let mut unflushed = self.flush.lock();
        let end = self.log_end_offset();
        let work = std::mem::take(&mut *unflushed);
        let active = self.active_segment();
        (end, work, active)
    }

    /// Syncs the files of a flush, which ends after `len` bytes of `last` if that is given. Returns the sealed segments
    /// whose indexes did not fit on the disk: their records are durable, but the recovery point must stay below them.
    fn sync_all(
        &self,
        work: &Unflushed,
        last: &Segment,
        len: Option<u64>,
    ) -> Result<Vec<Arc<Segment>>, LogError> {
        self.dir.log_dir().check()?;
        for (offset, bytes) in &work.snapshots {
            // Never synced: a snapshot that did not survive, or found no room, only makes recovery start from
            // an older one.
            let path = self.dir.file(&segment_file_name(*offset, FileKind::Snapshot));
            let written = write_file(self.dir.fs(), &path, bytes).describe("write", &path);
            self.dir.note_changed(*offset, FileKind::Snapshot);
            match written {
                Err(error) if error.is_full() => {}
                written => written?,
            }
        }
        if work.epochs_changed {
            let epochs = self.leader_epochs();
            write_epochs(self.dir.fs(), &self.dir.file(LEADER_EPOCH_FILE), &epochs)?;
            self.flush.set_stored_epoch(&epochs);
        }
        if let (Some(created), Some(id)) = (work.created, self.topic_id) {
            let path = self.dir.file(PARTITION_METADATA_FILE);
            let has_list = self.flush.segment_list.lock().is_expected;
            let text = render_topic_id(id, self.dir.partition.partition, has_list);
            let store = if created.is_id_fresh && !has_list { overwrite_file } else { put_file };
            store(self.dir.fs(), &path, text.as_bytes()).describe("replace", &path)?;
        }
        let mut postponed = Vec::new();
        // On a full disk, retention removes segments whose indexes are not written yet.
        for sealed in work.sealed.iter().filter(|sealed| sealed.deletion_number().is_none()) {
            sealed.sync(false)?;
            match sealed.spill_indexes() {
                Ok(()) => sealed.sync(true)?,
                Err(error) if error.is_full() => postponed.push(Arc::clone(sealed)),
                Err(error) => return Err(error.into()),
            }
        }
        match len {
            Some(_) => last.log().sync_up_to(len)?,
            None => last.sync(false)?,
        }
        // The first flush of a segment also makes its file name durable. (Sealed segments that were never
        // flushed are after the flushed end, too.)
        let new_segment = self.flushed_end_offset() <= last.base_offset();
        if new_segment || work.created.is_some() || work.epochs_changed {
            self.dir.sync()?;
        }
        if let Some(created) = work.created {
            self.dir.sync_parent_since(created.parent_syncs)?;
        }
        Ok(postponed)
    }

    /// After a failed flush: on a full disk the work is still to be done, and nothing was lost. Any other
    /// failure ends the directory's service.
    fn give_back(&self, work: Unflushed, error: LogError) -> LogError {
        let error = match error {
            LogError::Storage(error) if !error.is_full() => LogError::Storage(self.dir.log_dir().fail(error)),
            other => other,
        };
        let mut unflushed = self.flush.lock();
        let newer = std::mem::replace(&mut *unflushed, work);
        unflushed.sealed.extend(newer.sealed);
        unflushed.snapshots.extend(newer.snapshots);
        unflushed.epochs_changed |= newer.epochs_changed;
        unflushed.created = unflushed.created.or(newer.created);
        error
    }

    pub(crate) fn publish_flushed(&self, end: Offset, tail: FlushedTail) {
        debug_assert!(end <= self.log_end_offset(), "offsets-in-order: flushed end {end} past the log end");
        let _unflushed = self.flush.lock();
        *self.flush.tail.lock() = Some(tail);
        if end > self.flushed_end_offset() {
            Offsets::store(&self.offsets.flushed_end, end);
        }
        self.flush.flushed.notify_all();
    }
}
