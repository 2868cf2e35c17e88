//! gzip members. Like Java's clients, this reads any number of them in a row.

use std::io::{ErrorKind, Read};

use flate2::bufread::GzDecoder;

use super::{CodecError, Piece};
use crate::compression::Codec;

pub(super) struct Decoder<'a> {
    member: GzDecoder<&'a [u8]>,
    input_len: usize,
    is_past_first_member: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self { member: GzDecoder::new(input), input_len: input.len(), is_past_first_member: false }
    }

    pub(super) fn is_past_first_member(&self) -> bool {
        self.is_past_first_member
    }

    /// The next piece of at most [`PIECE_LEN`](super::PIECE_LEN) bytes.
    pub(super) fn piece(&mut self, buffer: &mut Vec<u8>) -> Result<Piece<'a>, CodecError> {
        loop {
            let read = self.member.read(super::first_piece(buffer));
            let rest = *self.member.get_ref();
            match read {
                Ok(0) if rest.is_empty() => return Ok(Piece::End),
                Ok(0) => {
                    self.member.reset(rest);
                    self.is_past_first_member = true;
                }
                Ok(len) => return Ok(Piece::Buffer(0, len)),
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Err(CodecError::Truncated { codec: Codec::Gzip });
                }
                Err(_) => {
                    return Err(CodecError::Corrupt {
                        codec: Codec::Gzip,
                        position: self.input_len - rest.len(),
                    });
                }
            }
        }
    }
}
