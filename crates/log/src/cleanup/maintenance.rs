//! The work on one log between its appends: checkpoints, closing the files of an idle log, and the last steps
//! before a shutdown or a deletion. The [manager](crate::LogManager) decides when each is due.
//!
//! A *checkpoint* flushes the log and advances its recovery point. It may write a producer snapshot at the
//! log end. That snapshot is *stray*, because no segment starts there, and the next checkpoint removes it.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use klamm_types::{Offset, Timestamp};

use crate::disk::fs::write_file;
use crate::disk::log_dir::OffsetKind;
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError, StorageError};
use crate::log::Log;
use crate::producers::snapshot;
use crate::read::offsets::Offsets;

impl Log {
    /// Flushes, and advances the recovery point to the flushed end. Leader epochs, aborted transactions and
    /// the time index below it are then durable as well, because recovery could not detect that some of them
    /// are missing. Returns the recovery point, which the caller writes to the directory's checkpoint.
    ///
    /// Also writes data that speeds up recovery, without syncing it: a producer snapshot, and the entries of
    /// the active segment's offset index that were in memory. If a crash loses them, recovery reads more.
    pub fn checkpoint(&self) -> Result<Offset, LogError> {
        self.dir.log_dir().check()?;
        if self.dir.is_deleted() {
            return Ok(self.recovery_point());
        }
        let mut writer = self.writer();
        let end = self.log_end_offset();
        if end == self.recovery_point() && writer.state.bytes_since_checkpoint == 0 {
            drop(writer);
            // A log that never had a record need not survive: it is created again if it is missing.
            if end > Offset::ZERO || !self.flush.lock().is_blank() {
                self.flush()?;
            }
            return Ok(self.recovery_point());
        }
        let active = self.active_segment();
        // Appends to a removed file succeed while it is open, but are gone after a restart.
        if active.log().exists().is_ok_and(|exists| !exists) {
            active.condition.suspect();
        }
        let is_unindexed = match active.spill_for_checkpoint() {
            Ok(entries) => entries == 0,
            // The indexes did not fit on the disk: the records are flushed, but the recovery point stays.
            Err(error) if error.is_full() => {
                drop(writer);
                self.flush()?;
                return Ok(self.recovery_point());
            }
            Err(error) => return Err(self.dir.log_dir().fail(error).into()),
        };
        // Recovery reads a single segment without index entries in full: only producers need a snapshot.
        let is_small = is_unindexed && active.base_offset() == Offset::ZERO;
        let before = writer.state.stray_snapshot;
        let needs_no_snapshot = is_small && before.is_none() && writer.state.producers.is_empty();
        writer.state.bytes_since_checkpoint = 0;
        let truncations = self.truncations();
        if !needs_no_snapshot {
            writer.state.stray_snapshot = Some(end);
            let bytes = snapshot::encode(&writer.state.producers);
            self.flush.lock().add_snapshot(end, bytes.into());
        }
        drop(writer);
        self.flush()?;
        if needs_no_snapshot {
            // A flush updates the file `segment-list` only together with a snapshot or a roll.
            self.store_segment_list()?;
        }
        if !self.flush.lock().sealed.is_empty() {
            // The disk had no room for an index of a sealed segment (or one was sealed just now): recovery
            // must still look there.
            return Ok(self.recovery_point());
        }
        for index in [active.txns.file(), active.times.file()] {
            index.sync()?;
        }
        if active.txns.file().take_created() | active.times.file().take_created() {
            self.dir.sync()?;
        }
        let mut writer = self.writer();
        if self.truncations() != truncations {
            // A truncation happened meanwhile, so what was just synced may have been replaced by newer,
            // unsynced data.
            return Ok(self.recovery_point());
        }
        let point = end.min(self.flushed_end_offset()).max(self.recovery_point());
        Offsets::store(&self.offsets.recovery_point, point);
        writer.beside_appends(|| self.remove_stray_snapshot(before.filter(|before| *before < end)))?;
        Ok(point)
    }

    /// What a checkpoint of the log directory should say about this log.
    pub(crate) fn checkpoint_entry(&self, kind: OffsetKind) -> Offset {
        match kind {
            OffsetKind::RecoveryPoint => self.recovery_point(),
            OffsetKind::HighWatermark => self.high_watermark(),
            OffsetKind::LogStart => self.log_start_offset(),
            OffsetKind::Fingerprint => self.fingerprint_entry().unwrap_or(Offset::ZERO),
            OffsetKind::Cleaned => self.log_dir().offset_in(kind, self.partition()),
            OffsetKind::FlushedEnd => self.flushed_end_entry().unwrap_or(Offset::ZERO),
        }
    }

    /// The end of the committed and flushed batches, if the stored recovery point does not cover them. Uncommitted
    /// ones are left out, so that an ordinary truncation need not write the checkpoint.
    pub(crate) fn flushed_end_entry(&self) -> Option<Offset> {
        let end = self.flushed_end_offset().min(self.high_watermark());
        let recovery_point = self.log_dir().offset_in(OffsetKind::RecoveryPoint, self.partition());
        // Read the log start last. A log that restarts at a later offset publishes it first, before anything is durable.
        (end > recovery_point && end > self.log_start_offset()).then_some(end)
    }

    /// The bytes that were appended since the last checkpoint. A recovery would have to read them.
    pub fn bytes_since_checkpoint(&self) -> u64 {
        self.writer().state.bytes_since_checkpoint
    }

    /// Removes the snapshot of an earlier checkpoint, unless a segment starts there.
    fn remove_stray_snapshot(&self, offset: Option<Offset>) -> Result<(), LogError> {
        let Some(offset) = offset else { return Ok(()) };
        if self.segments().iter().any(|segment| segment.base_offset() == offset) {
            return Ok(());
        }
        Ok(self.dir.log_dir().fail_on_error(self.dir.remove_snapshot(offset))?)
    }

    /// Whether nothing was appended for `idle_after_ms`.
    pub fn is_idle(&self, now: Timestamp, idle_after_ms: i64) -> bool {
        now.millis_since(Timestamp(self.offsets.last_append.load(Ordering::Relaxed))) >= idle_after_ms
    }

    /// Whether the log has files or buffers to release.
    pub(crate) fn has_open_files(&self) -> bool {
        self.segments().iter().any(|segment| segment.has_open_files())
    }

    /// Renames the log's directory so that it is no longer opened as a log.
    pub(crate) fn mark_deleted(&self, name: &str) -> Result<PathBuf, StorageError> {
        let _writer = self.writer();
        let _running = self.flush.exclude();
        self.segments().iter().try_for_each(|segment| self.flush.release_from_journal(segment))?;
        self.dir.rename(name)?;
        Ok(self.dir.path().to_path_buf())
    }

    /// Releases the resources of an idle log: closes its files, once their content is durable, and writes out
    /// what its indexes keep in memory. Everything opens again at its next use.
    pub fn release(&self) -> Result<(), LogError> {
        self.checkpoint()?;
        let _writer = self.writer();
        for segment in self.segments().iter() {
            segment.close_files();
        }
        Ok(())
    }
}

/// Writes the empty indexes and the snapshot that checkpoints and recovery have left out, without syncing
/// them. Only Kafka expects them after a clean shutdown. The log must be checkpointed, and must not be used
/// afterwards.
pub(crate) fn write_optional_files(log: &Log) -> Result<(), StorageError> {
    let writer = log.writer();
    let active = log.active_segment();
    if !active.log().exists()? {
        return Ok(());
    }
    let spilled = active.spill_indexes();
    active.close_files();
    spilled?;
    if active.base_offset() > Offset::ZERO || active.size() == 0 || writer.state.stray_snapshot.is_some() {
        return Ok(());
    }
    let path = log.dir.file(&segment_file_name(log.log_end_offset(), FileKind::Snapshot));
    write_file(log.dir.fs(), &path, &snapshot::encode(&writer.state.producers)).describe("write", &path)
}
