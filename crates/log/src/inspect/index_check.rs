//! Checks the entries of a segment's offset and time index against its batches, for `log verify`.
//!
//! `Settled` says which part of the log must be intact: a problem there is an error, and elsewhere only a
//! note, since a crash may have caused it.

use klamm_types::Offset;

use super::finding::{Place, Problem, VerifyReport};
use super::ordered::Ordered;
use super::segment::FoundBatch;
use super::settled::Settled;
use crate::segment::index::{OffsetEntry, TimeEntry};
use crate::segment::time_check::{TimeJudge, TimeVerdict};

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
    pub(super) judge: TimeJudge,
    /// Damage hides batches, so that the largest timestamp is not known any more.
    pub(super) blind: bool,
}

impl TimeCheck {
    /// Checks the entries for a batch.
    pub(super) fn on_batch(&mut self, batch: &FoundBatch, settled: Settled, report: &mut VerifyReport) {
        let header = &batch.header;
        self.judge.on_batch(header);
        while let Some((position, entry)) = self.entries.peek(report) {
            let offset = absolute(self.base_offset, entry.relative_offset);
            if offset > header.last_offset() {
                break;
            }
            match self.judge.judge(entry.timestamp, offset, header) {
                TimeVerdict::Wrong { found } if !self.blind => {
                    let place = Place::of(&self.entries.path).at(position).offset(offset);
                    let problem = Problem::TimeEntryWrong { entry: entry.timestamp, found };
                    report.graded(settled.covers(offset), place, problem);
                    self.entries.advance(report);
                }
                _ => self.entries.accept(entry, report),
            }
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
