//! The entries of a segment's offset and time index, checked against its batches.

use klamm_types::{Offset, Timestamp};

use super::finding::{Place, Problem, VerifyReport};
use super::ordered::Ordered;
use super::segment::FoundBatch;
use super::settled::Settled;
use crate::segment::index::{OffsetEntry, TimeEntry};

/// The absolute form of a relative offset, which may have any value if the index is damaged.
fn absolute(base_offset: Offset, relative: u32) -> Offset {
    Offset(base_offset.0.saturating_add(i64::from(relative)))
}

/// Checks that each entry of the offset index names the last offset of a batch and its position.
#[derive(Debug)]
pub(super) struct OffsetCheck {
    pub(super) entries: Ordered<OffsetEntry>,
    pub(super) base_offset: Offset,
}

impl OffsetCheck {
    /// Checks the entries for a batch.
    pub(super) fn on_batch(&mut self, batch: &FoundBatch, settled: Settled, report: &mut VerifyReport) {
        while let Some((position, entry)) = self.entries.peek(report) {
            let target = u64::from(entry.position);
            if target > batch.position {
                break;
            }
            let offset = absolute(self.base_offset, entry.relative_offset);
            let found = batch.header.last_offset();
            if entry.describes(&batch.header, batch.position, self.base_offset) {
                self.entries.accept(entry, report);
                continue;
            }
            let problem = if target < batch.position {
                Problem::OffsetEntryNoBatch { target }
            } else {
                Problem::OffsetEntryWrong { target, found }
            };
            let place = Place::of(&self.entries.path).at(position).offset(offset);
            report.graded(settled.covers(offset), place, problem);
            self.entries.advance(report);
        }
    }

    /// Skips the entries that point into a damaged range, since they cannot be checked.
    pub(super) fn on_damage(&mut self, end: u64, report: &mut VerifyReport) {
        while let Some((_, entry)) = self.entries.peek(report) {
            if u64::from(entry.position) >= end {
                break;
            }
            self.entries.advance(report);
        }
    }

    /// The segment ends here.
    pub(super) fn finish(&mut self, settled: Settled, report: &mut VerifyReport) {
        while let Some((position, entry)) = self.entries.peek(report) {
            let offset = absolute(self.base_offset, entry.relative_offset);
            let place = Place::of(&self.entries.path).at(position).offset(offset);
            let problem = Problem::OffsetEntryNoBatch { target: u64::from(entry.position) };
            report.graded(settled.covers(offset), place, problem);
            self.entries.advance(report);
        }
    }
}

/// Checks that each entry of the time index has the largest timestamp of the batches up to its offset.
#[derive(Debug)]
pub(super) struct TimeCheck {
    pub(super) entries: Ordered<TimeEntry>,
    pub(super) base_offset: Offset,
    /// The largest timestamp of the batches so far.
    pub(super) max: Timestamp,
    /// Damage hides batches, so that the largest timestamp is not known any more.
    pub(super) blind: bool,
}

impl TimeCheck {
    /// Checks the entries for a batch.
    pub(super) fn on_batch(&mut self, batch: &FoundBatch, settled: Settled, report: &mut VerifyReport) {
        let header = &batch.header;
        let before = self.max;
        self.max = before.max(header.max_timestamp());
        while let Some((position, entry)) = self.entries.peek(report) {
            let offset = absolute(self.base_offset, entry.relative_offset);
            if offset > header.last_offset() {
                break;
            }
            // An entry may refer to an offset within the batch, or to one before it.
            let right = if offset < header.base_offset() {
                entry.timestamp == before
            } else if offset == header.last_offset() {
                entry.timestamp == self.max
            } else {
                entry.timestamp == before || entry.timestamp == self.max
            };
            if right || self.blind {
                self.entries.accept(entry, report);
                continue;
            }
            let found = if offset < header.base_offset() { before } else { self.max };
            let place = Place::of(&self.entries.path).at(position).offset(offset);
            let problem = Problem::TimeEntryWrong { entry: entry.timestamp, found };
            report.graded(settled.covers(offset), place, problem);
            self.entries.advance(report);
        }
    }

    /// The segment ends here.
    pub(super) fn finish(&mut self, settled: Settled, report: &mut VerifyReport) {
        while let Some((position, entry)) = self.entries.peek(report) {
            let offset = absolute(self.base_offset, entry.relative_offset);
            let place = Place::of(&self.entries.path).at(position).offset(offset);
            if !self.blind {
                report.graded(settled.covers(offset), place, Problem::TimeEntryPastEnd);
            }
            self.entries.advance(report);
        }
    }
}
