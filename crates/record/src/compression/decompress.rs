//! Decompression piece by piece, with a limit on what comes out.

mod gzip;
mod lz4;
pub(crate) mod snappy;
mod zstd;

use crate::compression::Codec;
use crate::error::CodecError;

/// Size in bytes of the pieces that gzip and zstd are decompressed in.
const PIECE_LEN: usize = 32 << 10;

/// Memory that one decompression leaves to the next: tables and buffers that are costly to set up.
///
/// At most 4 MiB for a piece and 16 MiB for zstd are kept; what a batch needed beyond that is freed with it.
#[derive(Default)]
pub struct CodecMemory {
    buffer: Vec<u8>,
    zstd: Option<zstd::Context>,
}

/// The largest buffer that is kept: one block of LZ4.
const BUFFER_KEPT_MAX: usize = 4 << 20;
/// The largest zstd context that is kept: a window of 8 MiB, which levels up to 19 use.
const ZSTD_KEPT_MAX: usize = 16 << 20;

/// Decompresses one run of bytes, piece by piece.
///
/// The total size of the pieces never exceeds the limit. Memory is limited to one piece, which is
/// - nothing for uncompressed bytes, which are passed on unchanged;
/// - 32 KiB for gzip, and its history of 32 KiB;
/// - 32 KiB for zstd, and its window: at most 128 MiB, of which no more is touched than has been produced;
/// - one block for LZ4: at most 4 MiB, and no more than 255 times the compressed block;
/// - one block for snappy, no more than 22 times the compressed block. librdkafka and franz-go write a whole batch as
///   one block; see [`largest_snappy_block`](crate::largest_snappy_block).
pub struct Decompressor<'a> {
    engine: Engine<'a>,
    input: &'a [u8],
    codec: Codec,
    limit: u64,
    produced: u64,
    piece: Piece<'a>,
    buffer: Vec<u8>,
    /// An unused zstd context, which is kept for later decompressions while this one uses another codec.
    zstd: Option<zstd::Context>,
}

enum Engine<'a> {
    Plain(&'a [u8]),
    Gzip(Box<gzip::Decoder<'a>>),
    Snappy(snappy::Decoder<'a>),
    Lz4(lz4::Decoder<'a>),
    Zstd(Box<zstd::Decoder<'a>>),
}

/// Where a piece of output is.
#[derive(Clone, Copy)]
enum Piece<'a> {
    /// In the input, since it was stored uncompressed.
    Input(&'a [u8]),
    /// In the buffer, from the one position to the other.
    Buffer(usize, usize),
    /// Nowhere: all has been produced.
    End,
}

impl<'a> Decompressor<'a> {
    /// Prepares to decompress `input`, which may become at most `limit` bytes.
    ///
    /// # Errors
    /// [`CodecError`] if `input` does not even start like the codec's format; the empty input is truncated data of
    /// every codec but [`Codec::None`].
    pub fn new(codec: Codec, input: &'a [u8], limit: u64) -> Result<Self, CodecError> {
        Self::with_memory(codec, input, limit, CodecMemory::default())
    }

    /// Like [`new`](Self::new), with memory from an earlier decompression; see [`into_memory`](Self::into_memory).
    ///
    /// # Errors
    /// As [`new`](Self::new); the memory is then freed.
    pub fn with_memory(
        codec: Codec,
        input: &'a [u8],
        limit: u64,
        memory: CodecMemory,
    ) -> Result<Self, CodecError> {
        let CodecMemory { buffer, mut zstd } = memory;
        if codec != Codec::None && input.is_empty() {
            return Err(CodecError::Truncated { codec });
        }
        let engine = match codec {
            Codec::None => Engine::Plain(input),
            Codec::Gzip => Engine::Gzip(Box::new(gzip::Decoder::new(input))),
            Codec::Snappy => Engine::Snappy(snappy::Decoder::new(input)?),
            Codec::Lz4 => Engine::Lz4(lz4::Decoder::new(input)?),
            Codec::Zstd => Engine::Zstd(Box::new(zstd::Decoder::new(input, zstd.take())?)),
        };
        Ok(Self { engine, input, codec, limit, produced: 0, piece: Piece::Buffer(0, 0), buffer, zstd })
    }

    /// Produces the next piece; `false` once the input has ended as its format demands. A piece may be empty.
    ///
    /// # Errors
    /// [`CodecError`]; do not call again after an error.
    pub fn advance(&mut self) -> Result<bool, CodecError> {
        let room = self.limit - self.produced;
        let (buffer, codec) = (&mut self.buffer, self.codec);
        self.piece = match &mut self.engine {
            Engine::Plain(rest) => plain_piece(rest),
            Engine::Gzip(decoder) => decoder.piece(buffer)?,
            Engine::Snappy(decoder) => decoder.piece(buffer, room).map_err(|e| e.of(codec, self.limit))?,
            Engine::Lz4(decoder) => decoder.piece(buffer, room).map_err(|e| e.of(codec, self.limit))?,
            Engine::Zstd(decoder) => decoder.piece(buffer)?,
        };
        let len = self.chunk().len() as u64;
        if len > room {
            return Err(CodecError::OutputLimit { codec, limit: self.limit });
        }
        self.produced += len;
        Ok(!matches!(self.piece, Piece::End))
    }

    /// The piece that [`advance`](Self::advance) produced last; empty before the first and after the last.
    pub fn chunk(&self) -> &[u8] {
        match self.piece {
            Piece::Input(bytes) => bytes,
            Piece::Buffer(start, end) => self.buffer.get(start..end).unwrap_or_default(),
            Piece::End => &[],
        }
    }

    /// How many bytes all pieces so far have together.
    pub fn produced(&self) -> u64 {
        self.produced
    }

    /// Whether some consumers could not decompress the input, although this has. Call it after the last piece.
    pub(crate) fn needs_recompression(&self) -> bool {
        match &self.engine {
            // librdkafka reads only the first member.
            Engine::Gzip(decoder) => decoder.is_past_first_member(),
            Engine::Lz4(_) => lz4::has_unreadable_block(self.input),
            Engine::Plain(_) | Engine::Snappy(_) | Engine::Zstd(_) => false,
        }
    }

    /// Stops the decompression, finished or not, and returns its buffers for the next one.
    pub fn into_memory(self) -> CodecMemory {
        let zstd = match self.engine {
            Engine::Zstd(decoder) => Some(decoder.into_context()),
            _ => self.zstd,
        };
        let buffer = if self.buffer.capacity() > BUFFER_KEPT_MAX { Vec::new() } else { self.buffer };
        CodecMemory { buffer, zstd: zstd.filter(|context| context.size() <= ZSTD_KEPT_MAX) }
    }
}

/// Whether the decompression of zstd frames would take more than `bytes` for its window. This takes about that much
/// itself at most. For the windows of the usual levels, it reads only headers.
pub fn fills_zstd_window_over(input: &[u8], bytes: u64) -> bool {
    let decompress = || {
        let mut decompressor = Decompressor::new(Codec::Zstd, input, bytes)?;
        while decompressor.advance()? {}
        Ok(())
    };
    zstd::widest_window(input) > bytes && matches!(decompress(), Err(CodecError::OutputLimit { .. }))
}

/// An error of a block decoder: [`CodecError`] without the fields that all decoders share.
enum Fault {
    Corrupt(usize),
    Truncated,
    Trailing(usize),
    OutputLimit,
}

impl Fault {
    fn of(self, codec: Codec, limit: u64) -> CodecError {
        match self {
            Self::Corrupt(position) => CodecError::Corrupt { codec, position },
            Self::Truncated => CodecError::Truncated { codec },
            Self::Trailing(count) => CodecError::Trailing { codec, count },
            Self::OutputLimit => CodecError::OutputLimit { codec, limit },
        }
    }
}

fn plain_piece<'a>(rest: &mut &'a [u8]) -> Piece<'a> {
    match std::mem::take(rest) {
        [] => Piece::End,
        bytes => Piece::Input(bytes),
    }
}

/// The first [`PIECE_LEN`] bytes of `buffer`, which is extended if necessary.
fn first_piece(buffer: &mut Vec<u8>) -> &mut [u8] {
    if buffer.len() < PIECE_LEN {
        buffer.resize(PIECE_LEN, 0);
    }
    buffer.get_mut(..PIECE_LEN).unwrap_or_default()
}

#[cfg(test)]
#[path = "decompress_test.rs"]
mod tests;
