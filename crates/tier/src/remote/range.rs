//! Refers to the remote records of a response that its client has not read yet. They lie in one chunk.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::parts::{Lease, Loan};
use super::{RemoteError, until_ready};
use crate::segment::Chunk;

/// A range of a chunk's bytes. It keeps the chunk in the cache for a few seconds only, so that clients that
/// do not read their responses cannot block other readers. If the chunk is evicted later, it can be fetched
/// again.
#[derive(Clone, derive_more::Debug)]
#[debug("RemoteRange({bytes:?})")]
pub struct RemoteRange {
    loan: Arc<Loan>,
    bytes: Range<usize>,
}

impl RemoteRange {
    pub(super) fn new(chunk: &Lease, bytes: Range<usize>) -> Self {
        Self { loan: Arc::new(chunk.loan()), bytes }
    }

    /// The size in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns a part of this range. `range` counts from its start, and is cut off at its end.
    #[must_use]
    pub fn part(&self, range: Range<usize>) -> Self {
        let end = range.end.min(self.size());
        let bytes = self.bytes.start + range.start.min(end)..self.bytes.start + end;
        Self { loan: Arc::clone(&self.loan), bytes }
    }

    /// Skips bytes that were sent.
    pub fn advance(&mut self, count: usize) {
        self.bytes.start += count.min(self.size());
    }

    /// Returns the bytes, or `None` if the chunk was evicted. They do not count against the cache, so drop
    /// them soon.
    pub fn cached(&self) -> Option<Bytes> {
        Some(Bytes::from_owner(Uncounted(self.loan.chunk.upgrade()?)).slice(self.bytes.clone()))
    }

    /// Loads the chunk into the cache again, and returns the same range of it.
    pub async fn reload(self) -> Result<Self, RemoteError> {
        let chunk = until_ready(|waiter| self.loan.parts.chunk(&self.loan.load, waiter)).await?;
        Ok(Self::new(&chunk, self.bytes))
    }
}

impl PartialEq for RemoteRange {
    fn eq(&self, other: &Self) -> bool {
        self.loan.chunk.ptr_eq(&other.loan.chunk) && self.bytes == other.bytes
    }
}

impl Eq for RemoteRange {}

struct Uncounted(Arc<Chunk>);

impl AsRef<[u8]> for Uncounted {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}
