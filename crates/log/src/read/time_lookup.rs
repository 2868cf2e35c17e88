//! Finding records by their timestamps.

use std::cmp::Reverse;

use klamm_record::RecordBatch;
use klamm_types::{Offset, Timestamp};

use crate::damage::GapCheck;
use crate::error::{Describe as _, ReadError};
use crate::read::TimestampedOffset;
use crate::read::reader::LogReader;
use crate::segment::Segment;
use crate::segment::scan::{BatchScanner, Scanned, read_batch};

/// The maximum decompressed size of a batch whose timestamps are read; a larger one counts as corrupt.
const DECOMPRESSED_BYTES_MAX: u64 = 1 << 31;

impl LogReader {
    /// The first record at or after the log start whose timestamp is `target` or later. `None` if there is none.
    ///
    /// # Errors
    /// [`ReadError::Remote`] if the log has remote offsets. Search the object store up to the local start in the error,
    /// and go on with [`offset_for_timestamp_from`](Self::offset_for_timestamp_from).
    pub fn offset_for_timestamp(&self, target: Timestamp) -> Result<Option<TimestampedOffset>, ReadError> {
        self.offset_for_timestamp_from(target, Offset::ZERO)
    }

    /// Like [`offset_for_timestamp`](Self::offset_for_timestamp), among the records from `start` on. Fails in the same
    /// way if `start` is remote.
    pub fn offset_for_timestamp_from(
        &self,
        target: Timestamp,
        start: Offset,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.dir.log_dir().check()?;
        let start = start.max(self.log_start_offset());
        let segments = self.segments();
        self.check_local(start)?;
        for segment in segments.iter() {
            if segment.max_timestamp()?.timestamp < target {
                continue;
            }
            let from = segment.time_floor(target)?;
            let wanted = |timestamp: Timestamp| timestamp >= target;
            let found = match first_record(segment, from, start, wanted)? {
                // The index entry may have been too far ahead: retry from the segment's start.
                None if from > segment.base_offset() => {
                    first_record(segment, segment.base_offset(), start, wanted)?
                }
                found => found,
            };
            if let Some(found) = found {
                self.check_record_before(found.offset)?;
                return Ok(Some(found));
            }
        }
        self.check_record_before(self.log_end_offset())?;
        Ok(None)
    }

    /// Fails if the record before `offset` is damaged, since it may be the one that a look-up should find.
    fn check_record_before(&self, offset: Offset) -> Result<(), ReadError> {
        match offset > self.local_start_offset() {
            true => self.check_damage(Offset(offset.0 - 1)),
            false => Ok(()),
        }
    }

    /// The record with the largest timestamp; of several, the first. `None` if no record has a timestamp.
    ///
    /// # Errors
    /// [`ReadError::Remote`] if the log has remote offsets.
    pub fn max_timestamp_offset(&self) -> Result<Option<TimestampedOffset>, ReadError> {
        self.max_timestamp_offset_from(Offset::ZERO)
    }

    /// Like [`max_timestamp_offset`](Self::max_timestamp_offset), among the records from `start` on. Fails in the
    /// same way if `start` is remote.
    pub fn max_timestamp_offset_from(&self, start: Offset) -> Result<Option<TimestampedOffset>, ReadError> {
        self.dir.log_dir().check()?;
        let start = start.max(self.log_start_offset());
        let segments = self.segments();
        self.check_local(start)?;
        let mut newest = Vec::with_capacity(segments.len());
        for segment in segments.iter() {
            newest.push((segment.max_timestamp()?, segment));
        }
        newest.retain(|(max, _)| max.timestamp.0 >= 0);
        newest.sort_by_key(|(max, _)| Reverse(max.timestamp));
        // Compaction leaves segments that have a timestamp and no record.
        for (max, segment) in newest {
            let found = first_record(segment, max.offset, start, |t| t >= max.timestamp)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

/// The first record at or after `start` whose timestamp satisfies `wanted`, in the batches from the one that contains
/// `from` on.
fn first_record(
    segment: &Segment,
    from: Offset,
    start: Offset,
    wanted: impl Fn(Timestamp) -> bool,
) -> Result<Option<TimestampedOffset>, ReadError> {
    let size = segment.size();
    let Some(first) = segment.locate(from, size)? else { return Ok(None) };
    let file = segment.open_log()?;
    segment.check_fingerprint(file.as_ref())?;
    let mut scanner = BatchScanner::new(file.as_ref(), first.position, size, BatchScanner::LOOKUP_BUFFER);
    let mut gaps = GapCheck::new(segment);
    while let Some(batch) = scanner.next().map_err(|e| segment.read_error(e))? {
        if gaps.is_moved(&batch)? {
            segment.condition.suspect();
            return Err(segment.displaced(&batch));
        }
        if batch.header.last_offset() < start || !wanted(batch.header.max_timestamp()) {
            continue;
        }
        let bytes = read_batch(file.as_ref(), &batch).describe("read", &segment.log().path())?;
        if let Some(found) = first_in_batch(segment, &batch, &bytes, start, &wanted)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn first_in_batch(
    segment: &Segment,
    scanned: &Scanned,
    bytes: &[u8],
    start: Offset,
    wanted: impl Fn(Timestamp) -> bool,
) -> Result<Option<TimestampedOffset>, ReadError> {
    let corrupt =
        |reason| ReadError::Corrupt { path: segment.log().path(), position: scanned.position, reason };
    let batch = RecordBatch::parse(bytes).map_err(corrupt)?;
    batch.verify_crc().inspect_err(|_| segment.condition.suspect()).map_err(corrupt)?;
    let mut records = batch.records(DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
    while let Some(record) = records.next_record().map_err(corrupt)? {
        if record.offset >= start && wanted(record.timestamp) {
            return Ok(Some(TimestampedOffset {
                timestamp: record.timestamp,
                offset: record.offset,
                leader_epoch: batch.leader_epoch(),
            }));
        }
    }
    Ok(None)
}
