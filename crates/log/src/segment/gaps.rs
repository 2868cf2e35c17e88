//! Finds a batch that a wrong base offset has moved within a gap of a compacted log.
//!
//! No checksum covers a base offset, and such a batch contradicts neither of its neighbours. So the offset
//! index has an entry for every batch that follows a gap, and every other batch must continue the one before
//! it. If a batch and the index disagree, a checksum of the index decides which of them is damaged.

use std::collections::VecDeque;
use std::ops::Range;

use klamm_record::BatchHeader;
use klamm_types::Offset;

use crate::error::{ReadError, StorageError};
use crate::segment::Segment;
use crate::segment::index::{OffsetEntry, or_none_if_unreadable};
use crate::segment::scan::{BatchScanner, ScanError, Scanned};

/// Describes an offset index that has an entry after every gap of its segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct GapIndex {
    /// The checksum of all entries.
    checksum: u32,
    has_gap: bool,
    /// The end of the last batch, while the segment is written.
    end: Offset,
}

impl GapIndex {
    /// Describes the index of an empty segment.
    pub(crate) fn starting_at(base_offset: Offset) -> Self {
        Self { checksum: 0, has_gap: false, end: base_offset }
    }

    /// Includes the next batch. Returns whether it follows a gap, and so needs an entry.
    pub(crate) fn on_batch(&mut self, header: &BatchHeader) -> bool {
        let follows_gap = header.base_offset() > self.end;
        self.has_gap |= follows_gap;
        self.end = header.next_offset();
        follows_gap
    }

    pub(crate) fn on_entry(&mut self, entry: OffsetEntry) {
        self.checksum = extend_checksum(self.checksum, entry);
    }
}

fn extend_checksum(checksum: u32, entry: OffsetEntry) -> u32 {
    let both = (u64::from(entry.relative_offset) << 32) | u64::from(entry.position);
    crc32c::crc32c_append(checksum, &both.to_be_bytes())
}

impl Segment {
    /// The checksum of the offset index, if the segment has gaps and the index is known to have them all.
    pub(crate) fn gap_checksum(&self) -> Option<u32> {
        self.condition.gap_index.lock().filter(|index| index.has_gap).map(|index| index.checksum)
    }

    /// Takes the [checksum](Self::gap_checksum) from the segment list, for a sealed segment that ends at
    /// `end`.
    pub(crate) fn expect_gap_checksum(&self, checksum: Option<u32>, end: Offset) {
        *self.condition.gap_index.lock() = checksum.map(|checksum| GapIndex { checksum, has_gap: true, end });
    }

    /// Whether the offset index matches its [checksum](Self::gap_checksum). If it does not, the segment is
    /// rewritten.
    pub(crate) fn confirm_gap_index(&self) -> Result<bool, StorageError> {
        let Some(checksum) = self.gap_checksum() else { return Ok(false) };
        let entries = or_none_if_unreadable(self.offsets.entries())?;
        let is_sound = entries.into_iter().fold(0, extend_checksum) == checksum;
        if !is_sound {
            *self.condition.gap_index.lock() = None;
            self.condition.set_needs_rewrite(true);
        }
        Ok(is_sound)
    }

    /// Returns how many of `bytes`, in which a read at `offset` has found its batches, come before the first
    /// moved batch. Fails if the moved batch is the first in `bytes`, or an earlier one that the read may
    /// have skipped.
    pub(crate) fn len_in_place(&self, offset: Offset, bytes: Range<u64>) -> Result<usize, ReadError> {
        let len_until = |end: u64| (end - bytes.start) as usize;
        // An examination has turned the moved batches into damaged ranges.
        if self.gap_checksum().is_none() || self.condition.needs_rewrite() {
            return Ok(len_until(bytes.end));
        }
        let target = offset.0.saturating_sub(self.base_offset().0);
        let is_before = |entry: &OffsetEntry| {
            i64::from(entry.relative_offset) < target && u64::from(entry.position) <= bytes.start
        };
        let start = self.offsets.floor(is_before)?.map_or(0, |entry| u64::from(entry.position));
        let file = self.open_log()?;
        let mut scanner = BatchScanner::new(file.as_ref(), start, self.size(), BatchScanner::CHECK_BUFFER);
        let mut gaps = GapCheck::new(self);
        while scanner.position() < bytes.end {
            let batch = match scanner.next() {
                Ok(Some(batch)) => batch,
                // The other checks of a read report invalid bytes.
                Ok(None) | Err(ScanError::Damaged { .. }) => break,
                Err(error) => return Err(self.read_error(error)),
            };
            if gaps.is_moved(&batch)? {
                self.condition.suspect();
                return match batch.position > bytes.start {
                    true => Ok(len_until(batch.position)),
                    false => Err(self.displaced(&batch)),
                };
            }
        }
        Ok(len_until(bytes.end))
    }
}

/// Compares the batches of a segment, in their order, with its offset index.
pub(crate) struct GapCheck<'a> {
    segment: &'a Segment,
    /// The next entries of the index, and the number of the one after them.
    entries: VecDeque<OffsetEntry>,
    next_entry: Option<u32>,
    /// The position and the offset at which the last batch that was in place ends.
    end: (u64, Offset),
}

impl<'a> GapCheck<'a> {
    pub(crate) fn new(segment: &'a Segment) -> Self {
        Self { segment, entries: VecDeque::new(), next_entry: None, end: (0, segment.base_offset()) }
    }

    /// Whether `batch` has other offsets than those with which it was written.
    pub(crate) fn is_moved(&mut self, batch: &Scanned) -> Result<bool, StorageError> {
        if self.segment.gap_checksum().is_none() {
            return Ok(false);
        }
        let disagrees = match self.entry_at(batch.position)? {
            Some(entry) => !self.segment.is_at(entry, &batch.header),
            None => self.end.0 == batch.position && batch.header.base_offset() != self.end.1,
        };
        if disagrees {
            return self.segment.confirm_gap_index();
        }
        self.end = (batch.end(), batch.header.next_offset());
        Ok(false)
    }

    fn entry_at(&mut self, position: u64) -> Result<Option<OffsetEntry>, StorageError> {
        let index = &self.segment.offsets;
        let is_before = |entry: &OffsetEntry| u64::from(entry.position) < position;
        loop {
            match self.entries.front().copied() {
                Some(entry) if is_before(&entry) => _ = self.entries.pop_front(),
                Some(entry) => return Ok((u64::from(entry.position) == position).then_some(entry)),
                None => {
                    let at = self.next_entry.map_or_else(|| index.partition_point(is_before), Ok)?;
                    self.entries = or_none_if_unreadable(index.block_from(at))?.into();
                    self.next_entry = Some(at + self.entries.len() as u32);
                    if self.entries.is_empty() {
                        return Ok(None);
                    }
                }
            }
        }
    }
}
