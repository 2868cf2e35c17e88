//! The leader epochs and the producers of a log at a *cut*, an offset at which a remote segment ends or the
//! local segments start. Remote segments, `.local-start` files and responses to followers have it in this
//! format:
//!
//! ```text
//!   version u8 = 1 | offset i64 | count u32 | (epoch i32, first offset i64)... | producer snapshot | CRC-32C u32
//! ```

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_types::{EpochEntry, LeaderEpoch, LeaderEpochCache, Offset};

use crate::producers::{Producers, snapshot};

const VERSION: u8 = 1;

/// The leader epochs and the producers of a log that ends at some offset. With it, an empty log can continue
/// there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CutState {
    offset: Offset,
    epochs: LeaderEpochCache,
    /// A valid producer snapshot.
    producers: Bytes,
}

/// Bytes that are not a [`CutState`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid state of leader epochs and producers: {reason}")]
pub struct CutStateError {
    pub reason: &'static str,
}

impl CutState {
    pub(super) fn new(offset: Offset, mut epochs: LeaderEpochCache, producers: &Producers) -> Self {
        epochs.truncate_from_end(offset);
        Self { offset, epochs, producers: snapshot::encode(producers).into() }
    }

    /// The state after further batches up to `end`, in the last epoch and without a producer id.
    #[must_use]
    pub fn continued_to(self, end: Offset) -> Self {
        Self { offset: end.max(self.offset), ..self }
    }

    /// The end of the records that the state describes.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// The leader epochs that start below [`offset`](Self::offset).
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The leader epoch of the offset before the cut; [`LeaderEpoch::NONE`] if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch)
    }

    pub(crate) fn snapshot(&self) -> &[u8] {
        &self.producers
    }

    /// Replaces the state of `producers` by this one.
    pub(crate) fn load_into(&self, producers: &mut Producers) {
        snapshot::load(producers, &self.producers).expect("the snapshot was checked when it was decoded");
    }

    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        bytes.put_i64(self.offset.0);
        bytes.put_u32(self.epochs.entries().len() as u32);
        for entry in self.epochs.entries() {
            bytes.put_i32(entry.epoch.0);
            bytes.put_i64(entry.start_offset.0);
        }
        bytes.put_slice(&self.producers);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes.into()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CutStateError> {
        Self::decode(bytes).map_err(|reason| CutStateError { reason })
    }

    fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let short = |_| "it ends too early";
        let (mut body, checksum) = bytes.split_last_chunk().ok_or("it ends too early")?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
            return Err("the checksum does not match");
        }
        if body.try_get_u8().map_err(short)? != VERSION {
            return Err("it has an unknown version");
        }
        let offset = Offset(body.try_get_i64().map_err(short)?);
        let mut entries = Vec::new();
        for _ in 0..body.try_get_u32().map_err(short)? {
            let epoch = LeaderEpoch(body.try_get_i32().map_err(short)?);
            let start_offset = Offset(body.try_get_i64().map_err(short)?);
            entries.push(EpochEntry { epoch, start_offset });
        }
        let is_possible =
            |entry: &EpochEntry| entry.epoch.0 >= 0 && (Offset::ZERO..offset).contains(&entry.start_offset);
        if offset < Offset::ZERO || !entries.iter().all(is_possible) {
            return Err("an offset or a leader epoch is out of range");
        }
        let epochs = LeaderEpochCache::from_entries(entries).map_err(|_| "its epochs are out of order")?;
        snapshot::decode(body)?;
        Ok(Self { offset, epochs, producers: Bytes::copy_from_slice(body) })
    }
}
