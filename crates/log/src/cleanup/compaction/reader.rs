//! Reads the batches of a segment one after the other for a compaction, and checks each of them.

use klamm_record::{BatchError, BatchHeader, HEADER_LEN, RecordBatch};
use klamm_types::Offset;

use super::{CleaningError, Throttle};
use crate::disk::fs::{LogFile, read_up_to_at};
use crate::error::{Describe as _, ReadError};
use crate::segment::Segment;
use crate::segment::gaps::GapCheck;
use crate::segment::scan::Scanned;

/// The size of one read, unless a batch is larger.
const CHUNK: usize = 1 << 20;
/// The size of one read while only headers are needed.
const SKIP_CHUNK: usize = 16 << 10;

/// Reads the batches of a segment. Stops at a damaged one: a rewritten batch gets a new checksum, which would
/// hide the damage.
pub(super) struct BatchReader<'a> {
    segment: &'a Segment,
    file: &'a dyn LogFile,
    /// The position of the next batch.
    position: u64,
    size: u64,
    buffer: &'a mut Vec<u8>,
    /// The position of the buffer in the file.
    buffer_start: u64,
    /// The next batch does not start below this offset.
    expected: Offset,
    gaps: GapCheck<'a>,
    /// Whether the file was compared with the segment's fingerprint: the stored checksum of its first batch,
    /// which reveals a file of another log.
    is_identified: bool,
}

impl<'a> BatchReader<'a> {
    /// Reads the batches from `position` on, where one starts.
    pub(super) fn new(
        segment: &'a Segment,
        file: &'a dyn LogFile,
        position: u64,
        buffer: &'a mut Vec<u8>,
    ) -> Self {
        buffer.clear();
        let expected = segment.base_offset();
        let gaps = GapCheck::new(segment);
        Self {
            segment,
            file,
            position,
            size: segment.size(),
            buffer,
            buffer_start: position,
            expected,
            gaps,
            is_identified: false,
        }
    }

    /// The next batch, and whether it is the last one of the segment; `None` at the end.
    pub(super) fn next(
        &mut self,
        throttle: &mut dyn Throttle,
    ) -> Result<Option<(RecordBatch<'_>, bool)>, CleaningError> {
        if self.position >= self.size {
            return Ok(None);
        }
        if !std::mem::replace(&mut self.is_identified, true) {
            self.segment.check_fingerprint(self.file)?;
        }
        let position = self.position;
        self.fill(HEADER_LEN, CHUNK, throttle)?;
        let header = BatchHeader::parse(self.at_hand()).map_err(|error| self.corrupt(error))?;
        let scanned = Scanned { position, header };
        if header.base_offset() < self.expected || self.gaps.is_moved(&scanned)? {
            self.segment.condition.suspect();
            return Err(self.segment.displaced(&scanned).into());
        }
        self.expected = header.next_offset();
        self.fill(header.size(), CHUNK, throttle)?;
        self.position += header.size() as u64;
        let start = (position - self.buffer_start) as usize;
        let batch = RecordBatch::parse(&self.buffer[start..]).and_then(|batch| {
            batch.verify_crc()?;
            Ok(batch)
        });
        let path = || self.segment.log().path();
        let batch = batch.inspect_err(|_| self.segment.condition.suspect());
        let batch = batch.map_err(|reason| ReadError::Corrupt { path: path(), position, reason })?;
        Ok(Some((batch, self.position >= self.size)))
    }

    /// Skips batches by their headers, but never the last one of the segment. Their checksums are not
    /// checked, so `skips` may only accept batches that the same run of the cleaner has read before.
    pub(super) fn skip_while(
        &mut self,
        skips: impl Fn(&BatchHeader) -> bool,
        throttle: &mut dyn Throttle,
    ) -> Result<(), CleaningError> {
        while self.position < self.size {
            self.fill(HEADER_LEN, SKIP_CHUNK, throttle)?;
            let header = BatchHeader::parse(self.at_hand()).map_err(|error| self.corrupt(error))?;
            let end = self.position + header.size() as u64;
            if end >= self.size || !skips(&header) {
                break;
            }
            self.position = end;
        }
        Ok(())
    }

    fn at_hand(&self) -> &[u8] {
        self.buffer.get((self.position - self.buffer_start) as usize..).unwrap_or_default()
    }

    fn corrupt(&self, reason: BatchError) -> CleaningError {
        self.segment.condition.suspect();
        ReadError::Corrupt { path: self.segment.log().path(), position: self.position, reason }.into()
    }

    /// Buffers at least `len` bytes from the next batch on, if the segment has that many. Reads `chunk` at
    /// least.
    fn fill(&mut self, len: usize, chunk: usize, throttle: &mut dyn Throttle) -> Result<(), CleaningError> {
        if self.at_hand().len() >= len {
            return Ok(());
        }
        let left = usize::try_from(self.size - self.position).unwrap_or(usize::MAX);
        let wanted = len.max(chunk).min(left);
        throttle.on_bytes(wanted as u64)?;
        self.buffer.resize(wanted, 0);
        let read = read_up_to_at(self.file, self.buffer, self.position);
        self.buffer.truncate(read.describe_with("read", || self.segment.log().path())?);
        self.buffer_start = self.position;
        Ok(())
    }
}
