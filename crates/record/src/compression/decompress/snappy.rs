//! Snappy blocks: framed by the Java library's stream format ("xerial"), or one bare block.
//!
//! ```text
//!   82 'SNAPPY' 00 | version i32 | compatible version i32 | { length i32 | block }*
//! ```
//!
//! A copy may refer to any earlier byte of its block, so each block is decompressed whole.

use super::{CodecError, Fault, Piece};
use crate::compression::Codec;

/// The first bytes of the framed form. A bare block never starts with them: after the length, its first element would
/// be a copy, but there is nothing to copy from yet.
pub(crate) const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
/// Length in bytes of the magic and the two versions after it.
pub(crate) const STREAM_HEADER_LEN: usize = 16;
/// The version written in both fields, and the least that is read.
pub(crate) const VERSION: i32 = 1;

/// No element of a block yields more than 64 bytes from 3.
const RATIO_MAX: usize = 22;

pub(super) struct Decoder<'a> {
    rest: &'a [u8],
    input_len: usize,
    framed: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Result<Self, CodecError> {
        let input_len = input.len();
        if !input.starts_with(&MAGIC) {
            return Ok(Self { rest: input, input_len, framed: false });
        }
        let (Some(version), Some(rest)) = (input.get(8..12), input.get(STREAM_HEADER_LEN..)) else {
            return Err(CodecError::Truncated { codec: Codec::Snappy });
        };
        if version.first_chunk().is_none_or(|version| i32::from_be_bytes(*version) < VERSION) {
            return Err(CodecError::Corrupt { codec: Codec::Snappy, position: MAGIC.len() });
        }
        Ok(Self { rest, input_len, framed: true })
    }

    /// The next block, decompressed; `room` is what the limit has left.
    pub(super) fn piece(&mut self, buffer: &mut Vec<u8>, room: u64) -> Result<Piece<'a>, Fault> {
        let position = self.input_len - self.rest.len();
        let Some((block, len)) = self.take_block()? else { return Ok(Piece::End) };
        if len as u64 > room {
            return Err(Fault::OutputLimit);
        }
        if buffer.len() < len {
            // Unlike `resize`, this copies nothing and leaves fresh pages untouched.
            *buffer = vec![0; len];
        }
        let len =
            snap::raw::Decoder::new().decompress(block, buffer).map_err(|_| Fault::Corrupt(position))?;
        Ok(Piece::Buffer(0, len))
    }

    /// The next block, and the decompressed length that it declares. `None` at the end.
    fn take_block(&mut self) -> Result<Option<(&'a [u8], usize)>, Fault> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let position = self.input_len - self.rest.len();
        let block = if self.framed { self.framed_block()? } else { std::mem::take(&mut self.rest) };
        match snap::raw::decompress_len(block) {
            Ok(len) if len <= block.len().saturating_mul(RATIO_MAX) => Ok(Some((block, len))),
            Ok(_) | Err(_) => Err(Fault::Corrupt(position)),
        }
    }

    fn framed_block(&mut self) -> Result<&'a [u8], Fault> {
        let position = self.input_len - self.rest.len();
        let Some((len, rest)) = self.rest.split_first_chunk() else { return Err(Fault::Truncated) };
        let len = usize::try_from(i32::from_be_bytes(*len)).map_err(|_| Fault::Corrupt(position))?;
        let Some((block, rest)) = rest.split_at_checked(len) else { return Err(Fault::Truncated) };
        self.rest = rest;
        Ok(block)
    }
}

/// The memory that the decompression of snappy data takes: the length of its largest block, up to the first invalid
/// one. This reads only the headers of the blocks.
pub fn largest_snappy_block(input: &[u8]) -> u64 {
    let Ok(mut decoder) = Decoder::new(input) else { return 0 };
    let mut largest = 0;
    while let Ok(Some((_, len))) = decoder.take_block() {
        largest = largest.max(len);
    }
    largest as u64
}
