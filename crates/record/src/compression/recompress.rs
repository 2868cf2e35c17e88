//! The same records under another codec (`compression.type` of a topic), or with other offset deltas.

use crate::batch::RecordBatch;
use crate::builder::{self, BuildError};
use crate::compression::Compression;
use crate::compression::compress::{CompressError, Compressor};
use crate::compression::decompress::Decompressor;
use crate::error::{BatchError, CodecError};
use crate::header::{ATTRIBUTES_AT, HEADER_LEN};
use crate::scan::{self, Limited, Stream};
use crate::varint::{put_varlong, varlong_len};

/// The size of a new batch is checked after this much input.
const STEP_LEN: usize = 1 << 20;

/// Why a batch cannot be given another codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecompressError {
    /// The batch cannot be read.
    #[error(transparent)]
    Read(#[from] BatchError),
    /// The batch cannot be written.
    #[error(transparent)]
    Write(#[from] BuildError),
}

impl From<CodecError> for RecompressError {
    fn from(error: CodecError) -> Self {
        Self::Read(error.into())
    }
}

impl From<CompressError> for RecompressError {
    fn from(error: CompressError) -> Self {
        Self::Write(error.into())
    }
}

/// Rewrites `batch` with another codec. The uncompressed bytes of the records stay the same, and of the header only
/// codec, length and CRC change.
///
/// The payload passes from the decompressor to the compressor in pieces. Neither the records nor the CRC of `batch`
/// are checked, so [`validate`](crate::validate) untrusted batches first.
///
/// # Errors
/// [`RecompressError::Read`] if the payload is malformed or larger than `decompressed_bytes_max` bytes when
/// decompressed; [`RecompressError::Write`] as soon as the new batch is found to exceed `size_max`. Its last
/// block is not checked.
pub fn recompress(
    batch: &RecordBatch<'_>,
    compression: Compression,
    decompressed_bytes_max: u64,
    size_max: usize,
) -> Result<Vec<u8>, RecompressError> {
    let codec = batch.attributes().compression()?;
    let mut decompressor = Decompressor::new(codec, batch.payload(), decompressed_bytes_max)?;
    let header = batch.bytes().get(..HEADER_LEN).unwrap_or_default().to_vec();
    let mut compressor = Compressor::new(compression, header)?;
    while decompressor.advance()? {
        write(&mut compressor, decompressor.chunk(), size_max)?;
    }
    finish(batch, compression, compressor)
}

/// Like [`recompress`], and makes the offset delta of each record its position in the batch.
///
/// # Errors
/// Those of [`recompress`]; a malformed record is a [`RecompressError::Read`].
pub fn renumber(
    batch: &RecordBatch<'_>,
    compression: Compression,
    decompressed_bytes_max: u64,
    size_max: usize,
) -> Result<Vec<u8>, RecompressError> {
    let codec = batch.attributes().compression()?;
    let mut records = Stream::new(Decompressor::new(codec, batch.payload(), decompressed_bytes_max)?);
    let header = batch.bytes().get(..HEADER_LEN).unwrap_or_default().to_vec();
    let mut compressor = Compressor::new(compression, header)?;
    let mut head = Vec::new();
    for index in 0..u32::try_from(batch.record_count()).unwrap_or(0) {
        let at = |fault| BatchError::at(index, fault);
        let left = scan::record_len(&mut records).map_err(at)?;
        let mut record = Limited { source: &mut records, left };
        let (timestamp_delta, _) = scan::deltas(&mut record).map_err(at)?;
        let rest = record.left;
        head.clear();
        put_varlong(&mut head, (1 + varlong_len(timestamp_delta) + varlong_len(index.into()) + rest) as i64);
        head.push(0);
        put_varlong(&mut head, timestamp_delta);
        put_varlong(&mut head, index.into());
        let mut written = write(&mut compressor, &head, size_max);
        scan::take_pieces(&mut record, rest, |piece, _| {
            written = written.and_then(|()| write(&mut compressor, piece, size_max));
        })
        .map_err(at)?;
        written?;
    }
    finish(batch, compression, compressor)
}

fn write(compressor: &mut Compressor, bytes: &[u8], size_max: usize) -> Result<(), RecompressError> {
    for step in bytes.chunks(STEP_LEN) {
        compressor.write(step)?;
        let output = compressor.output();
        let room =
            size_max.checked_sub(output.len()).ok_or(BuildError::Size { size: output.len() as u64 })?;
        if output.len() > 2 * STEP_LEN {
            // Pages that are never written take no memory, but growing by doubling would take up to three times the
            // batch size. That remains the fallback if the system refuses.
            let _ = output.try_reserve_exact(room.saturating_add(2 * STEP_LEN));
        }
    }
    Ok(())
}

/// Completes the new form of `batch`, whose header and records have been written to `compressor`.
fn finish(
    batch: &RecordBatch<'_>,
    compression: Compression,
    compressor: Compressor,
) -> Result<Vec<u8>, RecompressError> {
    let mut bytes = compressor.finish()?;
    let attributes = batch.attributes().with_codec(compression.codec());
    builder::put(&mut bytes, ATTRIBUTES_AT, attributes.0.to_be_bytes());
    builder::write_checksum(&mut bytes)?;
    Ok(bytes)
}
