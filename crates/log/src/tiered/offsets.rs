//! Tracks which offsets of a log are trimmed, and which are being exported. Reads need the former, and
//! compaction must respect the latter. The parent module lists the named invariants.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use klamm_types::Offset;
use parking_lot::Mutex;

/// Tiered storage's offsets in one log.
///
/// # Invariants
/// - `trimmed_end` changes only under the writer's lock. It rises after a `.local-start` file has recorded
///   the new offset (`trimmed-is-recorded`), and before the segments below it leave the log. It falls only
///   to 0.
/// - An export is listed from before it reads the last stable offset until it is dropped. Compaction passes
///   the end of no listed export, and removes no tombstone or marker from the start of one on.
#[derive(Debug)]
pub(crate) struct TieredOffsets {
    /// The base offset of the first segment if older ones were left to the object store; otherwise 0.
    trimmed_end: AtomicI64,
    /// The offsets of the [exports](crate::Export) under way.
    exports: Mutex<Vec<Range<Offset>>>,
}

impl TieredOffsets {
    pub(crate) fn new(trimmed_end: Offset) -> Self {
        Self { trimmed_end: AtomicI64::new(trimmed_end.0), exports: Mutex::default() }
    }

    pub(crate) fn trimmed_end(&self) -> Offset {
        Offset(self.trimmed_end.load(Ordering::Acquire))
    }

    pub(super) fn set_trimmed_end(&self, end: Offset) {
        self.trimmed_end.store(end.0, Ordering::Release);
    }

    /// Records that the log starts in a local segment again. Returns whether it had been trimmed; the caller
    /// must then remove the `.local-start` file.
    #[must_use]
    pub(crate) fn clear_trimmed_end(&self) -> bool {
        self.trimmed_end.swap(0, Ordering::AcqRel) > 0
    }

    pub(super) fn add_export(&self, offsets: Range<Offset>) {
        self.exports.lock().push(offsets);
    }

    pub(super) fn remove_export(&self, offsets: &Range<Offset>) {
        let mut exports = self.exports.lock();
        if let Some(own) = exports.iter().position(|listed| listed == offsets) {
            exports.swap_remove(own);
        }
    }

    /// The lowest start of the exports under way.
    pub(crate) fn first_export_start(&self) -> Option<Offset> {
        self.exports.lock().iter().map(|offsets| offsets.start).min()
    }

    /// The lowest end of the exports under way.
    pub(crate) fn first_export_end(&self) -> Option<Offset> {
        self.exports.lock().iter().map(|offsets| offsets.end).min()
    }
}
