//! Encodes and checks the sections of a remote segment's trailer: the index, the state and the manifest,
//! which follow the batches. Numbers are big-endian.
//!
//! A section is its payload, then the payload's length (u32), the version (u16) and a CRC-32C (u32). The
//! checksum also covers the partition and the segment's name, so an intact object under the wrong key is
//! rejected.

use bytes::{Buf as _, BufMut as _, TryGetError};
use klamm_record::BatchError;
use klamm_types::{LeaderEpoch, Offset, SegmentName, SegmentRef};

use super::PartitionKey;

const VERSION: u16 = 1;
pub(super) const FOOTER_LEN: usize = 10;

/// Why bytes are not a valid remote segment, or cannot be written as one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    #[error("{part}: crc mismatch")]
    Checksum { part: &'static str },
    #[error("the trailer has version {version}, which a newer release wrote")]
    Version { version: u16 },
    #[error("the trailer is incomplete")]
    Truncated,
    #[error("the trailer has {len} bytes, which is more than the format allows")]
    TooLarge { len: usize },
    /// The parts of the segment disagree with each other or with the partition's pointer.
    #[error("the trailer contradicts itself or the pointer")]
    Inconsistent,
    #[error("offset {offset} is out of order: expected {expected} or later")]
    OutOfOrder { offset: Offset, expected: Offset },
    #[error("cannot copy its records: {reason}")]
    Records { reason: String },
    #[error("invalid batch: {0}")]
    Batch(#[from] BatchError),
}

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}

/// The segment to which a section belongs.
#[derive(Clone, Copy)]
pub(super) struct Owner(pub(super) PartitionKey, pub(super) SegmentName);

impl Owner {
    /// Returns the CRC-32C of the key of the segment's first object, followed by `bytes`.
    fn checksum(self, bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(self.0.key(self.1, 0).as_bytes()), bytes)
    }

    /// Appends a section to `out`. The caller checks that the whole trailer's length fits 32 bits.
    pub(super) fn put_section(self, out: &mut Vec<u8>, put_payload: impl FnOnce(&mut Vec<u8>)) {
        let start = out.len();
        put_payload(out);
        out.put_u32((out.len() - start) as u32);
        out.put_u16(VERSION);
        out.put_u32(self.checksum(&out[start..]));
    }

    /// Removes the last section from `bytes`, and returns its payload.
    pub(super) fn take_section<'a>(
        self,
        bytes: &mut &'a [u8],
        part: &'static str,
    ) -> Result<&'a [u8], FormatError> {
        let len = last_section_len(bytes)?;
        let start = bytes.len().checked_sub(len).ok_or(FormatError::Checksum { part })?;
        let (before, section) = bytes.split_at(start);
        let (payload, footer) = section.split_at(len - FOOTER_LEN);
        let mut footer = &footer[4..];
        let version = footer.try_get_u16()?;
        if footer.try_get_u32()? != self.checksum(&section[..len - 4]) {
            return Err(FormatError::Checksum { part });
        }
        if version != VERSION {
            return Err(FormatError::Version { version });
        }
        *bytes = before;
        Ok(payload)
    }
}

/// The length that the last section of `bytes` claims to have, with its footer.
pub(super) fn last_section_len(bytes: &[u8]) -> Result<usize, FormatError> {
    let mut footer = bytes.last_chunk::<FOOTER_LEN>().ok_or(FormatError::Truncated)?.as_slice();
    Ok(footer.try_get_u32()? as usize + FOOTER_LEN)
}

pub(super) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32(items.len() as u32);
    items.iter().for_each(|item| put(item, out));
}

pub(super) fn get_list<T>(
    bytes: &mut &[u8],
    get: impl Fn(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    let count = bytes.try_get_u32()?;
    let mut items = (0..count).map(|_| get(bytes)).collect::<Result<Vec<T>, _>>()?;
    items.shrink_to_fit();
    Ok(items)
}

pub(super) fn put_segment(segment: &SegmentRef, out: &mut Vec<u8>) {
    out.put_u64(segment.name.sequence);
    out.put_i32(segment.name.leader_epoch.0);
    out.put_u64(segment.name.nonce);
    out.put_u64(segment.batches_len);
    out.put_u32(segment.trailer_len);
}

pub(super) fn get_segment(bytes: &mut &[u8]) -> Result<SegmentRef, FormatError> {
    let name = SegmentName {
        sequence: bytes.try_get_u64()?,
        leader_epoch: LeaderEpoch(bytes.try_get_i32()?),
        nonce: bytes.try_get_u64()?,
    };
    Ok(SegmentRef { name, batches_len: bytes.try_get_u64()?, trailer_len: bytes.try_get_u32()? })
}
