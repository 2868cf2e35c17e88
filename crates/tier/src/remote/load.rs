//! Fetches one part of a remote segment from the object store for the cache, and checks it.
//!
//! A *part* is a chunk, the index of the chunks, or the manifest. The index and the manifest are in the
//! trailer. `crate::segment` has the layout.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_types::{SegmentName, SegmentRef};

use super::RemoteError;
use crate::cache::Load;
use crate::segment::{Chunk, FormatError, Manifest, PartitionKey, SegmentEntry, SegmentIndex, Trailer};
use crate::store::{Store, StoreError};

/// How many of a trailer's last bytes are fetched to get its manifest. A manifest has one entry for each 256
/// older segments, so this is enough for a partition with 50,000 segments. A larger manifest takes a second
/// call.
const TAIL_BYTES: u64 = 32 << 10;

/// Identifies a part of a segment in the cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PartKey {
    partition: PartitionKey,
    name: SegmentName,
    part: Part,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Part {
    Manifest,
    Index,
    Chunk(usize),
}

#[derive(Clone, Debug)]
pub(super) enum PartLoad {
    Manifest(PartitionKey, SegmentRef),
    Index(PartitionKey, SegmentEntry),
    Chunk(PartitionKey, SegmentName, Arc<SegmentIndex>, usize),
    /// The chunk of a segment that has only one. A single call fetches it together with the index.
    OnlyChunk(PartitionKey, SegmentEntry),
}

#[derive(Clone, Debug)]
pub(super) enum PartValue {
    Manifest(Arc<Manifest>),
    Index(Arc<SegmentIndex>),
    Chunk(Arc<Chunk>),
}

impl PartKey {
    pub(super) fn is_chunk(&self) -> bool {
        matches!(self.part, Part::Chunk(_))
    }
}

impl PartValue {
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Manifest(manifest) => manifest.weight(),
            Self::Index(index) => {
                size_of_val(index.chunks.as_slice()) + size_of_val(index.aborted.as_slice())
            }
            Self::Chunk(chunk) => chunk.weight(),
        }
    }
}

impl Load for PartLoad {
    type Key = PartKey;
    type Value = PartValue;
    type Error = RemoteError;

    fn key(&self) -> PartKey {
        let (partition, name, part) = match *self {
            Self::Manifest(partition, segment) => (partition, segment.name, Part::Manifest),
            Self::Index(partition, entry) => (partition, entry.segment.name, Part::Index),
            Self::Chunk(partition, name, _, number) => (partition, name, Part::Chunk(number)),
            Self::OnlyChunk(partition, entry) => (partition, entry.segment.name, Part::Chunk(0)),
        };
        PartKey { partition, name, part }
    }

    fn weight(&self) -> usize {
        let bytes = self.bytes();
        (bytes.end - bytes.start) as usize
    }
}

impl PartLoad {
    fn bytes(&self) -> Range<u64> {
        match self {
            Self::Manifest(_, segment) => tail(*segment, TAIL_BYTES),
            Self::Index(_, entry) => entry.index_bytes(),
            Self::Chunk(_, _, index, number) => index.chunks[*number].bytes(),
            Self::OnlyChunk(_, entry) => 0..entry.index_bytes().end,
        }
    }

    pub(super) async fn run(self, store: &Store) -> Result<PartValue, RemoteError> {
        let PartKey { partition, name, .. } = self.key();
        let mut bytes = fetch(store, partition, name, self.bytes()).await?;
        if let Self::Manifest(_, segment) = self
            && let Ok(len) = Manifest::encoded_len(&bytes)
            && len > bytes.len()
        {
            bytes = fetch(store, partition, name, tail(segment, len as u64)).await?;
        }
        let position = self.bytes().start;
        let decoded = off_thread(move || self.decode(bytes)).await?;
        decoded.map_err(|source| RemoteError::damaged(partition, name, position, source))
    }

    fn decode(&self, mut bytes: Bytes) -> Result<PartValue, FormatError> {
        Ok(match self {
            Self::Manifest(partition, segment) => {
                PartValue::Manifest(Arc::new(Manifest::decode(*partition, *segment, &bytes)?))
            }
            Self::Index(partition, entry) => {
                PartValue::Index(Arc::new(SegmentIndex::decode(*partition, entry, &bytes)?))
            }
            Self::Chunk(_, _, index, number) => {
                PartValue::Chunk(Arc::new(Chunk::decode(index, *number, bytes)?))
            }
            Self::OnlyChunk(partition, entry) => {
                let batches = bytes.split_to(entry.segment.batches_len as usize);
                let index = SegmentIndex::decode(*partition, entry, &bytes)?;
                PartValue::Chunk(Arc::new(Chunk::decode(&index, 0, batches)?))
            }
        })
    }
}

/// The last `len` bytes of a trailer, or all of a shorter one.
fn tail(segment: SegmentRef, len: u64) -> Range<u64> {
    let trailer = Trailer::bytes(segment);
    trailer.end.saturating_sub(len).max(trailer.start)..trailer.end
}

pub(super) async fn fetch_trailer(
    store: &Store,
    partition: PartitionKey,
    segment: SegmentRef,
) -> Result<Trailer, RemoteError> {
    let bytes = fetch(store, partition, segment.name, Trailer::bytes(segment)).await?;
    let decoded = off_thread(move || Trailer::decode(partition, segment, &bytes)).await?;
    decoded.map_err(|source| RemoteError::damaged(partition, segment.name, segment.batches_len, source))
}

/// Fetches a range of a segment's bytes, at once from all pieces that hold some of it.
async fn fetch(
    store: &Store,
    partition: PartitionKey,
    name: SegmentName,
    bytes: Range<u64>,
) -> Result<Bytes, StoreError> {
    let ranges = partition.locate(name, bytes);
    let parts = try_join_all(ranges.iter().map(|range| store.get(&range.key, range.bytes.clone()))).await?;
    match parts.as_slice() {
        [only] => Ok(only.clone()),
        _ => off_thread(move || parts.concat().into()).await,
    }
}

/// Runs `work` on a blocking thread. Copying, checking or decompressing megabytes would delay the requests
/// that share the caller's thread.
pub(super) async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| StoreError::Closed)
}
