//! Reads a log by offset. No reader ever takes the writer's lock.
//!
//! Batches are checked for damage before they are served, except in the *tail*: the active segment from the
//! recovery point on. A failed check marks the segment as suspect, so that it is examined later.
//! `damage::outdated` describes outdated logs.

mod empty_batches;
pub(crate) mod offsets;
pub(crate) mod reader;
mod slice_batches;
pub(crate) mod time_lookup;

use std::ops::Range;
use std::sync::Arc;

use klamm_record::BatchHeader;
use klamm_types::{Offset, Timestamp};

use crate::damage::Checked;
use crate::error::{Describe as _, ReadError};
use crate::read::reader::{BoundPosition, BoundPositions, LogReader};
use crate::segment::index::AbortedTxn;
use crate::segment::source::SegmentSource;
use crate::segment::{Segment, floor_segment};

/// How far a read may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchIsolation {
    /// To the log end: for replicas.
    LogEnd,
    /// To the high watermark: for consumers under `read_uncommitted`.
    HighWatermark,
    /// To the last stable offset: for consumers under `read_committed`.
    LastStable,
}

/// Complete batches as stored in a segment's file. Only the last one may be cut off, if it exceeds the size
/// limit and is not the first.
#[derive(Clone, Debug)]
pub struct LogSlice {
    source: SegmentSource,
    segment: Arc<Segment>,
    position: u64,
    len: usize,
    /// `None` for the tail of the log, which is served unchecked.
    checked: Option<Checked>,
    /// The header of the first batch, if the read has seen it.
    first: Option<BatchHeader>,
}

impl LogSlice {
    /// Where the bytes are read from.
    pub fn source(&self) -> &SegmentSource {
        &self.source
    }

    /// The start of the bytes in the file.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// How many bytes there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Reads the bytes into `buffer`, replacing its content. Returns fewer bytes than [`len`](Self::len) only
    /// if the log has been truncated since.
    pub fn read_into(&self, buffer: &mut Vec<u8>) -> Result<(), ReadError> {
        buffer.resize(self.len, 0);
        let read = self.source.read(buffer, self.position);
        buffer.truncate(read.describe_with("read", || self.segment.log().path())?);
        Ok(())
    }

    /// The bytes, in a buffer of their own.
    pub fn to_vec(&self) -> Result<Vec<u8>, ReadError> {
        let mut buffer = Vec::new();
        self.read_into(&mut buffer)?;
        Ok(buffer)
    }
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct ReadOutcome {
    /// The batches from the one that contains the requested offset; `None` if there is nothing to read yet.
    pub slice: Option<LogSlice>,
    /// The log start at the time of the read.
    pub log_start_offset: Offset,
    /// The high watermark at the time of the read.
    pub high_watermark: Offset,
    /// The last stable offset at the time of the read.
    pub last_stable_offset: Offset,
    /// The log end at the time of the read.
    pub log_end_offset: Offset,
    /// Under [`FetchIsolation::LastStable`]: the aborted transactions that the slice may have records of, by
    /// their first offset. Readers skip those records.
    pub aborted: Vec<AbortedTxn>,
}

impl LogReader {
    /// Reads from the batch that contains `offset` on, within one segment: at least one complete batch if
    /// there is one, whatever its size, and otherwise at most `bytes_max` bytes.
    ///
    /// All offsets in the result are of the same instant, and the slice does not exceed them. Batches in
    /// sealed segments or below the recovery point are read and checked first; the slice ends before a
    /// damaged one.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] outside the log; [`ReadError::Remote`] below the local start;
    /// [`ReadError::Damaged`] and [`ReadError::Corrupt`] for damaged bytes; errors of the disk.
    pub fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        isolation: FetchIsolation,
    ) -> Result<ReadOutcome, ReadError> {
        self.check_not_outdated(offset)?;
        self.read_even_if_outdated(offset, bytes_max, isolation)
    }

    fn read_even_if_outdated(
        &self,
        offset: Offset,
        bytes_max: usize,
        isolation: FetchIsolation,
    ) -> Result<ReadOutcome, ReadError> {
        self.dir.log_dir().check()?;
        // Read the bounds first, and only once (KAFKA-9807). Segments only grow, so they then contain all
        // records below.
        let log_end_offset = self.log_end_offset();
        let high_watermark = self.high_watermark().min(log_end_offset);
        let last_stable_offset = self.last_stable_offset().min(high_watermark);
        let log_start_offset = self.log_start_offset();
        let bound = match isolation {
            FetchIsolation::LogEnd => log_end_offset,
            FetchIsolation::HighWatermark => high_watermark,
            FetchIsolation::LastStable => last_stable_offset,
        };
        if offset < log_start_offset || offset > log_end_offset {
            return Err(ReadError::OutOfRange { offset, log_start_offset, log_end_offset });
        }
        self.check_damage(offset)?;
        // Use the same list of segments for the records and the offsets: retention may change the list in
        // between.
        let generation = self.bound_generation();
        let segments = self.segments();
        self.check_local(offset)?;
        let slice = match self.slice(&segments, generation, offset..bound, bytes_max) {
            // The error is due to a concurrent truncation, or the files have been removed since.
            Err(ReadError::Corrupt { .. } | ReadError::Storage(_))
                if self.bound_generation() != generation =>
            {
                return self.read_even_if_outdated(offset, bytes_max, isolation);
            }
            slice => slice?,
        };
        let aborted = match (&slice, isolation) {
            (Some(slice), FetchIsolation::LastStable) => {
                if slice.checked.is_none_or(|checked| checked.is_transactional) {
                    self.check_transactions(offset)?;
                }
                let end = slice_end(&segments, slice, bound)?;
                aborted_in(&segments, offset, end)?
            }
            _ => Vec::new(),
        };
        Ok(ReadOutcome {
            slice,
            log_start_offset,
            high_watermark,
            last_stable_offset,
            log_end_offset,
            aborted,
        })
    }

    /// Whether a read at `offset` reads and checks its batches.
    pub fn is_checked_at(&self, offset: Offset) -> bool {
        let active_base = self.segments.read().last().map_or(offset, |active| active.base_offset());
        offset < active_base.max(self.recovery_point())
    }

    /// Whether a read at `offset` may wait for the disk: it is checked, or too far back to be surely in the page cache.
    pub fn may_wait_at(&self, offset: Offset) -> bool {
        const CACHED_BYTES: u128 = 1 << 20;
        let end = self.log_end_offset();
        let is_far_back = |active: &Arc<Segment>| {
            let behind = u128::from(active.size()) * u128::from(offset.distance_to(end));
            behind > CACHED_BYTES * u128::from(active.base_offset().distance_to(end))
        };
        self.is_checked_at(offset) || offset < end && self.segments.read().last().is_some_and(is_far_back)
    }

    /// Like [`read`](Self::read) up to the log end, but the tail is checked too. It serves repairs, and reads
    /// an outdated log too, since there may be no other copy.
    pub(crate) fn read_checked(
        &self,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Option<LogSlice>, ReadError> {
        let read = self.read_even_if_outdated(offset, bytes_max, FetchIsolation::LogEnd)?;
        let Some(mut slice) = read.slice else { return Ok(None) };
        if slice.checked.is_none()
            && let Some(first) = slice.segment.locate(offset, slice.segment.size())?
        {
            slice.len = self.check_batches(&slice.segment, &first, slice.len, read.log_end_offset)?.len;
        }
        Ok(Some(slice))
    }

    fn slice(
        &self,
        segments: &[Arc<Segment>],
        generation: u64,
        Range { start: offset, end: bound }: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Option<LogSlice>, ReadError> {
        if offset >= bound {
            return Ok(None);
        }
        // Compaction may have removed all records of a segment; then continue with the next one.
        for (i, segment) in segments.iter().enumerate().skip(floor_segment(segments, offset)) {
            if segment.base_offset() >= bound {
                break;
            }
            let next_base = segments.get(i + 1).map(|next| next.base_offset());
            let suspect = |_: &ReadError| segment.condition.suspect();
            let end = match next_base {
                Some(next_base) if next_base <= bound => segment.size(),
                _ => self.bound_position(segment, bound, generation).inspect_err(suspect)?,
            };
            let is_past_recovery_point = next_base.is_none() && offset >= self.recovery_point();
            let first = match segment.recent.locate(offset, end).filter(|_| is_past_recovery_point) {
                None => segment.locate(offset, end)?,
                recent => recent,
            };
            if let Some(batch) = first {
                let bound = next_base.map_or(bound, |next_base| next_base.min(bound));
                if batch.header.last_offset() >= bound {
                    return Err(segment.displaced(&batch)).inspect_err(suspect);
                }
                self.check_no_damage_in(offset, batch.header.base_offset())?;
                let left = usize::try_from(end - batch.position).unwrap_or(usize::MAX);
                let len = bytes_max.max(batch.header.size()).min(left);
                let len = segment.len_in_place(offset, batch.position..batch.position + len as u64)?;
                // The tail was just written, or read by recovery, and is still in the page cache.
                let is_tail = is_past_recovery_point && self.check_transactions(offset).is_ok();
                let checked = (!is_tail).then(|| self.check_batches(segment, &batch, len, bound));
                let checked = checked.transpose().inspect_err(suspect)?;
                return Ok(Some(LogSlice {
                    source: SegmentSource::open(segment)?,
                    segment: Arc::clone(segment),
                    position: batch.position,
                    len: checked.map_or(len, |checked| checked.len),
                    checked,
                    first: Some(batch.header),
                }));
            }
            segment.len_in_place(offset, end..end)?;
            match next_base.filter(|next_base| *next_base <= bound) {
                Some(next_base) => self.check_gap(segment, offset, next_base)?,
                None => segment.check_nothing_in(offset..bound)?,
            }
        }
        Ok(None)
    }

    /// The position in `segment`, the last one of the read, of the first batch at or after `bound`.
    /// `generation` must be read before the segments: cached positions of another generation may be of other
    /// files.
    fn bound_position(&self, segment: &Segment, bound: Offset, generation: u64) -> Result<u64, ReadError> {
        let size = segment.size();
        let known = *self.bound.lock();
        let segment_base = segment.base_offset();
        let is_valid = known.generation == generation;
        for known in known.log_end.iter().chain(&known.looked_up).filter(|_| is_valid) {
            if known.bound == bound && known.segment_base == segment_base {
                return Ok(known.position);
            }
        }
        let position = match segment.recent.locate(bound, size) {
            Some(batch) => batch.position,
            None => segment.position_of(bound, size)?,
        };
        let found = BoundPosition { bound, segment_base, position };
        let mut remembered = self.bound.lock();
        // The files have been truncated since the look-up: `found` is stale.
        if remembered.generation == generation {
            remembered.looked_up = Some(found);
        }
        Ok(position)
    }

    /// Remembers where the log end is. Called by the writer before it publishes `log_end`.
    pub(crate) fn remember_log_end(&self, log_end: Offset, segment: &Segment, position: u64) {
        let found = BoundPosition { bound: log_end, segment_base: segment.base_offset(), position };
        self.bound.lock().log_end = Some(found);
    }

    fn bound_generation(&self) -> u64 {
        self.bound.lock().generation
    }

    /// Forgets remembered positions: the files have been truncated.
    pub(crate) fn forget_bound_position(&self) {
        let mut remembered = self.bound.lock();
        let generation = remembered.generation + 1;
        *remembered = BoundPositions { generation, ..BoundPositions::default() };
    }

    /// The aborted transactions with records in `start..end`, by first offset. `start` must not be remote.
    pub fn aborted_between(&self, start: Offset, end: Offset) -> Result<Vec<AbortedTxn>, ReadError> {
        let segments = self.segments();
        self.check_local(start)?;
        aborted_in(&segments, start, end)
    }
}

/// An offset at or past the end of the records in `slice`, and not past `bound`.
fn slice_end(segments: &[Arc<Segment>], slice: &LogSlice, bound: Offset) -> Result<Offset, ReadError> {
    if let Some(checked) = slice.checked {
        return Ok(checked.end);
    }
    let bytes_end = slice.position + slice.len as u64;
    let after = slice.segment.offsets.ceiling(|entry| u64::from(entry.position) < bytes_end)?;
    let base = slice.segment.base_offset();
    let next = segments.get(floor_segment(segments, base) + 1);
    let segment_end = next.map_or(bound, |next| next.base_offset());
    Ok(after.map_or(segment_end, |entry| base.plus(i64::from(entry.relative_offset))).min(bound))
}

/// The aborted transactions with records in `start..end`, by first offset.
fn aborted_in(segments: &[Arc<Segment>], start: Offset, end: Offset) -> Result<Vec<AbortedTxn>, ReadError> {
    let mut aborted: Vec<AbortedTxn> = Vec::new();
    // A transaction is in the index of the segment with its marker, which is at or after its first offset.
    for segment in segments.iter().skip(floor_segment(segments, start)) {
        let entries = segment.aborted_txns()?;
        aborted.extend(entries.iter().filter(|txn| txn.last_offset >= start && txn.first_offset < end));
        if entries.iter().any(|txn| txn.last_stable_offset >= end) {
            break;
        }
    }
    aborted.sort_unstable_by_key(|txn| txn.first_offset);
    Ok(aborted)
}

/// A record found by its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampedOffset {
    pub timestamp: Timestamp,
    pub offset: Offset,
    /// The leader epoch of its batch.
    pub leader_epoch: klamm_types::LeaderEpoch,
}
