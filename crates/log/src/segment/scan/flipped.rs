//! Tells a flipped bit from a torn write, without knowing what was flushed.
//!
//! A torn write leaves a short file, or whole sectors without their new bytes. So a batch that is valid except for one
//! bit was written completely, and damaged later. The checksum of a large torn batch may point to a bit by chance
//! (once in 500 for a mebibyte), so a batch with a sector of zeros always counts as torn.

use std::io;
use std::ops::Range;

use klamm_record::{BatchHeader, HEADER_LEN, LOG_OVERHEAD};
use klamm_types::Offset;

use super::search::{CRC_AT, LENGTH_AT, MAGIC, MAGIC_AT};
use super::{BatchScanner, CRC_START};
use crate::disk::fs::{LogFile, read_exact_at};

/// Disks write and lose no less than this at a time.
pub(crate) const SECTOR: u64 = 512;
/// The polynomial of CRC-32C, with the lowest bit first.
const CRC_POLYNOMIAL: u32 = 0x82f6_3b78;

type Header = [u8; HEADER_LEN];

/// The end offset of the invalid batch at the start of `bytes`, if one flipped bit explains it and no torn write does.
/// `expected` is the end offset of the batch before it.
pub(crate) fn end_if_flipped(
    file: &dyn LogFile,
    bytes: Range<u64>,
    expected: Offset,
) -> io::Result<Option<Offset>> {
    if bytes.end - bytes.start < HEADER_LEN as u64 {
        return Ok(None);
    }
    let mut stored = [0; HEADER_LEN];
    read_exact_at(file, &mut stored, bytes.start)?;
    let Some(original) = original_header(file, &bytes, stored, expected)? else { return Ok(None) };
    // The first sector may have only a few bytes of the batch, which differ from zeros in one bit.
    let first = ..HEADER_LEN.min((SECTOR - bytes.start % SECTOR) as usize);
    if is_zero(&stored[first]) && !is_zero(&original[first]) {
        return Ok(None);
    }
    let header = BatchHeader::parse(&original).ok();
    Ok(header.filter(|header| header.base_offset() >= expected).map(|header| header.next_offset()))
}

/// The number of the one bit among `len` bytes whose flip changes their CRC-32C by `difference`.
pub(crate) fn flipped_bit(difference: u32, len: usize) -> Option<usize> {
    // A CRC is linear: how a flipped bit changes it depends only on that bit's distance from the end.
    let next = |change: &u32| Some((change >> 1) ^ ((change & 1) * CRC_POLYNOMIAL));
    let changes = std::iter::successors(Some(CRC_POLYNOMIAL), next);
    let bits_after = changes.take(len * 8).position(|change| change == difference)?;
    Some(len * 8 - 1 - bits_after)
}

/// The header as it was before one bit of its batch flipped.
fn original_header(
    file: &dyn LogFile,
    bytes: &Range<u64>,
    stored: Header,
    expected: Offset,
) -> io::Result<Option<Header>> {
    match crc_difference(file, bytes, &stored)? {
        // Only the base offset and the leader epoch are left to be wrong.
        Some(0) => {
            let base_offset = i64::from_be_bytes(std::array::from_fn(|i| stored[i]));
            let mut original = stored;
            original[..LENGTH_AT].copy_from_slice(&expected.0.to_be_bytes());
            return Ok(((base_offset ^ expected.0).count_ones() <= 1).then_some(original));
        }
        Some(difference) if difference.is_power_of_two() => return Ok(Some(stored)),
        Some(difference) => {
            let size = size_of_batch(&stored);
            if let Some(bit) = flipped_bit(difference, size as usize - CRC_START) {
                let bit = CRC_START * 8 + bit;
                let byte = bit as u64 / 8;
                let is_alone_in_sector = byte + 1 == size && (bytes.start + byte).is_multiple_of(SECTOR);
                return Ok((!is_alone_in_sector).then(|| with_flip(stored, bit)));
            }
        }
        None => {}
    }
    for bit in (LENGTH_AT * 8..LOG_OVERHEAD * 8).chain(MAGIC_AT * 8..MAGIC_AT * 8 + 8) {
        let original = with_flip(stored, bit);
        if crc_difference(file, bytes, &original)? == Some(0) {
            return Ok(Some(original));
        }
    }
    Ok(None)
}

/// The difference between the stored and the computed checksum of the batch that `header` describes. `None` if there is
/// no such batch, or one of its later sectors has only zeros.
fn crc_difference(file: &dyn LogFile, bytes: &Range<u64>, header: &Header) -> io::Result<Option<u32>> {
    let size = size_of_batch(header);
    let end = bytes.start + size;
    if header[MAGIC_AT] != MAGIC || size < HEADER_LEN as u64 || end > bytes.end {
        return Ok(None);
    }
    let mut buffer = vec![0; BatchScanner::BULK_BUFFER];
    let mut position = bytes.start + CRC_START as u64;
    let mut computed = 0;
    while position < end {
        let chunk_end = end.min(position - position % SECTOR + buffer.len() as u64);
        let chunk = &mut buffer[..(chunk_end - position) as usize];
        read_exact_at(file, chunk, position)?;
        let boundary = chunk.len().min((position.next_multiple_of(SECTOR) - position) as usize);
        // Most batches end with one zero, which is their last record's count of headers.
        if chunk[boundary..].chunks(SECTOR as usize).any(|sector| sector.len() > 1 && is_zero(sector)) {
            return Ok(None);
        }
        computed = crc32c::crc32c_append(computed, chunk);
        position = chunk_end;
    }
    Ok(Some(computed ^ u32::from_be_bytes(std::array::from_fn(|i| header[CRC_AT as usize + i]))))
}

fn size_of_batch(header: &Header) -> u64 {
    LOG_OVERHEAD as u64 + u64::from(u32::from_be_bytes(std::array::from_fn(|i| header[LENGTH_AT + i])))
}

/// Does not change the header if `bit` is after it.
fn with_flip(mut header: Header, bit: usize) -> Header {
    if let Some(byte) = header.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
    header
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
