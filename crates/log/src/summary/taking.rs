//! Takes the summary of an idle log.

use klamm_types::{LeaderEpochCache, Offset};

use super::content::{Active, Content, Epochs};
use super::kept::{KeptSummary, LogSummary, LogVersion};
use crate::damage::segment_list::SegmentList;
use crate::disk::checkpoint::{LEADER_EPOCH_FILE, read_epochs};
use crate::disk::names::FileKind;
use crate::error::{Describe as _, LogError, StorageError};
use crate::log::Log;
use crate::producers::snapshot;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::write::writer::LogWriter;

impl Log {
    /// Checkpoints the log, takes its [summary](Self::summary), and closes its files. A log that is changing or
    /// damaged gets no summary.
    pub fn summarize(&self) -> Result<(), LogError> {
        self.checkpoint()?;
        let kept = self.keep_summary();
        self.release().and(kept)
    }

    fn keep_summary(&self) -> Result<(), LogError> {
        let mut writer = self.writer();
        if !writer.is_at_rest() || self.rewriting.is_locked() {
            return Ok(());
        }
        writer.settle_swap()?;
        let active = self.active_segment();
        active.spill_used_indexes()?;
        let version = self.version();
        drop(writer);
        self.store_segment_list()?;
        sync_used_indexes(&active)?;
        let Some(_rewriting) = self.rewriting.try_lock() else { return Ok(()) };
        let writer = self.writer();
        let Some(_running) = self.flush.try_exclude() else { return Ok(()) };
        if self.version() == version && writer.is_at_rest() {
            let summary = writer.take_summary()?;
            *self.summary.lock() = Some(KeptSummary { version, summary });
        }
        Ok(())
    }

    /// The summary of the log as it is now, if it has one.
    pub fn summary(&self) -> Option<LogSummary> {
        self.summary.lock().as_ref().filter(|kept| kept.version == self.version())?.summary.clone()
    }

    /// Whether the log has changed since the last attempt to take its summary.
    pub(crate) fn is_summary_due(&self) -> bool {
        self.summary.lock().as_ref().is_none_or(|kept| kept.version != self.version())
    }
}

/// Recovery checks the indexes of the active segment, and opening from a summary does not. So they must be
/// durable, which a checkpoint leaves out for the offset index.
fn sync_used_indexes(active: &Segment) -> Result<(), StorageError> {
    let indexes = [
        (active.offsets.len()?, active.offsets.file()),
        (active.times.len()?, active.times.file()),
        (active.txns.len()?, active.txns.file()),
    ];
    for (_, file) in indexes.into_iter().filter(|(entries, _)| *entries > 0) {
        // A process that was killed may have written it.
        file.mark_dirty();
        file.sync()?;
    }
    Ok(())
}

impl LogReader {
    pub(super) fn version(&self) -> LogVersion {
        LogVersion {
            log_start: self.log_start_offset(),
            log_end: self.log_end_offset(),
            file_changes: self.dir.changes(),
        }
    }
}

impl LogWriter<'_> {
    /// Whether recovery would have nothing to do.
    fn is_at_rest(&self) -> bool {
        let is_checkpointed = self.recovery_point() == self.log_end_offset() && self.flush.lock().is_blank();
        let is_deleting = self.dir.is_deleted() || !self.state.deleted.is_empty();
        is_checkpointed && !is_deleting && !self.needs_repair() && !self.has_suspects()
    }

    /// `None` if the files are not as the log expects them, so that a start must look at them. The caller must
    /// keep flushes, compaction and repair out.
    fn take_summary(&self) -> Result<Option<LogSummary>, LogError> {
        let path = self.dir.path();
        // The stamp is taken first, so that a file that changes after its check makes the summary invalid.
        let stamp = self.dir.fs().stamp(&path).describe("list", &path)?;
        let (Some(stamp), Some(topic_id)) = (stamp, self.topic_id) else { return Ok(None) };
        let list = self.flush.segment_list.lock();
        if !self.flusher().is_list_current(&list)? || !self.has_expected_segments()? {
            return Ok(None);
        }
        let Some(epochs) = self.stored_epochs()? else { return Ok(None) };
        let segment_list = list.content.as_deref().map(SegmentList::render);
        let content = Content {
            stamp: stamp.0,
            topic_id: topic_id.0,
            log_start: self.log_start_offset().0,
            log_end: self.log_end_offset().0,
            active: Active::of(&self.active_segment(), &self.state.active),
            epochs: Epochs::of(&epochs),
            segment_list: segment_list.as_deref(),
            is_list_expected: list.is_expected,
            stray_snapshot: self.state.stray_snapshot.map(|offset| offset.0),
            producers: &snapshot::encode(&self.state.producers),
        };
        Ok(content.encode())
    }

    /// Whether the directory has the segments of the log, each with its size.
    fn has_expected_segments(&self) -> Result<bool, StorageError> {
        let own: Vec<_> = self.segments().iter().map(|one| (one.base_offset(), one.size())).collect();
        let path = self.dir.path();
        let entries = self.dir.fs().list(&path).describe("list", &path)?;
        let as_segment = |name: &str, len| match FileKind::parse_name(name)? {
            (base_offset, FileKind::Log) => Some((base_offset, len)),
            _ => None,
        };
        let found: Vec<_> =
            entries.iter().filter_map(|entry| as_segment(&entry.name, entry.stat.len)).collect();
        // A new log has no segment file until its first append.
        let is_new = found.is_empty() && own == [(Offset::ZERO, 0)];
        Ok(found == own || is_new)
    }

    /// The leader epochs in the log's file; `None` if they differ from those of the batches.
    ///
    /// Those in memory would not do: a truncation must know whether the file has an epoch without batches.
    fn stored_epochs(&self) -> Result<Option<LeaderEpochCache>, LogError> {
        let mut stored = match read_epochs(self.dir.fs(), &self.dir.file(LEADER_EPOCH_FILE)) {
            Err(LogError::Damaged { .. }) => return Ok(None),
            read => read?,
        };
        stored.truncate_from_start(self.log_start_offset());
        let end = self.log_end_offset();
        let with_batches = |mut epochs: LeaderEpochCache| {
            epochs.truncate_from_start(self.log_start_offset());
            epochs.truncate_from_end(end);
            epochs
        };
        let is_within = stored.latest().is_none_or(|latest| latest.start_offset <= end);
        let agrees = with_batches(stored.clone()) == with_batches(self.leader_epochs());
        Ok((is_within && agrees).then_some(stored))
    }
}
