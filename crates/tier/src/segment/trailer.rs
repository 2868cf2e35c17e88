//! The trailer of a remote segment, which follows its batches. It has the index of those batches, the log's
//! state at their end, and the manifest.

use std::ops::Range;

use bytes::Bytes;
use klamm_types::SegmentRef;

use super::encoding::Owner;
use super::{FormatError, Manifest, PartitionKey, SegmentIndex};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trailer {
    pub index: SegmentIndex,
    /// The leader epochs and producers at the segment's end, as `klamm-log` encodes them.
    pub state: Bytes,
    pub manifest: Manifest,
}

impl Trailer {
    /// The bytes of `segment` that [`decode`](Self::decode) takes.
    pub fn bytes(segment: SegmentRef) -> Range<u64> {
        segment.batches_len..segment.batches_len + u64::from(segment.trailer_len)
    }

    pub fn decode(partition: PartitionKey, segment: SegmentRef, bytes: &[u8]) -> Result<Self, FormatError> {
        let manifest = Manifest::decode(partition, segment, bytes)?;
        let mut rest = &bytes[..bytes.len() - Manifest::encoded_len(bytes)?];
        let state = Bytes::copy_from_slice(Owner(partition, segment.name).take_section(&mut rest, "state")?);
        let own = manifest.recent.last().ok_or(FormatError::Inconsistent)?;
        Ok(Self { index: SegmentIndex::decode(partition, own, rest)?, state, manifest })
    }

    /// Returns the encoded trailer, and the length of its index. Neither length depends on the values in the
    /// manifest.
    pub(super) fn encode(&self, owner: Owner) -> (Vec<u8>, usize) {
        let mut out = Vec::new();
        owner.put_section(&mut out, |out| self.index.put(out));
        let index_len = out.len();
        owner.put_section(&mut out, |out| out.extend_from_slice(&self.state));
        owner.put_section(&mut out, |out| self.manifest.put(out));
        (out, index_len)
    }
}
