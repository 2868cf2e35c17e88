//! Checks the batches of a read before they are served (`reads-are-checked`).
//!
//! The check covers each batch's checksum, offsets and leader epoch. A failure marks the segment as suspect,
//! so that the broker later reads all of it to find the damage (see the module `examine`).

use std::cell::RefCell;
use std::io;
use std::ops::Range;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN};
use klamm_types::{LeaderEpochCache, Offset};

use crate::disk::fs::{LogFile, read_up_to_at};
use crate::error::{Describe as _, ReadError};
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::scan::{CRC_START, Scanned};
use crate::segment::{Segment, is_out_of_reach};

/// Bytes that are read at once. They are still in the processor's cache for the checksum.
const WINDOW_BYTES: usize = 128 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::default();
}

/// The part of a read that may be served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checked {
    pub(crate) len: usize,
    /// The end offset of the last complete batch.
    pub(crate) end: Offset,
    pub(crate) is_transactional: bool,
}

impl LogReader {
    /// Checks `len` bytes from the batch `first` on, whose offsets must be below `bound`. The result ends
    /// before the first invalid batch; if that is `first`, this fails.
    pub(crate) fn check_batches(
        &self,
        segment: &Segment,
        first: &Scanned,
        len: usize,
        bound: Offset,
    ) -> Result<Checked, ReadError> {
        let file = segment.open_log()?;
        segment.check_fingerprint(file.as_ref())?;
        let left = usize::try_from(segment.size().saturating_sub(first.position)).unwrap_or(usize::MAX);
        // The window includes the header after the last batch, which confirms that batch's offsets.
        let end = first.position + (len + HEADER_LEN).min(left) as u64;
        let mut buffer = BUFFER.take();
        let mut window =
            Window { file: file.as_ref(), buffer: &mut buffer, at_hand: 0..0, unread: first.position..end };
        let offsets = first.header.base_offset()..bound;
        let damage_starts = self.damage().into_iter().map(|range| range.start);
        let sound_end = damage_starts.filter(|start| *start > offsets.start).min().unwrap_or(bound);
        let result = check(&mut window, len, offsets, sound_end, &self.leader_epochs());
        let (checked, invalid) = result.describe_with("read", || segment.log().path())?;
        BUFFER.set(buffer);
        let Some(reason) = invalid else { return Ok(checked) };
        segment.condition.suspect();
        match checked.len {
            0 => Err(ReadError::Corrupt { path: segment.log().path(), position: first.position, reason }),
            _ => Ok(checked),
        }
    }

    /// Checks a gap at the end of the sealed `segment`: it has no batch from `offset` on, and the next
    /// segment starts at `next_base`. That is damage, unless Kafka's compaction may have left the gap, or the
    /// offsets are too far apart for one segment.
    pub(crate) fn check_gap(
        &self,
        segment: &Segment,
        offset: Offset,
        next_base: Offset,
    ) -> Result<(), ReadError> {
        let range = DamagedRange { start: offset.max(segment.base_offset()), end: next_base };
        let is_legal =
            is_out_of_reach(segment.base_offset(), next_base) || self.config().cleanup_policy.compact;
        if is_legal && !segment.ends_in_damage()? {
            return Ok(());
        }
        segment.condition.suspect();
        Err(ReadError::Damaged { offset, range })
    }
}

impl Segment {
    /// Checks `offsets`, in which a read has found no batch up to its upper bound, and fails if a batch is
    /// there. Only a gap in a follower's compacted log has no batch. If damage hid the batch, the reader
    /// would wait for records that exist.
    pub(crate) fn check_nothing_in(&self, offsets: Range<Offset>) -> Result<(), ReadError> {
        self.condition.suspect();
        match self.locate(offsets.start, self.size())? {
            Some(batch) if batch.header.last_offset() < offsets.end => Err(self.displaced(&batch)),
            _ => Ok(()),
        }
    }
}

/// A buffer that moves over a range of a file.
struct Window<'a> {
    file: &'a dyn LogFile,
    buffer: &'a mut Vec<u8>,
    /// The part of the buffer that has the next bytes.
    at_hand: Range<usize>,
    /// The positions in the file that have not been read into the buffer yet.
    unread: Range<u64>,
}

impl Window<'_> {
    /// The next bytes: at least `len`, unless the range or the file ends before.
    fn fill(&mut self, len: usize) -> io::Result<&[u8]> {
        let kept = self.at_hand.len();
        if kept < len && !self.unread.is_empty() {
            let end = len.max(WINDOW_BYTES).min(kept + (self.unread.end - self.unread.start) as usize);
            if self.buffer.len() < end {
                self.buffer.resize(end, 0);
            }
            self.buffer.copy_within(self.at_hand.clone(), 0);
            let read = read_up_to_at(self.file, &mut self.buffer[kept..end], self.unread.start)?;
            self.unread.start += read as u64;
            self.at_hand = 0..kept + read;
        }
        Ok(&self.buffer[self.at_hand.clone()])
    }

    /// Moves past the next `len` bytes, and passes them to `visit` in pieces. Returns how many there were.
    fn advance(&mut self, len: usize, mut visit: impl FnMut(&[u8])) -> io::Result<usize> {
        let mut passed = 0;
        while passed < len {
            let bytes = self.fill(1)?;
            let count = bytes.len().min(len - passed);
            if count == 0 {
                break;
            }
            visit(&bytes[..count]);
            self.at_hand.start += count;
            passed += count;
        }
        Ok(passed)
    }
}

/// Checks the batches in the first `len` bytes of `window`. Stops at the known damage from `sound_end` on,
/// and at an invalid batch, for which it also returns the reason.
fn check(
    window: &mut Window<'_>,
    len: usize,
    offsets: Range<Offset>,
    sound_end: Offset,
    epochs: &LeaderEpochCache,
) -> io::Result<(Checked, Option<BatchError>)> {
    let mut checked = Checked { len: 0, end: offsets.start, is_transactional: false };
    while checked.len < len {
        let room = len - checked.len;
        match check_batch(window, room, checked.end..offsets.end, epochs)? {
            Ok(Some(header)) if header.base_offset() >= sound_end => break,
            Ok(Some(header)) => {
                checked.len += header.size();
                checked.end = header.next_offset();
                checked.is_transactional |= header.attributes().is_transactional();
            }
            // Readers ignore a last batch that the size limit cuts off.
            Ok(None) => checked.len = len,
            Err(reason) => return Ok((checked, Some(reason))),
        }
    }
    Ok((checked, None))
}

/// Checks the next batch of `window`, and moves past it; `None` if it has more than `room` bytes.
fn check_batch(
    window: &mut Window<'_>,
    room: usize,
    offsets: Range<Offset>,
    epochs: &LeaderEpochCache,
) -> io::Result<Result<Option<BatchHeader>, BatchError>> {
    let header = match BatchHeader::parse(window.fill(HEADER_LEN)?) {
        Ok(header) => header,
        Err(reason) => return Ok(Err(reason)),
    };
    let need = header.size();
    if need > room {
        let have = window.advance(room, |_| {})?;
        return Ok(if have < room { Err(BatchError::Truncated { have, need }) } else { Ok(None) });
    }
    let mut computed = 0;
    let have = window.advance(CRC_START, |_| {})?
        + window.advance(need - CRC_START, |piece| computed = crc32c::crc32c_append(computed, piece))?;
    if have < need {
        return Ok(Err(BatchError::Truncated { have, need }));
    }
    if computed != header.crc() {
        return Ok(Err(BatchError::Crc { stored: header.crc(), computed }));
    }
    // The checksum covers neither the base offset nor the leader epoch.
    let base_offset = header.base_offset();
    let overlaps = |next: BatchHeader| next.base_offset() < header.next_offset();
    let is_misplaced = base_offset < offsets.start
        || header.next_offset() > offsets.end
        || base_offset > offsets.start && BatchHeader::parse(window.fill(HEADER_LEN)?).is_ok_and(overlaps)
        || !has_epoch_of(&header, epochs);
    Ok(match is_misplaced {
        true => Err(BatchError::OffsetRange { base_offset, last_offset_delta: header.last_offset_delta() }),
        false => Ok(Some(header)),
    })
}

/// Whether a batch has the leader epoch that `epochs` have for its offsets, if they have one.
pub(super) fn has_epoch_of(header: &BatchHeader, epochs: &LeaderEpochCache) -> bool {
    let agrees = |offset| epochs.epoch_at(offset).is_none_or(|epoch| epoch == header.leader_epoch());
    agrees(header.base_offset()) && agrees(header.last_offset())
}
