//! Rebuilds the transaction indexes and the producer state from the batches, after damage to an index and
//! after a repair. While damage may hide a marker, `read_committed` reads fail.

use std::sync::Arc;

use klamm_types::Offset;

use crate::cleanup::compaction::CleaningError;
use crate::disk::log_dir::OffsetKind;
use crate::error::{LogError, ReadError};
use crate::log::Log;
use crate::producers::Producers;
use crate::producers::replay::{ReplayStart, Replayed, replay_producers};
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::recovery::names::snapshots;
use crate::segment::index::AbortedTxn;
use crate::segment::{Segment, floor_segment};

impl LogReader {
    /// Fails if damage may hide the result of a transaction with records at `offset` or later.
    pub(crate) fn check_transactions(&self, offset: Offset) -> Result<(), ReadError> {
        let incomplete =
            self.damage.incomplete_from().map(|start| DamagedRange { start, end: self.log_end_offset() });
        match self.damage.find(|range| range.end > offset).or(incomplete) {
            Some(range) => Err(ReadError::Damaged { offset, range }),
            None => Ok(()),
        }
    }
}

impl Log {
    /// The producer snapshots from which batches at `offset` and later can be replayed.
    pub(crate) fn snapshots_for(&self, offset: Offset) -> Result<Vec<Offset>, LogError> {
        // Compaction may have removed the marker of a transaction that is open in an earlier snapshot.
        let cleaned = self.dir.log_dir().offset_in(OffsetKind::Cleaned, self.partition());
        let mut usable = snapshots(&self.dir)?;
        usable.retain(|snapshot| (cleaned..=offset).contains(snapshot));
        Ok(usable)
    }

    /// The transactions that are aborted in `segments` after the newest of `snapshots`.
    pub(super) fn replay_aborted(
        &self,
        segments: &[Arc<Segment>],
        snapshots: Vec<Offset>,
        producers: &mut Producers,
    ) -> Result<(Vec<AbortedTxn>, Replayed), LogError> {
        let mut aborted = Vec::new();
        let start = ReplayStart { snapshots, log_start: segments[0].base_offset() };
        let replayed = replay_producers(&self.dir, segments, producers, start, |_, txn| {
            aborted.push(txn);
            Ok(())
        })?;
        Ok((aborted, replayed))
    }

    /// Rebuilds the transaction index of `segment` from the batches.
    pub(super) fn rebuild_txn_index(&self, segment: &Arc<Segment>) -> Result<(), CleaningError> {
        let _writer = self.writer();
        let segments = self.segments();
        let at =
            segments.iter().position(|other| Arc::ptr_eq(other, segment)).ok_or(CleaningError::Changed)?;
        let snapshots = self.snapshots_for(segment.base_offset())?;
        let (aborted, replayed) =
            self.replay_aborted(&segments[..=at], snapshots, &mut Producers::new(usize::MAX))?;
        self.note_skipped(&replayed);
        if !replayed.damage.is_empty() || self.is_damaged_in(replayed.from, segment.base_offset()) {
            self.note_replay(replayed.from);
        }
        let _running = self.flush.exclude();
        Ok(self.distribute_txns(&segments[at..=at], &aborted)?)
    }

    /// Writes each transaction of `aborted` to the index of the segment that has its marker.
    pub(super) fn distribute_txns(
        &self,
        segments: &[Arc<Segment>],
        aborted: &[AbortedTxn],
    ) -> Result<(), LogError> {
        let first_in =
            |segment: &Arc<Segment>| aborted.partition_point(|txn| txn.last_offset < segment.base_offset());
        for (i, segment) in segments.iter().enumerate() {
            let entries = &aborted[first_in(segment)..segments.get(i + 1).map_or(aborted.len(), first_in)];
            if segment.sound_txns()?.as_deref() != Some(entries) {
                self.dir
                    .log_dir()
                    .fail_on_disk_error(segment.replace_txns(entries).map_err(LogError::from))?;
            }
        }
        Ok(self.dir.sync()?)
    }

    /// Replays the producers again if they were replayed across damage that is repaired now.
    pub(super) fn complete_producers(&self) -> Result<(), LogError> {
        let Some(incomplete_from) = self.damage.incomplete_from() else { return Ok(()) };
        let mut writer = self.writer();
        if self.is_damaged_in(incomplete_from, self.log_end_offset()) || self.dir.is_deleted() {
            return Ok(());
        }
        let running = self.flush.exclude();
        self.flush.lock().snapshots.retain(|(snapshot, _)| *snapshot <= incomplete_from);
        self.remove_snapshots(|snapshot| snapshot > incomplete_from)?;
        writer.state.stray_snapshot =
            writer.state.stray_snapshot.filter(|snapshot| *snapshot <= incomplete_from);
        let segments = self.segments();
        let first = floor_segment(&segments, incomplete_from);
        let snapshots = self.snapshots_for(segments[first].base_offset())?;
        let mut producers = writer.state.producers.cleared();
        let (aborted, replayed) = self.replay_aborted(&segments, snapshots, &mut producers)?;
        self.note_skipped(&replayed);
        if self.is_damaged_in(replayed.from, self.log_end_offset()) {
            self.note_replay(replayed.from);
            return Ok(());
        }
        self.distribute_txns(&segments[first..], &aborted)?;
        producers.on_high_watermark(self.high_watermark());
        writer.state.producers = producers;
        writer.publish_first_unstable();
        // The next checkpoint writes a new snapshot.
        writer.state.bytes_since_checkpoint += 1;
        self.damage.mark_complete();
        drop(running);
        Ok(())
    }
}
