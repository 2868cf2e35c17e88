//! Computes the leader epochs and producers that a log had at one of its offsets, its [`CutState`]. They are
//! needed wherever the earlier batches will be absent: in an uploaded segment, after local retention, and on
//! a follower that skips the records in the object store.

use std::io;
use std::sync::Arc;

use klamm_types::Offset;

use super::local_start::LocalStart;
use super::{CutState, ExportError};
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError, ReadError};
use crate::log::Log;
use crate::producers::replay::replay_batch;
use crate::producers::{Producers, snapshot};
use crate::read::offsets::DamagedRange;
use crate::segment::scan::BatchScanner;
use crate::segment::{Segment, floor_segment};

impl Log {
    /// The state at `offset`, which must be the start of a local segment or the end of a local batch. At a
    /// roll this reads one file; elsewhere it also reads the batches since the last producer snapshot.
    /// Appends do not wait.
    pub fn state_at(&self, offset: Offset) -> Result<CutState, ExportError> {
        self.dir.log_dir().check().map_err(ReadError::from)?;
        let truncations = self.truncations();
        let log_end_offset = self.log_end_offset();
        let epochs = self.leader_epochs();
        let segments = self.segments();
        if offset < segments[0].base_offset() || offset > log_end_offset {
            self.check_local(offset)?;
            let log_start_offset = self.log_start_offset();
            return Err(ReadError::OutOfRange { offset, log_start_offset, log_end_offset }.into());
        }
        let mut producers = Producers::new(usize::MAX);
        let from = self.load_producers(&segments, offset, &mut producers)?;
        // Snapshots after this offset lack the batches that damage hides.
        if let Some(start) = self.damage.incomplete_from().filter(|start| *start < offset) {
            return Err(ReadError::Damaged { offset, range: DamagedRange { start, end: offset } }.into());
        }
        if from < offset {
            self.check_no_damage_in(from, Offset(offset.0 - 1))?;
            for segment in &segments[floor_segment(&segments, from)..] {
                if segment.base_offset() < offset {
                    replay_segment(segment, from, offset, &mut producers)?;
                }
            }
        }
        // Replicas differ in which markers they knew to be committed; the state is only taken at committed
        // offsets, so all markers before `offset` count as committed.
        producers.on_high_watermark(offset);
        match self.truncations() == truncations {
            true => Ok(CutState::new(offset, epochs, &producers)),
            false => Err(ExportError::Changed),
        }
    }

    /// Loads the newest producer snapshot at or below `offset`. Returns the offset from which batches must be
    /// replayed.
    fn load_producers(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        producers: &mut Producers,
    ) -> Result<Offset, LogError> {
        let first = segments[0].base_offset();
        for at in self.snapshots_for(offset)?.into_iter().rev().take_while(|at| *at >= first) {
            let path = self.dir.file(&segment_file_name(at, FileKind::Snapshot));
            match snapshot::read(producers, self.dir.fs(), &path) {
                Ok(()) => return Ok(at),
                // A flush may be writing it, or a checkpoint may have removed it.
                Err(LogError::Damaged { .. }) => {}
                Err(LogError::Storage(error)) if error.source.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        producers.clear();
        LocalStart::load_producers(&self.dir, first, producers)?;
        Ok(first)
    }
}

/// Replays the batches of `segment` in `from..end`.
fn replay_segment(
    segment: &Segment,
    from: Offset,
    end: Offset,
    producers: &mut Producers,
) -> Result<(), ExportError> {
    let size = segment.size();
    let Some(first) = segment.locate(from, size)? else { return Ok(()) };
    let file = segment.open_log().map_err(ReadError::from)?;
    let mut scanner = BatchScanner::new(file.as_ref(), first.position, size, BatchScanner::BULK_BUFFER);
    while let Some(batch) = scanner.next().map_err(|error| segment.read_error(error))? {
        let header = &batch.header;
        if header.base_offset() >= end {
            break;
        }
        if header.next_offset() > end {
            return Err(ExportError::InsideBatch { offset: end });
        }
        scanner.verify_crc(&batch).map_err(|error| segment.read_error(error))?;
        if header.base_offset() >= from && header.has_producer_id() {
            let replayed = replay_batch(producers, &batch, file.as_ref());
            replayed.describe_with("read", || segment.log().path()).map_err(ReadError::from)?;
        }
    }
    Ok(())
}
