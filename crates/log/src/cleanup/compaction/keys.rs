//! The first step of a compaction: finds the newest offset of every key in the part that is not compacted
//! yet.

use klamm_record::{BatchFilter, RecordBatch, RecordOutline, RecordVisitor};
use klamm_types::{Offset, mutant};
use twox_hash::XxHash3_128;

use super::DECOMPRESSED_BYTES_MAX;
use super::offset_map::{KeyDigest, OffsetMap};
use super::transactions::AbortedTransactions;

/// Computes the digest of one key after the other.
#[derive(Default)]
pub(super) struct KeyHasher {
    digest: u128,
    /// The state of a key that arrives in pieces.
    stream: Option<XxHash3_128>,
}

impl KeyHasher {
    pub(super) fn on_key(&mut self, piece: &[u8], is_last: bool) {
        if is_last && self.stream.is_none() {
            self.digest = XxHash3_128::oneshot(piece);
            return;
        }
        let stream = self.stream.get_or_insert_with(XxHash3_128::new);
        stream.write(piece);
        if is_last {
            self.digest = stream.finish_128();
            self.stream = None;
        }
    }

    /// The digest of the last completed key.
    pub(super) fn digest(&self) -> KeyDigest {
        KeyDigest::new(self.digest)
    }
}

/// Fills the map with the keys of the batches.
pub(super) struct OffsetMapBuilder<'a> {
    pub(super) map: &'a mut OffsetMap,
    /// Records below this offset are ignored.
    pub(super) start: Offset,
    /// The first record that found no room in the map.
    pub(super) full_at: Option<Offset>,
    pub(super) aborted: AbortedTransactions,
    pub(super) hasher: KeyHasher,
}

impl OffsetMapBuilder<'_> {
    /// Takes the keys of a batch into account. Aborted records never replace any, nor do markers.
    pub(super) fn on_batch(
        &mut self,
        batch: &RecordBatch<'_>,
        filter: &mut BatchFilter,
    ) -> Result<(), klamm_record::BatchError> {
        let is_aborted = self.aborted.has(batch);
        let is_control = batch.attributes().is_control() && !mutant!("marker-replaces-record");
        if is_control || is_aborted || batch.last_offset() < self.start {
            return Ok(());
        }
        filter.select(batch, DECOMPRESSED_BYTES_MAX, self).map(|_| ())
    }
}

impl RecordVisitor for OffsetMapBuilder<'_> {
    fn on_key(&mut self, piece: &[u8], is_last: bool) {
        self.hasher.on_key(piece, is_last);
    }

    fn keeps(&mut self, record: RecordOutline) -> bool {
        if record.has_key && record.offset >= self.start && self.full_at.is_none() {
            let put = self.map.put(self.hasher.digest(), record.offset);
            self.full_at = put.err().map(|_| record.offset);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_pieces_has_the_same_digest() {
        let key: Vec<u8> = (0..1000u32).map(|i| (i * i) as u8).collect();
        for len in [0, 1, 16, 17, 200, 241, 1000] {
            let digest_of = |pieces: &[&[u8]]| {
                let mut hasher = KeyHasher::default();
                for (i, piece) in pieces.iter().enumerate() {
                    hasher.on_key(piece, i + 1 == pieces.len());
                }
                hasher.digest()
            };
            let whole = digest_of(&[&key[..len]]);
            for cut in [0, len / 2, len] {
                assert_eq!(digest_of(&[&key[..cut], &key[cut..len]]), whole, "{len} bytes cut at {cut}");
            }
            assert_ne!(whole, digest_of(&[b"another"]));
        }
    }
}
