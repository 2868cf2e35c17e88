//! What is known about the health of one segment: the checksums with which its files were written, and whether it
//! awaits an examination or a repair. Readers set these marks, and [`damage`](crate::damage) acts on them.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::Offset;
use parking_lot::Mutex;

use super::fingerprint::Fingerprint;
use super::gaps::GapIndex;
use super::txn_digest::TxnDigest;

/// What is known about the state of a segment's files.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// A read has failed, and the segment has not been examined since.
    is_suspect: AtomicBool,
    /// All records are readable, but the files are not as they should be.
    needs_rewrite: AtomicBool,
    /// The start of the transaction index as it was written.
    pub(super) txn_digest: Mutex<Option<TxnDigest>>,
    /// `None` if the offset index may lack an entry after a gap.
    pub(super) gap_index: Mutex<Option<GapIndex>>,
    /// That of the first batch as it was written; `None` if it is unknown or has none.
    pub(super) fingerprint: Mutex<Option<Fingerprint>>,
}

impl Condition {
    /// That of a segment without batches.
    pub(super) fn of_new(base_offset: Offset) -> Self {
        Self { gap_index: Mutex::new(Some(GapIndex::starting_at(base_offset))), ..Self::default() }
    }

    /// Has the segment examined by the next [`Log::examine_suspects`](crate::Log::examine_suspects).
    pub(crate) fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Release);
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Acquire)
    }

    /// Returns whether the segment is suspect, and clears that mark: the caller examines the segment.
    pub(crate) fn take_suspect(&self) -> bool {
        self.is_suspect.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn set_needs_rewrite(&self, is_needed: bool) {
        self.needs_rewrite.store(is_needed, Ordering::Release);
    }

    pub(crate) fn needs_rewrite(&self) -> bool {
        self.needs_rewrite.load(Ordering::Acquire)
    }

    /// Called before the indexes are truncated.
    pub(crate) fn forget_checksums(&self) {
        *self.txn_digest.lock() = None;
        *self.gap_index.lock() = None;
    }
}
