//! The batches of a read, from either tier.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::{LogSlice, ReadError};
use klamm_record::{BatchHeader, Batches};
use klamm_tier::RemoteRange;

/// Consecutive batches.
#[derive(Clone, Debug)]
pub enum RecordSlice {
    /// The batches are in a file of the log.
    Local(LogSlice),
    /// The batches are in the cache of the object store, and are complete and checked. The bytes occupy the
    /// cache until they are dropped, so a response keeps only the range.
    Remote(Bytes, RemoteRange),
}

impl RecordSlice {
    /// The size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Local(slice) => slice.len(),
            Self::Remote(bytes, _) => bytes.len(),
        }
    }

    /// Returns a range of the bytes, like [`LogSlice::part`].
    #[must_use]
    pub fn part(&self, range: Range<usize>) -> Self {
        match self {
            Self::Local(slice) => Self::Local(slice.part(range)),
            Self::Remote(bytes, remote) => {
                let end = range.end.min(bytes.len());
                Self::Remote(bytes.slice(range.start.min(end)..end), remote.part(range))
            }
        }
    }

    /// Returns the headers of the batches, like [`LogSlice::batch_headers`].
    pub fn batch_headers(&self) -> Result<Vec<BatchHeader>, ReadError> {
        match self {
            Self::Local(slice) => slice.batch_headers(),
            Self::Remote(bytes, _) => {
                Ok(Batches::new(bytes).flatten().map(|batch| *batch.header()).collect())
            }
        }
    }

    /// The bytes, which are read into `buffer` if they are in a file.
    pub fn read<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], ReadError> {
        match self {
            Self::Local(slice) => slice.read_into(buffer).map(|()| buffer.as_slice()),
            Self::Remote(bytes, _) => Ok(bytes),
        }
    }
}
