//! Finds remote records by their timestamps. The manifest and each segment's index have the largest
//! timestamps. So only those chunks are fetched that can have a match.

use std::ops::Range;
use std::sync::Arc;

use klamm_log::TimestampedOffset;
use klamm_types::{Offset, TierPointer, Timestamp};

use super::load::off_thread;
use super::read::Walk;
use super::{Remote, RemoteError, until_ready};
use crate::segment::{Chunk, FormatError, PartitionKey, SegmentEntry};

impl Remote {
    /// The first record in `offsets` whose timestamp is `target` or later.
    pub async fn offset_for_timestamp(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        offsets: Range<Offset>,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, RemoteError> {
        let Some(newest) = pointer.newest.filter(|_| pointer.max_timestamp >= target) else {
            return Ok(None);
        };
        let walk = Walk { remote: self, partition, newest };
        let suspect = |error: &RemoteError| self.suspect_after(partition, pointer.start, error);
        let manifest = self.manifest(partition, newest).await.inspect_err(suspect)?;
        let mut offsets = offsets.start.max(pointer.start)..offsets.end.min(pointer.end);
        while !offsets.is_empty() {
            if let Some(page) = manifest.page_for(offsets.start).filter(|page| page.max_timestamp < target) {
                offsets.start = page.end;
                continue;
            }
            let entry = until_ready(|waiter| walk.segment_at(offsets.start, waiter)).await?;
            for start in self.chunk_starts(partition, entry, offsets.clone(), target).await? {
                let within = start..offsets.end;
                let found = walk.search(entry, start, move |chunk| chunk.first_at(within, target)).await?;
                if let Some(found) = found.flatten() {
                    return Ok(Some(found));
                }
            }
            offsets.start = entry.end;
        }
        Ok(None)
    }

    /// Finds the first record from `start` on that has the largest timestamp. Returns `None` if no record has
    /// one.
    pub async fn max_timestamp_offset(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        start: Offset,
    ) -> Result<Option<TimestampedOffset>, RemoteError> {
        let start = start.max(pointer.start);
        let Some(newest) = pointer.newest.filter(|_| start < pointer.end) else { return Ok(None) };
        let walk = Walk { remote: self, partition, newest };
        let suspect = |error: &RemoteError| self.suspect_after(partition, start, error);

        // The largest timestamp of a segment or page may be that of a deleted record, so only those count
        // that lie wholly above `start`.
        let manifest = self.manifest(partition, newest).await.inspect_err(suspect)?;
        let first_page = match manifest.page_for(start) {
            Some(page) => Some(self.manifest(partition, page.segment).await.inspect_err(suspect)?),
            None => None,
        };
        let segments = first_page.iter().flat_map(|page| &page.recent).chain(&manifest.recent);
        let segments = segments.filter(|entry| entry.start >= start).map(|entry| entry.max_timestamp);
        let pages = manifest.pages.iter().filter(|page| page.start >= start).map(|page| page.max_timestamp);
        let mut max = segments.chain(pages).fold(Timestamp::NONE, Ord::max);

        let first = until_ready(|waiter| walk.segment_at(start, waiter)).await?;
        if first.max_timestamp > max {
            let in_chunk = walk.search(first, start, move |chunk| chunk.max_timestamp_from(start)).await?;
            max = max.max(in_chunk.unwrap_or(Timestamp::NONE));
            if first.chunk_count > 1 {
                let index = until_ready(|waiter| self.0.parts.index(partition, first, waiter))
                    .await
                    .inspect_err(suspect)?;
                let later = index.chunks.iter().filter(|chunk| chunk.end > start).skip(1);
                max = later.map(|chunk| chunk.max_timestamp).fold(max, Ord::max);
            }
        }
        if max.0 < 0 {
            return Ok(None);
        }
        self.offset_for_timestamp(partition, pointer, start..pointer.end, max).await
    }

    /// Returns an offset in each chunk of a segment that may have a record in `offsets` from `target` or
    /// later.
    async fn chunk_starts(
        &self,
        partition: PartitionKey,
        entry: SegmentEntry,
        offsets: Range<Offset>,
        target: Timestamp,
    ) -> Result<Vec<Offset>, RemoteError> {
        if entry.max_timestamp < target {
            return Ok(Vec::new());
        }
        if entry.chunk_count <= 1 {
            return Ok(vec![offsets.start]);
        }
        let index = until_ready(|waiter| self.0.parts.index(partition, entry, waiter)).await;
        let index = index.inspect_err(|error| self.suspect_after(partition, offsets.start, error))?;
        let mut start = offsets.start;
        let mut starts = Vec::new();
        for chunk in index.chunks.iter().filter(|chunk| chunk.end > offsets.start) {
            if chunk.max_timestamp >= target && start < offsets.end {
                starts.push(start);
            }
            start = chunk.end;
        }
        Ok(starts)
    }
}

impl Walk<'_> {
    /// Runs `search` on the chunk of this segment that has `offset`. Returns `None` if there is no such
    /// chunk.
    async fn search<T: Send + 'static>(
        &self,
        entry: SegmentEntry,
        offset: Offset,
        search: impl FnOnce(&Chunk) -> Result<T, FormatError> + Send + 'static,
    ) -> Result<Option<T>, RemoteError> {
        let Some(chunk) = until_ready(|waiter| self.chunk_at(entry, offset, waiter)).await? else {
            return Ok(None);
        };
        chunk.pin(None);
        let turn = Arc::clone(&self.remote.0.searches).acquire_owned().await;
        let searching = off_thread(move || {
            let _turn = turn;
            search(&chunk)
        });
        let found = searching.await?;
        found.map(Some).map_err(|source| RemoteError::damaged(self.partition, entry.segment.name, 0, source))
    }
}
