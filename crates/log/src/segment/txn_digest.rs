//! Guards the transaction index of a segment with a checksum, its *digest*. The digest is stored in
//! `segment-list`, the file that lists the segments of a log.
//!
//! Unlike the other indexes, this one decides what a consumer sees: without its entry, an aborted transaction
//! counts as committed. So every reader of the index goes through [`Segment::aborted_txns`].

use std::io;

use klamm_types::Offset;

use super::Segment;
use super::index::{AbortedTxn, IndexEntry as _, or_none_if_unreadable};
use crate::error::StorageError;

/// The checksum of the first entries of a transaction index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TxnDigest {
    pub(crate) count: usize,
    pub(crate) checksum: u32,
}

impl TxnDigest {
    pub(crate) const EMPTY: Self = Self { count: 0, checksum: 0 };

    fn from_entries(entries: &[AbortedTxn]) -> Self {
        let mut bytes = Vec::with_capacity(entries.len() * AbortedTxn::LEN);
        entries.iter().for_each(|entry| entry.encode(&mut bytes));
        Self { count: entries.len(), checksum: crc32c::crc32c(&bytes) }
    }

    fn matches(self, entries: &[AbortedTxn]) -> bool {
        entries.get(..self.count).is_some_and(|first| Self::from_entries(first) == self)
    }
}

impl Segment {
    /// The aborted transactions; fails if the index is damaged.
    pub(crate) fn aborted_txns(&self) -> Result<Vec<AbortedTxn>, StorageError> {
        self.sound_txns()?.ok_or_else(|| {
            self.condition.suspect();
            let source = io::Error::new(io::ErrorKind::InvalidData, "it is corrupt and will be rebuilt");
            StorageError { verb: "use", path: self.txns.file().path(), source }
        })
    }

    /// The aborted transactions; `None` if the index is not as it was written.
    pub(crate) fn sound_txns(&self) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
        // Read the digest first, so that it never covers entries that were appended later.
        let digest = *self.condition.txn_digest.lock();
        let entries = match digest.filter(|digest| digest.count > 0) {
            Some(_) => or_none_if_unreadable(self.txns.entries())?,
            None => self.txns.entries()?,
        };
        Ok(digest.is_none_or(|digest| digest.matches(&entries)).then_some(entries))
    }

    /// Sets the digest from the segment list, and has the segment examined if the index does not match.
    pub(crate) fn expect_txns(&self, digest: TxnDigest) -> Result<(), StorageError> {
        *self.condition.txn_digest.lock() = Some(digest);
        if digest.count > 0 && self.sound_txns()?.is_none() {
            self.condition.suspect();
        }
        Ok(())
    }

    /// Extends the digest to the transactions that were aborted below `end`, unless the index is damaged.
    pub(crate) fn update_txn_digest(&self, end: Offset) -> Result<TxnDigest, StorageError> {
        let known = *self.condition.txn_digest.lock();
        let len = self.txns.len()? as usize;
        if let Some(known) = known.filter(|known| known.count >= len) {
            return Ok(known);
        }
        let Some(entries) = self.sound_txns()? else {
            self.condition.suspect();
            return Ok(known.unwrap_or(TxnDigest::EMPTY));
        };
        let digest =
            TxnDigest::from_entries(&entries[..entries.partition_point(|txn| txn.last_offset < end)]);
        *self.condition.txn_digest.lock() = Some(digest);
        Ok(digest)
    }

    /// Durably replaces the transaction index. Readers are rejected until it is complete.
    pub(crate) fn replace_txns(&self, entries: &[AbortedTxn]) -> Result<(), StorageError> {
        *self.condition.txn_digest.lock() = Some(TxnDigest::from_entries(entries));
        self.txns.recreate()?;
        entries.iter().try_for_each(|entry| self.txns.append(*entry))?;
        self.txns.spill()?;
        self.txns.file().sync()
    }
}
