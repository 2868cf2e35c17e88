//! Finds what is left of a partition that an older backup points to. The cluster deletes the objects that
//! only old backups need once their grace is over, and those of a topic that was deleted permanently at once.

use std::collections::BTreeSet;

use klamm_tier::segment::{PartitionKey, PieceRange, SegmentEntry, Trailer};
use klamm_tier::{Remote, RemoteError, with_retries};
use klamm_types::{Offset, SegmentRef, TierPointer, Timestamp};

/// The objects of a segment, each with all its bytes.
pub(super) fn pieces(key: PartitionKey, segment: SegmentRef) -> Vec<PieceRange> {
    key.locate(segment.name, 0..Trailer::bytes(segment).end)
}

/// Returns `pointer` without the records whose objects the cluster has deleted. `newest` is the partition's
/// pointer in the newest backup. A missing object that `newest` needs too was lost and not deleted, so it
/// does not count here.
pub(super) async fn remaining(
    key: PartitionKey,
    pointer: TierPointer,
    newest: Option<TierPointer>,
    remote: &Remote,
) -> Result<TierPointer, RemoteError> {
    let Some(last) = pointer.newest.filter(|_| newest != Some(pointer)) else { return Ok(pointer) };
    let listed = with_retries(|| async { Ok(remote.store().list(&key.prefix()).await?) }).await?;
    let stored = Stored { key, newest, remote, keys: listed.into_iter().map(|object| object.key).collect() };
    let emptied = pointer.emptied_at(pointer.end);
    if stored.erased_end([(last, pointer.end)]).await?.is_some() {
        return Ok(emptied);
    }
    let manifest = with_retries(|| remote.manifest(key, last)).await?;
    // An erased page cannot list its segments, so it is skipped first.
    let pages_end = stored.erased_end(manifest.pages.iter().map(|page| (page.segment, page.end))).await?;
    let paged = TierPointer { start: pages_end.unwrap_or_default().max(pointer.start), ..pointer };
    let mut segments = with_retries(|| remote.segments(key, &paged)).await?;
    let segments_end = stored.erased_end(segments.iter().map(|entry| (entry.segment, entry.end))).await?;
    let start = segments_end.unwrap_or(paged.start);
    if start == pointer.start {
        return Ok(pointer);
    }
    // A copy of a compacted log is useless without its start, which may have the only record of a key.
    if pointer.is_copy {
        return Ok(emptied);
    }
    segments.retain(|entry| entry.end > start);
    Ok(TierPointer {
        start,
        bytes: segments.iter().map(|entry| entry.segment.batches_len).sum(),
        oldest_timestamp: segments.first().map_or(Timestamp::NONE, SegmentEntry::retention_timestamp),
        max_timestamp: segments.iter().map(|entry| entry.max_timestamp).fold(Timestamp::NONE, Ord::max),
        ..pointer.next()
    })
}

/// The objects that the store has of one partition.
struct Stored<'a> {
    key: PartitionKey,
    newest: Option<TierPointer>,
    remote: &'a Remote,
    keys: BTreeSet<String>,
}

impl Stored<'_> {
    /// The highest end among those `segments` of which an object was deleted.
    async fn erased_end(
        &self,
        segments: impl IntoIterator<Item = (SegmentRef, Offset)>,
    ) -> Result<Option<Offset>, RemoteError> {
        let with_missing_key = |(segment, end): (SegmentRef, Offset)| {
            let missing =
                pieces(self.key, segment).into_iter().find(|piece| !self.keys.contains(&piece.key))?;
            Some((missing.key, end))
        };
        let mut missing: Vec<_> = segments.into_iter().filter_map(with_missing_key).collect();
        if let Some(newest) = self.newest.filter(|_| !missing.is_empty()) {
            let keys: Vec<_> = missing.iter().map(|(key, _)| key.clone()).collect();
            let dead = with_retries(|| self.remote.dead_keys(self.key, &newest, keys.clone())).await?;
            let dead: BTreeSet<_> = dead.into_iter().collect();
            missing.retain(|(key, _)| dead.contains(key));
        }
        Ok(missing.into_iter().map(|(_, end)| end).max())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use klamm_record::{BatchBuilder, Compression, NewRecord};
    use klamm_tier::segment::{Manifest, Retention, SegmentEnd, SegmentWriter};
    use klamm_tier::{MemoryStore, TierLimits};
    use klamm_types::{LeaderEpoch, PartitionId, SegmentName, TopicId};

    use super::*;

    pub(in crate::restore) const KEY: PartitionKey =
        PartitionKey { topic: TopicId([1; 16]), partition: PartitionId(0) };

    /// Stores `count` segments of one record and one object each, two in a page. Returns the pointer and the
    /// keys.
    pub(in crate::restore) fn upload(memory: &MemoryStore, count: u8) -> (TierPointer, Vec<String>) {
        let last_epoch = LeaderEpoch(0);
        let mut pointer = TierPointer::EMPTY;
        let mut manifest = Manifest::default();
        let mut keys = Vec::new();
        for number in 0..count {
            let now = Timestamp(number.into());
            let name = SegmentName { sequence: pointer.sequence + 1, leader_epoch: last_epoch, nonce: 1 };
            let mut writer = SegmentWriter::new(KEY, name, pointer.end).with_sizes(1_000, 2);
            let mut batch =
                BatchBuilder::new(Compression::NONE).base_offset(pointer.end).leader_epoch(last_epoch);
            batch.append(&NewRecord::new(now, None, None)).unwrap();
            writer.push(&batch.build().unwrap()).unwrap();
            let end = SegmentEnd {
                end: pointer.end.next(),
                last_epoch,
                aborted: Vec::new(),
                state: Bytes::new(),
                now,
            };
            let written = writer.finish(end, Some((&pointer, &manifest))).unwrap();
            for piece in written.pieces {
                memory.insert(&piece.key, piece.bytes);
                keys.push(piece.key);
            }
            pointer = written.pointer;
            manifest = written.trailer.manifest;
        }
        (pointer, keys)
    }

    /// Returns what remains of seven segments without the `deleted` ones, if the newest backup starts at
    /// `start`. The second pointer is what retention up to the same start would have left.
    async fn without(deleted: &[usize], start: Option<i64>, is_copy: bool) -> [TierPointer; 2] {
        let memory = MemoryStore::new();
        let store = memory.store();
        let (pointer, keys) = upload(&memory, 7);
        let pointer = TierPointer { is_copy, ..pointer };
        let mut retained = vec![pointer];
        let remote = Remote::new(store.clone(), &TierLimits::default());
        for log_start in (1..=7).map(Offset) {
            let retention = Retention { log_start, expired_before: None, excess_bytes: 0 };
            retained.push(remote.retain(KEY, &pointer, retention).await.unwrap().unwrap());
        }
        store.delete(&deleted.iter().map(|index| keys[*index].clone()).collect::<Vec<_>>()).await.unwrap();
        let remote = Remote::new(store.clone(), &TierLimits::default());
        let newest = start.map(|start| retained[start as usize]);
        let found = remaining(KEY, pointer, newest, &remote).await.unwrap();
        [found, retained[found.start.0 as usize]]
    }

    #[tokio::test]
    async fn a_partition_starts_after_its_last_erased_segment() {
        let cases: [(&[usize], _, _); 6] = [
            (&[], Some(5), 0),
            (&[0], Some(5), 1),
            (&[0, 1], Some(5), 2),
            (&[2], None, 3),
            (&[3, 4], Some(5), 5),
            (&[0, 4], Some(2), 1),
        ];
        for (deleted, newest_start, start) in cases {
            let [found, retained] = without(deleted, newest_start, false).await;
            assert_eq!((found.start, found), (Offset(start), retained), "{deleted:?}");
        }
    }

    #[tokio::test]
    async fn nothing_remains_without_the_newest_segment_or_of_an_incomplete_copy() {
        for (deleted, is_copy) in [(6, false), (0, true)] {
            let [found, _] = without(&[deleted], None, is_copy).await;
            assert!(found.is_empty() && found.is_valid() && found.end == Offset(7), "{found:?}");
        }
    }
}
