//! The exclusive right to change a log.

use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::MutexGuard;

use crate::disk::names::Ending;
use crate::error::{AppendError, StorageError};
use crate::flush::state::FlushState;
use crate::producers::Producers;
use crate::read::offsets::Offsets;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::write::active_segment::ActiveSegment;

/// A log whose writer's lock is held. It appends ([`append`](crate::write::append)), rolls
/// ([`roll`](crate::write::roll)), truncates ([`truncate`](crate::write::truncate)) and removes segments
/// ([`retention`](crate::cleanup::retention)), and publishes the results to the [`LogReader`] that it
/// dereferences to.
pub(crate) struct LogWriter<'a> {
    pub(crate) reader: &'a LogReader,
    pub(crate) flush: &'a FlushState,
    pub(crate) state: MutexGuard<'a, WriterState>,
    /// `None` for an [appender](crate::Log::appender).
    pub(crate) _changing: Option<MutexGuard<'a, ()>>,
    pub(crate) _watched: klamm_os::Operation,
}

impl Deref for LogWriter<'_> {
    type Target = LogReader;

    fn deref(&self) -> &LogReader {
        self.reader
    }
}

/// What only the writer knows. Every change of the log locks it.
#[derive(Debug)]
pub(crate) struct WriterState {
    pub(crate) producers: Producers,
    pub(crate) active: ActiveSegment,
    /// Segments that were renamed to `*.deleted`, and when they may be removed.
    pub(crate) deleted: Vec<(Timestamp, Arc<Segment>)>,
    /// Bytes appended since the last checkpoint.
    pub(crate) bytes_since_checkpoint: u64,
    /// Compaction has renamed files since the directory was last synced.
    pub(crate) has_unsynced_swap: bool,
    /// The offset of the newest producer snapshot file that does not belong to a segment's start.
    pub(crate) stray_snapshot: Option<Offset>,
    /// The newest leader epoch has no batch yet and is not in any file.
    pub(crate) has_silent_epoch: bool,
}

impl LogWriter<'_> {
    /// Runs `work`, which waits for the disk, and lets only [appenders](crate::Log::appender) change the log meanwhile.
    /// They may roll it and raise its log start.
    pub(crate) fn beside_appends<T>(&mut self, work: impl FnOnce() -> T) -> T {
        MutexGuard::unlocked(&mut self.state, work)
    }

    /// Takes the files of a segment out of the log: they are removed later, so that readers have time to
    /// finish. Another segment of the same base offset may still wait for that.
    pub(crate) fn delete_segment(
        &mut self,
        segment: &Arc<Segment>,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        self.flush.release_from_journal(segment)?;
        self.delete_released_segment(segment, now)
    }

    /// Like [`delete_segment`](Self::delete_segment), for a segment that has no bytes in the journal.
    pub(crate) fn delete_released_segment(
        &mut self,
        segment: &Arc<Segment>,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        let same =
            self.state.deleted.iter().filter(|(_, other)| other.base_offset() == segment.base_offset());
        let newest = same.filter_map(|(_, other)| other.deletion_number()).max();
        segment.rename(Ending::Deleted(newest.map_or(0, |number| number + 1)))?;
        self.state.deleted.push((now, Arc::clone(segment)));
        Ok(())
    }

    pub(crate) fn publish_first_unstable(&self) {
        let producers = &self.state.producers;
        let start = self.log_start_offset();
        let mut unstable = producers.first_unstable_offset(Offset::ZERO);
        // No coordinator ends a mirrored transaction. The leader that stopped the mirror has not aborted one whose records
        // were all deleted before that replica copied the log.
        if unstable.is_some_and(|first| first < start) && self.config().mirror.is_stopped() {
            unstable = producers.first_unstable_offset(start);
        }
        self.offsets
            .first_unstable
            .store(unstable.map_or(Offsets::STABLE, |first| first.0), Ordering::Release);
    }

    /// Records the epoch of a batch written at `base`. If it is the first batch of its epoch, the next flush
    /// of the log's own files writes the epoch file.
    pub(crate) fn note_epoch_of_batch(&mut self, epoch: LeaderEpoch, base: Offset) {
        let is_new = self.epochs.write().assign(epoch, base);
        if is_new | std::mem::take(&mut self.state.has_silent_epoch) {
            self.flush.lock().epochs_changed = true;
        }
    }

    /// A full disk fails only this append, and a file that was removed only this log. Any other write error takes
    /// the directory out of service.
    pub(crate) fn write_error(&self, error: StorageError) -> AppendError {
        if error.verb != "truncate" && error.is_full() {
            return AppendError::Full(error);
        }
        if error.verb == "open" && error.source.kind() == io::ErrorKind::NotFound {
            return AppendError::Storage(error);
        }
        AppendError::Storage(self.dir.log_dir().fail(error))
    }

    /// If the disk has no space for an index, it stays in memory and is written later.
    pub(crate) fn tolerate_full(&self, result: Result<(), StorageError>) -> Result<(), AppendError> {
        match result {
            Err(error) if error.is_full() => Ok(()),
            Err(error) => Err(AppendError::Storage(self.dir.log_dir().fail(error))),
            Ok(()) => Ok(()),
        }
    }

    /// Publishes a new list of segments to readers.
    pub(crate) fn publish_segments(&self, segments: Vec<Arc<Segment>>) {
        assert!(!segments.is_empty(), "a log has an active segment");
        debug_assert!(segments.is_sorted_by_key(|segment| segment.base_offset()));
        // The segment may be sealed or removed, and the periodic work drops only the copies of the active one.
        self.active_segment().recent.clear();
        *self.reader.segments.write() = segments.into();
    }

    /// Asserts `offsets-in-order`.
    pub(crate) fn check_invariants(&self) {
        let (start, hw, end) = (self.log_start_offset(), self.high_watermark(), self.log_end_offset());
        debug_assert!(
            start <= hw && hw <= end,
            "offsets-in-order: log start {start}, high watermark {hw}, log end {end}"
        );
        let flushed = self.flushed_end_offset();
        debug_assert!(flushed <= end, "offsets-in-order: flushed end {flushed}, log end {end}");
        let recovery_point = self.recovery_point();
        debug_assert!(recovery_point <= flushed, "recovery point {recovery_point}, flushed end {flushed}");
    }
}
