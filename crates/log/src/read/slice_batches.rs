//! The single batches of a slice, for readers that send only some of them.

use std::ops::Range;

use klamm_record::{BatchError, BatchHeader};

use super::LogSlice;
use crate::error::{Describe as _, ReadError};
use crate::segment::scan::{BatchScanner, ScanError};

/// The size of the buffer for reading headers. It holds many small batches, and little of a large one.
const HEADERS_BUFFER: usize = 4 << 10;

impl LogSlice {
    /// The header of the slice's batch, if the slice is known to be exactly one. This does not read the disk.
    pub fn only_batch(&self) -> Option<BatchHeader> {
        self.first.filter(|first| first.size() == self.len)
    }

    /// The headers of the complete batches, in order. The batches follow one another without a gap from the
    /// first byte of the slice on.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the first batch is invalid; errors of the disk.
    pub fn batch_headers(&self) -> Result<Vec<BatchHeader>, ReadError> {
        if let Some(only) = self.only_batch() {
            return Ok(vec![only]);
        }
        let end = self.position + self.len as u64;
        let mut scanner = BatchScanner::new(self.source.file().as_ref(), self.position, end, HEADERS_BUFFER);
        let mut headers = Vec::new();
        loop {
            match scanner.next() {
                Ok(Some(batch)) => headers.push(batch.header),
                Ok(None) => return Ok(headers),
                Err(ScanError::Io(error)) => Err(error).describe("read", &self.segment.log().path())?,
                Err(ScanError::Damaged { position, reason }) => {
                    if !matches!(reason, BatchError::Truncated { .. }) {
                        self.segment.condition.suspect();
                    }
                    if headers.is_empty() {
                        return Err(ReadError::Corrupt { path: self.segment.log().path(), position, reason });
                    }
                    return Ok(headers);
                }
            }
        }
    }

    /// The `bytes` of this slice. Bytes past its end are left out. [`Self::batch_headers`] works only on a part
    /// that begins with a batch.
    #[must_use]
    pub fn part(&self, bytes: Range<usize>) -> Self {
        let end = bytes.end.min(self.len);
        let start = bytes.start.min(end);
        Self {
            position: self.position + start as u64,
            len: end - start,
            checked: None,
            first: None,
            ..self.clone()
        }
    }
}
