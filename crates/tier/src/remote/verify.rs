//! Checks a partition's objects against their checksums, for `klamm tier verify` and for the broker's alarms.
//! It works in bounded steps, and reads from the store and not from the cache.
//!
//! A step finds the segments in the manifest, and checks their chunks.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use klamm_types::{Offset, SegmentRef, TierPointer};

use super::load::{PartLoad, PartValue, fetch_trailer};
use super::{Remote, RemoteError};
use crate::segment::{Manifest, PartitionKey, SegmentEntry};

/// One step checks at most this many chunks, in at most [`STEP_SEGMENTS`] segments.
const STEP_CHUNKS: usize = 32;
const STEP_SEGMENTS: usize = 16;
/// How many chunks are in memory at a time.
const CONCURRENT_CHUNKS: usize = 4;

/// The result of one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The offset at which the next step begins. After the last step, this is the pointer's end.
    pub end: Offset,
    /// The size of the intact batches.
    pub bytes: u64,
    /// Offsets whose objects are missing or altered, in order.
    pub damage: Vec<(Range<Offset>, RemoteError)>,
}

impl Verified {
    /// Records the offsets up to `end` as damaged if `result` shows that. Any other error is returned, since
    /// it says nothing about the objects.
    fn add<T>(&mut self, end: Offset, result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_damage() => {
                self.damage.push((self.end..end, error));
                self.end = end;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl Remote {
    /// Checks the next segments or chunks from `start` on. One step runs at a time, which bounds the memory.
    pub async fn verify(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        start: Offset,
    ) -> Result<Verified, RemoteError> {
        let verified = self.verify_chunks(partition, pointer, start, STEP_CHUNKS).await?;
        for (offsets, _) in &verified.damage {
            self.suspect(partition, offsets.start);
        }
        Ok(verified)
    }

    pub(super) async fn verify_chunks(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        start: Offset,
        mut chunks_left: usize,
    ) -> Result<Verified, RemoteError> {
        let _turn = self.0.verifying.lock().await;
        let mut verified =
            Verified { end: start.clamp(pointer.start, pointer.end), bytes: 0, damage: Vec::new() };
        let Some(newest) = pointer.newest.filter(|_| verified.end < pointer.end) else { return Ok(verified) };
        let loaded = self.stored_manifest(partition, newest).await;
        let Some(mut manifest) = verified.add(pointer.end, loaded)? else { return Ok(verified) };
        if let Some(&page) = manifest.page_for(verified.end) {
            let loaded = self.stored_manifest(partition, page.segment).await;
            let Some(loaded) = verified.add(page.end, loaded)? else { return Ok(verified) };
            manifest = loaded;
        }
        if manifest.recent_for(verified.end).is_none() {
            verified.add::<()>(pointer.end, Err(RemoteError::inconsistent(partition, newest)))?;
        }
        for _ in 0..STEP_SEGMENTS {
            let Some(entry) = manifest.recent_for(verified.end).filter(|_| chunks_left > 0) else { break };
            chunks_left -= self.verify_segment(partition, entry, chunks_left, &mut verified).await?;
        }
        Ok(verified)
    }

    /// Checks up to `chunks_max` chunks of a segment, and returns how many it has read.
    async fn verify_segment(
        &self,
        partition: PartitionKey,
        entry: &SegmentEntry,
        chunks_max: usize,
        verified: &mut Verified,
    ) -> Result<usize, RemoteError> {
        let store = &self.0.parts.store;
        let trailer = fetch_trailer(store, partition, entry.segment).await;
        let Some(trailer) = verified.add(entry.end, trailer)? else { return Ok(0) };
        let index = Arc::new(trailer.index);
        let count = index.chunks.len();
        let first = index.chunk_for(verified.end).unwrap_or(count);
        let numbers = first..count.min(first + chunks_max);
        let check = |number| {
            let load = PartLoad::Chunk(partition, entry.segment.name, Arc::clone(&index), number);
            async move { (number, load.run(store).await.map(drop)) }
        };
        let mut results = stream::iter(numbers.clone()).map(check).buffered(CONCURRENT_CHUNKS);
        while let Some((number, result)) = results.next().await {
            let chunk = index.chunks[number];
            if verified.add(chunk.end, result)?.is_some() {
                verified.end = chunk.end;
                verified.bytes += u64::from(chunk.len);
            }
        }
        if numbers.end == count {
            verified.end = entry.end;
        }
        Ok(numbers.len())
    }

    pub(super) async fn stored_manifest(
        &self,
        partition: PartitionKey,
        segment: SegmentRef,
    ) -> Result<Arc<Manifest>, RemoteError> {
        match PartLoad::Manifest(partition, segment).run(&self.0.parts.store).await? {
            PartValue::Manifest(manifest) => Ok(manifest),
            _ => unreachable!("the load of a manifest has another value"),
        }
    }
}
