//! zstd frames.

use zstd::zstd_safe::{
    DCtx, DParameter, InBuffer, OutBuffer, ResetDirective, SafeResult, find_frame_compressed_size,
    get_frame_content_size,
};

use super::{CodecError, Piece};
use crate::compression::Codec;

/// The maximum window of a frame as a power of two: 128 MiB, which level 22 uses and the reference decoder accepts by
/// default.
const WINDOW_LOG_MAX: u32 = 27;

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// A frame with this flag has no window descriptor, and its window is its whole content.
const SINGLE_SEGMENT: u8 = 0x20;

/// The largest window that a frame of `input` declares (RFC 8878, 3.1.1.1.2), up to and including the first invalid one.
pub(super) fn widest_window(input: &[u8]) -> u64 {
    let frames =
        std::iter::successors(Some(input), |rest| rest.get(find_frame_compressed_size(rest).ok()?..));
    let window = |frame: &[u8]| match frame.strip_prefix(&MAGIC)? {
        [flags, ..] if flags & SINGLE_SEGMENT != 0 => get_frame_content_size(frame).ok()?,
        [_, descriptor, ..] => Some((8 + u64::from(descriptor & 7)) << (7 + (descriptor >> 3))),
        _ => None,
    };
    frames.filter_map(window).max().unwrap_or(0)
}

/// The state of the library: about 160 KiB of tables, and the window of the last frames.
pub(super) struct Context(DCtx<'static>);

impl Context {
    fn new() -> Option<Self> {
        let mut context = DCtx::try_create()?;
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).ok()?;
        Some(Self(context))
    }

    /// Its size in bytes, the window included.
    pub(super) fn size(&self) -> usize {
        self.0.sizeof()
    }
}

pub(super) struct Decoder<'a> {
    context: Context,
    input: &'a [u8],
    position: usize,
    /// Whether the input so far ends with a frame.
    between_frames: bool,
}

impl<'a> Decoder<'a> {
    /// Decompresses `input` with `context`, or with a new one.
    pub(super) fn new(input: &'a [u8], context: Option<Context>) -> Result<Self, CodecError> {
        let decoder = context.or_else(Context::new).and_then(|mut context| {
            context.0.reset(ResetDirective::SessionOnly).ok()?;
            Some(Self { context, input, position: 0, between_frames: true })
        });
        decoder.ok_or(CodecError::Corrupt { codec: Codec::Zstd, position: 0 })
    }

    pub(super) fn into_context(self) -> Context {
        self.context
    }

    /// The next piece of at most [`PIECE_LEN`](super::PIECE_LEN) bytes.
    pub(super) fn piece(&mut self, buffer: &mut Vec<u8>) -> Result<Piece<'a>, CodecError> {
        let buffer = super::first_piece(buffer);
        loop {
            let rest = self.input.get(self.position..).unwrap_or_default();
            if rest.is_empty() && self.between_frames {
                return Ok(Piece::End);
            }
            let (mut input, mut output) = (InBuffer::around(rest), OutBuffer::around(&mut *buffer));
            let hint: SafeResult = self.context.0.decompress_stream(&mut output, &mut input);
            let (read, written) = (input.pos(), output.pos());
            let corrupt = CodecError::Corrupt { codec: Codec::Zstd, position: self.position };
            self.between_frames = hint.map_err(|_| corrupt)? == 0;
            self.position += read;
            if written > 0 {
                return Ok(Piece::Buffer(0, written));
            }
            if read == 0 && !self.between_frames {
                return Err(CodecError::Truncated { codec: Codec::Zstd });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use crate::fills_zstd_window_over;

    fn frame(window_log: u32, len: usize) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.write_all(&vec![0; len]).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn only_a_wide_window_with_much_content_takes_much_memory() {
        let narrow = frame(18, 1 << 20);
        let wide = frame(19, 1 << 20);
        let single_segment = zstd::bulk::compress(&vec![0; 1 << 19], 3).unwrap();
        for harmless in [&narrow, &frame(27, 1 << 18), &Vec::new()] {
            assert!(!fills_zstd_window_over(harmless, 1 << 18));
        }
        for large in [&wide[..], &wide[..wide.len() - 1], &single_segment, &[narrow, wide.clone()].concat()] {
            assert!(fills_zstd_window_over(large, 1 << 18));
        }
    }
}
