//! A *receipt* proves that a history of the metadata has committed a segment.
//!
//! Each manifest names the segment before its own, so a pointer proves all earlier segments too. That chain
//! ends when a pointer loses its last record, and a receipt then takes the pointer's place. Its key is that
//! of a piece with a very high number, so it is deleted with its segment.

use bytes::{Buf as _, BufMut as _};
use klamm_metadata::{HistoryImage, HistoryPosition};
use klamm_types::{SegmentName, SegmentRef};

use super::encoding::{Owner, get_segment, put_segment};
use super::{FormatError, PartitionKey, Piece};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    pub segment: SegmentRef,
    /// A position at which the history had committed the segment.
    pub position: HistoryPosition,
}

impl Receipt {
    /// The pieces from this number on are receipts.
    pub const FIRST_PIECE: u64 = 1 << 32;

    /// The number depends on the timeline, so that two histories which share a segment each keep a receipt.
    pub fn to_piece(&self, partition: PartitionKey) -> Piece {
        let HistoryPosition { timeline, sequence, records } = self.position;
        let mut bytes = Vec::new();
        Owner(partition, self.segment.name).put_section(&mut bytes, |out| {
            put_segment(&self.segment, out);
            out.put_slice(&timeline);
            out.put_u64(sequence);
            out.put_u64(records);
        });
        let hash = crc32c::crc32c_append(crc32c::crc32c(&timeline), &records.to_be_bytes());
        let key = partition.key(self.segment.name, Self::FIRST_PIECE + u64::from(hash));
        Piece { key, bytes: bytes.into() }
    }

    pub fn decode(partition: PartitionKey, name: SegmentName, mut bytes: &[u8]) -> Result<Self, FormatError> {
        let mut payload = Owner(partition, name).take_section(&mut bytes, "receipt")?;
        let segment = get_segment(&mut payload)?;
        let position = HistoryPosition {
            timeline: payload.try_get_u128()?.to_be_bytes(),
            sequence: payload.try_get_u64()?,
            records: payload.try_get_u64()?,
        };
        Ok(Self { segment, position })
    }

    /// Whether `history` has committed the segment. A timeline that it does not remember proves nothing.
    pub fn is_of(&self, history: &HistoryImage) -> bool {
        history.timeline(self.position.timeline).is_some_and(|known| known.records >= self.position.records)
    }
}
