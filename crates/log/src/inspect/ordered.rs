//! Iterates over the entries of an index and reports those out of order.

use std::path::{Path, PathBuf};

use super::InspectError;
use super::entries::{Entries, Slot};
use super::finding::{Place, Problem, VerifyReport};
use super::settled::Settled;
use crate::disk::fs::LogFs;
use crate::segment::index::IndexEntry;

/// The entries of one index, in order; those that are not are reported and skipped.
#[derive(Debug)]
pub(super) struct Ordered<E> {
    pub(super) path: PathBuf,
    entries: Entries<E>,
    /// Whether the file must be in order: the segment has been written out and synced.
    is_settled: bool,
    /// The last entry that was found to be right.
    previous: Option<E>,
}

impl<E: IndexEntry> Ordered<E> {
    /// Opens an index, and reports an invalid size. `None` if it cannot be read.
    pub(super) fn open(
        fs: &dyn LogFs,
        path: &Path,
        settled: Settled,
        report: &mut VerifyReport,
    ) -> Option<Self> {
        let is_settled = settled == Settled::All;
        let entries = match Entries::<E>::open(fs, path) {
            Ok(entries) => entries,
            Err(error) => {
                report.unreadable(path, error);
                return None;
            }
        };
        if entries.surplus() > 0 {
            let problem = Problem::IndexSize { bytes: entries.surplus() };
            report.graded(is_settled, Place::of(path), problem);
        }
        if entries.unused > 0 {
            report.note(Place::of(path), Problem::IndexUnused { entries: entries.unused });
        }
        Some(Self { path: path.to_owned(), entries, is_settled, previous: None })
    }

    /// The next entry that comes after the last right one, and its position.
    pub(super) fn peek(&mut self, report: &mut VerifyReport) -> Option<(u64, E)> {
        while let Some(Slot { position, entry }) = self.entries.peek() {
            let problem = match entry {
                Some(entry) if self.previous.is_none_or(|previous| entry.follows(&previous)) => {
                    return Some((position, entry));
                }
                Some(_) => Problem::IndexOrder,
                None => Problem::IndexEntryInvalid,
            };
            report.graded(self.is_settled, Place::of(&self.path).at(position), problem);
            self.advance(report);
        }
        None
    }

    /// Skips an entry that is right.
    pub(super) fn accept(&mut self, entry: E, report: &mut VerifyReport) {
        self.previous = Some(entry);
        self.advance(report);
    }

    /// Skips an entry that is wrong, or cannot be checked.
    pub(super) fn advance(&mut self, report: &mut VerifyReport) {
        if let Err(error) = self.entries.advance() {
            report.unreadable(&self.path, InspectError::from(error));
        }
    }
}
