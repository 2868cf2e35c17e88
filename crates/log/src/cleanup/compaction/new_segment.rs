//! Writes a segment beside the log, which later replaces old ones. Compaction and repair both use it.

use std::io::IoSlice;
use std::sync::Arc;

use klamm_record::BatchHeader;
use klamm_types::{Offset, Timestamp};

use super::reader::BatchReader;
use super::{CleaningError, Throttle};
use crate::error::LogError;
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::indexing::{index_batch, seal_times};
use crate::write::active_segment::ActiveSegment;

/// The size of one write, which is synced before the next. The flushes of producers wait for what the disk
/// has queued, so a long write at the end, or writeback in the background, would delay them by tens of
/// milliseconds.
const CHUNK: usize = 256 << 10;

/// A segment that is being written and is not yet part of the log.
pub(crate) struct NewSegment<'l> {
    log: &'l Log,
    segment: Arc<Segment>,
    active: ActiveSegment,
    /// Bytes that are not written yet.
    buffer: Vec<u8>,
    index_interval: u64,
}

impl<'l> NewSegment<'l> {
    pub(crate) fn create(log: &'l Log, base_offset: Offset, now: Timestamp) -> Self {
        Self {
            log,
            segment: Segment::create_cleaned(&log.dir, base_offset),
            active: ActiveSegment::new(now),
            buffer: Vec::with_capacity(CHUNK),
            index_interval: u64::from(log.config().index_interval_bytes),
        }
    }

    pub(crate) fn push(&mut self, batch: &[u8], throttle: &mut dyn Throttle) -> Result<(), CleaningError> {
        let header = BatchHeader::parse(batch).map_err(CleaningError::Written)?;
        let position = self.segment.size() + self.buffer.len() as u64;
        let indexed = index_batch(&self.segment, &mut self.active, &header, position, self.index_interval);
        self.fail_on_disk_error(indexed)?;
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= CHUNK {
            let len = self.buffer.len() as u64;
            self.write()?;
            self.fail_on_disk_error(self.segment.log().sync())?;
            throttle.on_bytes(len)?;
        }
        Ok(())
    }

    /// Appends the batches that come before `end` in another segment, as they are.
    pub(super) fn copy(
        &mut self,
        from: &Segment,
        end: Offset,
        throttle: &mut dyn Throttle,
    ) -> Result<(), CleaningError> {
        let file = from.open_log()?;
        let mut buffer = Vec::new();
        let mut reader = BatchReader::new(from, file.as_ref(), 0, &mut buffer);
        while let Some((batch, _)) = reader.next(throttle)?
            && batch.base_offset() < end
        {
            self.push(batch.bytes(), throttle)?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), CleaningError> {
        let len = self.buffer.len() as u64;
        self.fail_on_disk_error(self.log.dir.log_dir().take_room(len))?;
        self.fail_on_disk_error(self.segment.write(&mut [IoSlice::new(&self.buffer)]))?;
        self.segment.publish_size(self.segment.size() + len);
        self.buffer.clear();
        Ok(())
    }

    /// Syncs the segment's files, but not the directory.
    pub(crate) fn finish(mut self) -> Result<Arc<Segment>, CleaningError> {
        let finished = self.try_finish();
        match finished {
            Ok(()) => Ok(self.segment),
            Err(error) => {
                self.discard();
                Err(error)
            }
        }
    }

    fn try_finish(&mut self) -> Result<(), CleaningError> {
        self.write()?;
        self.log.dir.log_dir().fail_on_disk_error(seal_times(&self.segment, &self.active))?;
        self.fail_on_disk_error(self.segment.spill_indexes())?;
        self.fail_on_disk_error(self.segment.sync(true))
    }

    /// Removes the files. Errors are ignored: leftover files are removed at the next start, or overwritten by
    /// the next pass.
    pub(crate) fn discard(self) {
        let _ = self.segment.remove_files();
    }

    /// Takes the directory out of service if the disk fails, but not if it is full.
    fn fail_on_disk_error<T>(
        &self,
        result: Result<T, crate::error::StorageError>,
    ) -> Result<T, CleaningError> {
        Ok(self.log.dir.log_dir().fail_on_disk_error(result.map_err(LogError::from))?)
    }
}
