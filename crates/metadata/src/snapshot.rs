//! Writes an image as a snapshot, and reads it back. A snapshot consists of a header, chunks of the records
//! that rebuild the image, and a trailer with their number.

use bytes::Bytes;
use klamm_pb::metadata::v1 as pb;
use klamm_types::Offset;
use prost::Message;

use crate::{
    BATCH_BYTES_MAX, MetadataDelta, MetadataImage, MetadataProvenance, RecordError, ReplayError, from_batch,
    snapshot_records, to_batch,
};

/// The version of the framing. This binary reads no other one.
const VERSION: u32 = 1;

/// Records per chunk, some 100 kB.
const CHUNK_RECORDS: usize = 1_000;

/// Why a snapshot cannot be used.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A part is longer than any that is written.
    #[error("a snapshot part of {bytes} bytes is longer than the {BATCH_BYTES_MAX} allowed")]
    TooLong { bytes: usize },
    /// The bytes are not a snapshot part.
    #[error("malformed snapshot part")]
    Malformed(#[source] prost::DecodeError),
    /// A newer binary has written the snapshot.
    #[error("unknown snapshot version {version}")]
    UnknownVersion { version: u32 },
    /// A part is out of order: a chunk before the header, a second header, or anything after the trailer.
    #[error("a metadata snapshot part is out of order")]
    OutOfPlace,
    /// The number of records differs from that in the trailer.
    #[error("the snapshot has {found} records and should have {expected}")]
    Incomplete { found: u64, expected: u64 },
    /// A record cannot be decoded.
    #[error("a record of the snapshot cannot be decoded")]
    Record(#[from] RecordError),
    /// The records do not add up to an image.
    #[error("the records of the snapshot contradict each other")]
    Replay(#[from] ReplayError),
}

/// Writes an image as encoded [`pb::SnapshotPart`]s, one at a time, so that a large image needs no large
/// buffer.
///
/// A controller that continues to make decisions passes a clone of the image, which is cheap and never
/// changes.
#[derive(Debug)]
pub struct SnapshotWriter<'a> {
    image: &'a MetadataImage,
}

impl<'a> SnapshotWriter<'a> {
    pub fn new(image: &'a MetadataImage) -> Self {
        Self { image }
    }

    /// The parts in order: a header, chunks, a trailer.
    pub fn parts(&self) -> impl Iterator<Item = Bytes> + use<'a> {
        use pb::snapshot_part::Part;
        let MetadataProvenance { last_offset, last_epoch } = self.image.provenance;
        let header = pb::SnapshotHeader { version: VERSION, last_offset: last_offset.0, last_epoch };
        let mut records = snapshot_records(self.image);
        let mut written = Some(0u64);
        let rest = std::iter::from_fn(move || {
            let count = written?;
            let chunk: Vec<_> = records.by_ref().take(CHUNK_RECORDS).collect();
            if chunk.is_empty() {
                written = None;
                return Some(Part::Trailer(pb::SnapshotTrailer { records: count }));
            }
            written = Some(count + chunk.len() as u64);
            Some(Part::Chunk(to_batch(&chunk)))
        });
        let parts = std::iter::once(Part::Header(header)).chain(rest);
        parts.map(|part| pb::SnapshotPart { part: Some(part) }.encode_to_vec().into())
    }
}

/// Reads what a [`SnapshotWriter`] wrote.
#[derive(Debug)]
pub struct SnapshotReader {
    delta: MetadataDelta,
    header: Option<MetadataProvenance>,
    records: u64,
    complete: bool,
}

impl SnapshotReader {
    pub fn new() -> Self {
        Self { delta: MetadataDelta::new(MetadataImage::empty()), header: None, records: 0, complete: false }
    }

    /// The image in `parts`, which must be all parts of one snapshot.
    ///
    /// # Errors
    /// As [`push`](Self::push), and [`SnapshotError::OutOfPlace`] if the trailer is missing.
    pub fn read_all(parts: Vec<Bytes>) -> Result<MetadataImage, SnapshotError> {
        let mut reader = Self::new();
        let image = parts.into_iter().try_fold(None, |_, part| reader.push(part))?;
        image.ok_or(SnapshotError::OutOfPlace)
    }

    /// Takes the next part. After the trailer it returns the image, and takes nothing more.
    ///
    /// # Errors
    /// [`SnapshotError`]; the reader must then be discarded.
    pub fn push(&mut self, part: Bytes) -> Result<Option<MetadataImage>, SnapshotError> {
        if part.len() > BATCH_BYTES_MAX {
            return Err(SnapshotError::TooLong { bytes: part.len() });
        }
        let part = pb::SnapshotPart::decode(part).map_err(SnapshotError::Malformed)?;
        self.push_message(part)
    }

    /// Does the same as [`push`](Self::push) for a part that arrived inside another message.
    pub fn push_message(&mut self, part: pb::SnapshotPart) -> Result<Option<MetadataImage>, SnapshotError> {
        use pb::snapshot_part::Part;
        match (part.part, self.header) {
            _ if self.complete => Err(SnapshotError::OutOfPlace),
            (Some(Part::Header(header)), None) => {
                if header.version != VERSION {
                    return Err(SnapshotError::UnknownVersion { version: header.version });
                }
                let last_offset = Offset(header.last_offset);
                self.header = Some(MetadataProvenance { last_offset, last_epoch: header.last_epoch });
                Ok(None)
            }
            (Some(Part::Chunk(chunk)), Some(_)) => {
                for record in from_batch(chunk)? {
                    self.delta.replay(&record)?;
                    self.records += 1;
                }
                Ok(None)
            }
            (Some(Part::Trailer(trailer)), Some(provenance)) => {
                let (found, expected) = (self.records, trailer.records);
                if found != expected {
                    return Err(SnapshotError::Incomplete { found, expected });
                }
                self.complete = true;
                let image = MetadataDelta::clone(&self.delta).apply(provenance);
                Ok(Some(image))
            }
            _ => Err(SnapshotError::OutOfPlace),
        }
    }
}

impl Default for SnapshotReader {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod tests;
