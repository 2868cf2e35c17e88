//! Copies the objects of a plan into another store, for `klamm restore --from`.
//!
//! Objects never change and keep their keys, so a repeated copy skips those that the target has. Markers in
//! the target show that it holds only such copies: `restore/begun`, and one for each topic. A repeated copy
//! may follow another backup, and finds by the markers what it must delete again.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use klamm_tier::segment::{PIECE_BYTES, PartitionKey, PieceRange};
use klamm_tier::{Remote, RemoteError, Store, StoreError, backup, with_retries};
use klamm_types::{PartitionId, TierPointer, TopicId};
use tokio::sync::Semaphore;

use super::erased::pieces;
use super::error::RestoreError;

const MARKERS: &str = "restore/";
const BEGUN: &str = "restore/begun";
const TOPICS_AT_ONCE: usize = 8;
const PARTITIONS_AT_ONCE: usize = 4;
/// How many objects are in memory at a time. Each has at most 16 MiB.
const OBJECTS_AT_ONCE: usize = 8;
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The size of the records that the target has so far, and of all that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyProgress {
    pub bytes: u64,
    pub total_bytes: u64,
    /// How many objects of an earlier attempt were deleted from the target since the last report.
    pub deleted_objects: u64,
}

/// The partitions that cannot be copied, each with the first reason.
pub(super) type Missing = Vec<(PartitionKey, String)>;

pub(super) struct Copier<'a> {
    source: &'a Store,
    /// Reads the manifests of the source.
    remote: &'a Remote,
    target: &'a Store,
    objects: Semaphore,
    bytes: AtomicU64,
    deleted_objects: AtomicU64,
}

impl<'a> Copier<'a> {
    pub(super) fn new(source: &'a Store, remote: &'a Remote, target: &'a Store) -> Self {
        Self {
            source,
            remote,
            target,
            objects: Semaphore::new(OBJECTS_AT_ONCE),
            bytes: AtomicU64::new(0),
            deleted_objects: AtomicU64::new(0),
        }
    }

    /// Fails unless the target is unused, or has only what an interrupted copy has left. The source has
    /// backups, so this finds it under any name.
    pub(super) async fn check_target(&self) -> Result<(), RestoreError> {
        let store = self.target.to_string();
        let backups = backup::list(self.target).await?;
        if let Some(last) = backups.last() {
            let is_source = backup::list(self.source).await?.iter().any(|name| backups.contains(name));
            return Err(match is_source {
                true => RestoreError::TargetIsSource { store },
                false => RestoreError::TargetInUse { store, key: last.key() },
            });
        }
        if self.target.list(MARKERS).await?.iter().any(|marker| marker.key == BEGUN) {
            return Ok(());
        }
        let is_of_cluster = |key: &String| key.starts_with("owner/") || PartitionKey::parse(key).is_some();
        let used = self.target.list("").await?.into_iter().map(|object| object.key).find(is_of_cluster);
        used.map_or(Ok(()), |key| Err(RestoreError::TargetInUse { store, key }))
    }

    /// Makes the target hold exactly the objects of `pointers`, as far as the source has them.
    pub(super) async fn copy(
        &self,
        pointers: impl Iterator<Item = (TopicId, PartitionId, &TierPointer)>,
        on_progress: &dyn Fn(CopyProgress),
    ) -> Result<Missing, RestoreError> {
        self.check_target().await?;
        let mut topics: BTreeMap<TopicId, Vec<_>> = BTreeMap::new();
        let mut total_bytes = 0;
        for (topic, partition, pointer) in pointers.filter(|(.., pointer)| !pointer.is_empty()) {
            topics.entry(topic).or_default().push((PartitionKey { topic, partition }, *pointer));
            total_bytes += pointer.bytes;
        }
        self.bytes.store(0, Ordering::Relaxed);
        let report = || {
            on_progress(CopyProgress {
                bytes: self.bytes.load(Ordering::Relaxed),
                total_bytes,
                deleted_objects: self.deleted_objects.swap(0, Ordering::Relaxed),
            });
        };
        let mut copying = pin!(self.copy_topics(topics));
        loop {
            let ended = tokio::time::timeout(REPORT_INTERVAL, &mut copying).await;
            report();
            if let Ok(result) = ended {
                return result
                    .map_err(|source| RestoreError::Copy { store: self.target.to_string(), source });
            }
        }
    }

    /// Deletes the markers, after which the target belongs to the restored cluster.
    pub(super) async fn finish(&self) -> Result<(), StoreError> {
        let markers: Vec<_> = self.target.list(MARKERS).await?.into_iter().map(|marker| marker.key).collect();
        self.target.delete(&markers).await
    }

    async fn copy_topics(
        &self,
        mut topics: BTreeMap<TopicId, Vec<(PartitionKey, TierPointer)>>,
    ) -> Result<Missing, RemoteError> {
        retried(|| self.target.put(BEGUN, Bytes::new())).await?;
        for marker in retried(|| self.target.list(MARKERS)).await? {
            if let Some(topic) = marker.key.strip_prefix(MARKERS).and_then(|id| id.parse().ok()) {
                topics.entry(topic).or_default();
            }
        }
        let copies = stream::iter(&topics).map(|(topic, partitions)| self.copy_topic(*topic, partitions));
        copies.buffer_unordered(TOPICS_AT_ONCE).try_concat().await
    }

    async fn copy_topic(
        &self,
        topic: TopicId,
        partitions: &[(PartitionKey, TierPointer)],
    ) -> Result<Missing, RemoteError> {
        let marker = format!("{MARKERS}{topic}");
        let prefix = PartitionKey::topic_prefix(topic);
        retried(|| self.target.put(&marker, Bytes::new())).await?;
        let listed = retried(|| self.target.list(&prefix)).await?;
        let present: BTreeMap<_, _> = listed.into_iter().map(|object| (object.key, object.len)).collect();
        let mut unneeded: BTreeSet<_> = present.keys().collect();
        let mut missing = Missing::new();
        let copies = stream::iter(partitions)
            .map(|(key, pointer)| self.copy_partition(*key, pointer, &present).map(|result| (*key, result)));
        let mut copies = copies.buffer_unordered(PARTITIONS_AT_ONCE);
        while let Some((key, result)) = copies.next().await {
            match result {
                Ok(needed) => needed.iter().for_each(|key| _ = unneeded.remove(key)),
                Err(error) if error.is_damage() => missing.push((key, error.to_string())),
                Err(error) => return Err(error),
            }
        }
        // The next attempt may use what was copied of an incomplete partition.
        let is_incomplete = |key: &str| {
            PartitionKey::parse(key)
                .is_some_and(|(of, ..)| missing.iter().any(|(partition, _)| *partition == of))
        };
        let unneeded: Vec<_> = unneeded.into_iter().filter(|key| !is_incomplete(key)).cloned().collect();
        retried(|| self.target.delete(&unneeded)).await?;
        self.deleted_objects.fetch_add(unneeded.len() as u64, Ordering::Relaxed);
        Ok(missing)
    }

    /// Copies the objects of `pointer` that are not `present`, and returns the keys of all.
    async fn copy_partition(
        &self,
        key: PartitionKey,
        pointer: &TierPointer,
        present: &BTreeMap<String, u64>,
    ) -> Result<Vec<String>, RemoteError> {
        let segments = with_retries(|| self.remote.segments(key, pointer)).await?;
        let all = segments.iter().flat_map(|entry| {
            let starts = (0..).map(|number| number * PIECE_BYTES);
            let of_records =
                starts.map(|start| entry.segment.batches_len.saturating_sub(start).min(PIECE_BYTES));
            pieces(key, entry.segment).into_iter().zip(of_records)
        });
        let copies = stream::iter(all).map(|(piece, record_bytes)| async move {
            if present.get(&piece.key) != Some(&piece.bytes.end) {
                self.copy_object(&piece).await?;
            }
            self.bytes.fetch_add(record_bytes, Ordering::Relaxed);
            Ok(piece.key)
        });
        copies.buffer_unordered(OBJECTS_AT_ONCE).try_collect().await
    }

    async fn copy_object(&self, piece: &PieceRange) -> Result<(), RemoteError> {
        let _slot = self.objects.acquire().await;
        let bytes = retried(|| self.source.get(&piece.key, piece.bytes.clone())).await?;
        retried(|| self.target.put(&piece.key, bytes.clone())).await
    }
}

async fn retried<T, F>(mut call: impl FnMut() -> F) -> Result<T, RemoteError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    with_retries(|| call().err_into()).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use klamm_tier::{Call, Fault, MemoryStore, TierLimits};

    use super::super::erased::tests::{KEY, upload};
    use super::*;

    async fn copy(
        source: &Store,
        target: &Store,
        pointer: Option<&TierPointer>,
    ) -> Result<Missing, RestoreError> {
        let remote = Remote::new(source.clone(), &TierLimits::default());
        let pointers = pointer.map(|pointer| (KEY.topic, KEY.partition, pointer));
        let last = Cell::new(None);
        let missing = Copier::new(source, &remote, target)
            .copy(pointers.into_iter(), &|now| last.set(Some(now)))
            .await?;
        let CopyProgress { bytes, total_bytes, .. } = last.get().unwrap();
        assert_eq!(bytes == total_bytes, missing.is_empty());
        Ok(missing)
    }

    async fn objects(store: &Store) -> Vec<String> {
        store.list(&KEY.prefix()).await.unwrap().into_iter().map(|object| object.key).collect()
    }

    #[tokio::test]
    async fn a_repeated_copy_fetches_only_what_is_missing_and_deletes_what_its_plan_does_not_need() {
        let memory = MemoryStore::new();
        let source = memory.store();
        let target = MemoryStore::new().store();
        let (pointer, keys) = upload(&memory, 5);
        let lost = source.get_all(&keys[2]).await.unwrap();
        source.delete(&keys[2..3]).await.unwrap();
        let missing = copy(&source, &target, Some(&pointer)).await.unwrap();
        assert!(matches!(&missing[..], [(KEY, reason)] if reason.contains(&keys[2])), "{missing:?}");

        memory.insert(&keys[2], lost);
        source.delete(&keys[..1]).await.unwrap();
        memory.fail_next(Call::Get, Fault::Refused);
        let before = memory.objects();
        assert_eq!(copy(&source, &target, Some(&pointer)).await.unwrap(), []);
        assert_eq!(objects(&target).await, keys);
        assert_eq!(memory.objects(), before);

        assert_eq!(copy(&source, &target, None).await.unwrap(), []);
        assert_eq!(objects(&target).await, [""; 0]);
    }

    #[tokio::test]
    async fn a_target_with_objects_of_a_cluster_is_left_alone() {
        let used = MemoryStore::new();
        upload(&used, 1);
        let before = used.objects();
        let refused = copy(&MemoryStore::new().store(), &used.store(), None).await;
        assert!(matches!(refused, Err(RestoreError::TargetInUse { .. })), "{refused:?}");
        assert_eq!(used.objects(), before);
    }
}
