//! Whole batches in a slice: read, walked, patched.

use crate::error::BatchError;
use crate::header::{ATTRIBUTES_AT, BatchHeader, HEADER_LEN};

/// A complete batch in a slice. Cheap to copy; dereferences to its [`BatchHeader`].
///
/// The header is valid and all bytes are present. The CRC and the records are not checked until
/// [`verify_crc`](Self::verify_crc) and [`validate`](crate::validate) are called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Deref)]
pub struct RecordBatch<'a> {
    #[deref]
    header: BatchHeader,
    bytes: &'a [u8],
}

impl<'a> RecordBatch<'a> {
    /// `bytes` must be the whole batch that `header` was parsed from.
    pub(crate) fn from_parts(header: BatchHeader, bytes: &'a [u8]) -> Self {
        Self { header, bytes }
    }

    /// Reads the batch at the start of `bytes`; what follows it is ignored.
    ///
    /// # Errors
    /// As for [`BatchHeader::parse`], and [`BatchError::Truncated`] if the batch does not end within `bytes`.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        match bytes.get(..header.size()) {
            Some(bytes) => Ok(Self { header, bytes }),
            None => Err(BatchError::Truncated { have: bytes.len(), need: header.size() }),
        }
    }

    /// The decoded header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The bytes of this batch, header included, and of no other.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The bytes after the header: the records, compressed by the codec of the attributes.
    pub fn payload(&self) -> &'a [u8] {
        self.bytes.get(HEADER_LEN..).unwrap_or_default()
    }

    /// Computes the CRC-32C of the batch and compares it with the stored one. Reads every byte.
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        let computed = crc32c::crc32c(self.bytes.get(ATTRIBUTES_AT..).unwrap_or_default());
        let stored = self.header.crc();
        if computed == stored { Ok(()) } else { Err(BatchError::Crc { stored, computed }) }
    }
}

/// The consecutive batches of a slice.
///
/// A partial batch at the end is an error, [`BatchError::Truncated`]; nothing follows an error.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> Batches<'a> {
    /// Walks `bytes` from the start.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0, failed: false }
    }

    /// How many bytes the batches returned so far take: where the next one starts, or the broken one.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<RecordBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = self.bytes.get(self.position..)?;
        if self.failed || rest.is_empty() {
            return None;
        }
        let batch = RecordBatch::parse(rest);
        match &batch {
            Ok(batch) => self.position += batch.size(),
            Err(_) => self.failed = true,
        }
        Some(batch)
    }
}

impl std::iter::FusedIterator for Batches<'_> {}
