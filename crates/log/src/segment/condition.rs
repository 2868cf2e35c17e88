//! What is known about the health of one segment: the checksums with which its files were written, and
//! whether it awaits an examination or a repair. Readers set these marks, and [`damage`](crate::damage) acts
//! on them.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::Offset;
use parking_lot::Mutex;

use super::dating::Dating;
use super::fingerprint::Fingerprint;
use super::gaps::GapIndex;
use super::txn_digest::TxnDigest;

/// The flags and checksums of one segment.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// A read has failed, and the segment has not been examined since.
    is_suspect: AtomicBool,
    /// The files are not as they should be and must be written again, even if all records are readable.
    needs_rewrite: AtomicBool,
    /// The checksum of the transaction index as it was written; `None` if it is unknown.
    pub(super) txn_digest: Mutex<Option<TxnDigest>>,
    /// The checksum of an offset index that has an entry after every gap in the offsets (see
    /// `segment::gaps`); `None` if the index may lack such an entry.
    pub(super) gap_index: Mutex<Option<GapIndex>>,
    /// The offset and checksum of the first batch as it was written; `None` if they are unknown, or
    /// compaction may have changed the batch.
    pub(super) fingerprint: Mutex<Option<Fingerprint>>,
    pub(super) dating: Mutex<Dating>,
}

impl Condition {
    /// The condition of a segment without batches.
    pub(super) fn of_new(base_offset: Offset) -> Self {
        let gap_index = Mutex::new(Some(GapIndex::starting_at(base_offset)));
        Self { gap_index, dating: Mutex::new(Dating::Dated), ..Self::default() }
    }

    /// Marks the segment for the next [`Log::examine_suspects`](crate::Log::examine_suspects).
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

    /// Drops the checksums of the indexes, which are about to be truncated.
    pub(crate) fn forget_checksums(&self) {
        *self.txn_digest.lock() = None;
        *self.gap_index.lock() = None;
    }
}
