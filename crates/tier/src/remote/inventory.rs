//! Finds and reads all committed segments of a partition that are still in the store, also the deleted ones.
//!
//! A listing also has abandoned uploads and the segments of other histories. So a segment counts only if the
//! pointer or a [`Receipt`] of this history names it, or the manifest of a segment that counts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_metadata::HistoryImage;
use klamm_types::{Offset, SegmentName, SegmentRef, TierPointer};

use super::load::{PartLoad, off_thread};
use super::retry::with_retries;
use super::{Remote, RemoteError, until_ready};
use crate::segment::{FormatError, PartitionKey, Receipt, SegmentEntry, Trailer};
use crate::store::Object;

const CONCURRENT_READS: usize = 16;
const PREFETCH_CHUNKS: usize = 2;

/// What the store has of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inventory {
    /// The committed segments that have all their objects, by rising start and end.
    pub segments: Vec<SegmentEntry>,
    /// The number of other segments, apart from uploads that may be under way.
    pub unusable: usize,
}

impl Inventory {
    /// The first segment with some of `offsets`.
    pub fn first_in(&self, offsets: &Range<Offset>) -> Option<SegmentEntry> {
        let first = self.segments.get(self.segments.partition_point(|entry| entry.end <= offsets.start));
        first.filter(|entry| entry.start < offsets.end && !offsets.is_empty()).copied()
    }

    /// The ranges of offsets below `end`, each with the size of its segments. Gaps separate them.
    pub fn ranges(&self, end: Offset) -> Vec<(Range<Offset>, u64)> {
        let mut ranges: Vec<(Range<Offset>, u64)> = Vec::new();
        for entry in self.segments.iter().take_while(|entry| entry.start < end) {
            let continued = ranges.pop_if(|(last, _)| entry.start <= last.end);
            let (start, bytes) = continued.map_or((entry.start, 0), |(last, bytes)| (last.start, bytes));
            ranges.push((start..entry.end.min(end), bytes + entry.segment.batches_len));
        }
        ranges
    }
}

/// The objects of a partition, sorted by key.
struct Listing<'a> {
    remote: &'a Remote,
    partition: PartitionKey,
    objects: Vec<Object>,
}

impl Remote {
    /// `pointer` and `history` must be of one image.
    pub async fn inventory(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        history: &HistoryImage,
    ) -> Result<Inventory, RemoteError> {
        let objects = with_retries(|| async { Ok(self.store().list(&partition.prefix()).await?) }).await?;
        let listing = Listing { remote: self, partition, objects };
        let mut names = BTreeSet::new();
        let mut reads = Vec::new();
        for object in &listing.objects {
            tokio::task::coop::consume_budget().await;
            match PartitionKey::parse(&object.key) {
                Some((_, name, Receipt::FIRST_PIECE..)) => reads.push(listing.receipt(name, &object.key)),
                Some((_, name, _)) if name.sequence <= pointer.sequence => _ = names.insert(name),
                _ => {}
            }
        }
        let receipts: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        let mut newest = Vec::from_iter(pointer.newest.filter(|_| !pointer.is_copy));
        newest.extend(receipts.iter().flatten().filter(|one| one.is_of(history)).map(|one| one.segment));
        newest.dedup();
        let walks: Vec<_> = newest.into_iter().map(|segment| listing.chain(segment)).collect();
        let mut segments: Vec<_> = stream::iter(walks).buffered(CONCURRENT_READS).try_concat().await?;
        for entry in &segments {
            names.remove(&entry.segment.name);
        }
        // Segments overlap if tiering was turned off and on again.
        segments.sort_unstable_by_key(|entry| entry.start);
        let mut end = Offset::ZERO;
        segments.retain(|entry| end.advance_to(entry.end));
        Ok(Inventory { segments, unusable: names.len() })
    }

    /// Reads the committed records of the first chunk of a segment with some of `offsets`. Also returns the
    /// end of the offsets that the records, or the damage, stand for.
    pub async fn read_committed(
        &self,
        partition: PartitionKey,
        entry: SegmentEntry,
        offsets: Range<Offset>,
    ) -> (Offset, Result<Vec<u8>, RemoteError>) {
        let parts = &self.0.parts;
        let name = entry.segment.name;
        let mut end = entry.end.min(offsets.end);
        let read = async {
            let index = until_ready(|waiter| parts.index(partition, entry, waiter)).await?;
            let Some(number) = index.chunk_for(offsets.start) else { return Ok(Vec::new()) };
            end = end.min(index.chunks[number].end);
            let load = |number| PartLoad::Chunk(partition, name, Arc::clone(&index), number);
            let chunk = until_ready(|waiter| parts.chunk(&load(number), waiter)).await?;
            chunk.pin(None);
            for next in (number + 1..index.chunks.len()).take(PREFETCH_CHUNKS) {
                parts.prefetch(&load(next));
            }
            let wanted = offsets.start..end;
            off_thread(move || chunk.committed(&wanted)).await?.map_err(|error| {
                let source = FormatError::Records { reason: error.to_string() };
                RemoteError::damaged(partition, name, index.chunks[number].position, source)
            })
        };
        let result = read.await;
        (end, result)
    }
}

impl Listing<'_> {
    async fn receipt(&self, name: SegmentName, key: &str) -> Result<Option<Receipt>, RemoteError> {
        let read = with_retries(|| async { Ok(self.remote.store().get_all(key).await?) }).await;
        Ok(unless_damaged(read)?.and_then(|bytes| Receipt::decode(self.partition, name, &bytes).ok()))
    }

    /// Returns `newest` and the segments before it, as far as manifests lead.
    async fn chain(&self, newest: SegmentRef) -> Result<Vec<SegmentEntry>, RemoteError> {
        let mut found = BTreeMap::new();
        let mut tried = BTreeSet::new();
        // Of each list, the first intact manifest is read. That of the oldest segment reaches furthest back.
        let mut lists = vec![vec![newest]];
        while let Some(list) = lists.pop() {
            for segment in list {
                if !tried.insert(segment.name) || !self.has(segment, segment.batches_len) {
                    continue;
                }
                let read = with_retries(|| self.remote.manifest(self.partition, segment)).await;
                let Some(manifest) = unless_damaged(read)? else { continue };
                lists.extend(manifest.pages.iter().map(|page| vec![page.segment]));
                let whole = manifest.recent.iter().filter(|entry| self.has(entry.segment, 0));
                let new = whole.filter(|entry| found.insert(entry.segment.name, **entry).is_none());
                lists.push(new.map(|entry| entry.segment).collect());
                break;
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(found.into_values().collect())
    }

    /// Whether the objects with the bytes of `segment` from `start` on are listed.
    fn has(&self, segment: SegmentRef, start: u64) -> bool {
        let pieces = self.partition.locate(segment.name, start..Trailer::bytes(segment).end);
        pieces.iter().all(|piece| self.objects.binary_search_by(|object| object.key.cmp(&piece.key)).is_ok())
    }
}

fn unless_damaged<T>(result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
#[path = "inventory_test.rs"]
mod tests;
