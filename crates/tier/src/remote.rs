//! Reads the records of partitions from the store, through a cache of fixed size.
//!
//! A read that finds nothing in the cache takes at most four calls, one after another: for the newest
//! manifest, a page, an index and a chunk (see [`segment`](crate::segment) for these terms). Everything is
//! checked against its checksum when it arrives. A missing or altered object is an error for the offsets in
//! it, and never makes a reader skip them.
//!
//! A read starts from the partition's pointer.

mod inventory;
mod load;
mod parts;
mod presence;
mod range;
mod read;
mod retry;
mod suspects;
mod time_lookup;
mod verify;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use klamm_types::{Offset, SegmentName, SegmentRef, TierPointer};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub use self::inventory::Inventory;
use self::load::{PartLoad, PartValue};
pub use self::parts::LoadWaiter;
use self::parts::Parts;
pub use self::range::RemoteRange;
pub use self::read::RemoteRead;
use self::read::Runs;
pub use self::retry::with_retries;
use self::suspects::Suspects;
pub use self::verify::Verified;
use crate::cache::Load as _;
pub use crate::cache::NotReady;
use crate::config::TierLimits;
use crate::segment::{
    FormatError, Manifest, PIECE_BYTES, PageNeeded, Pages, PartitionKey, Retention, SegmentEntry, Trailer,
};
use crate::store::{Store, StoreError};

/// How many chunks are searched by time at once. Each search takes a blocking thread, which replication needs
/// too, and memory for decompression.
const SEARCHES_MAX: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The damaged part begins in the object `key`, and may reach into the next.
    #[error("the object {key} is corrupt: {source}")]
    Damaged { key: String, source: FormatError },
    #[error("offset {offset} is not in the object store, which has {start} to {end}")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
}

impl RemoteError {
    /// Whether an object is missing or altered. Otherwise a later attempt may succeed.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Store(StoreError::Missing { .. } | StoreError::TooShort { .. })
        )
    }

    fn damaged(partition: PartitionKey, name: SegmentName, position: u64, source: FormatError) -> Self {
        Self::Damaged { key: partition.key(name, position / PIECE_BYTES), source }
    }

    fn inconsistent(partition: PartitionKey, segment: SegmentRef) -> Self {
        Self::damaged(partition, segment.name, segment.batches_len, FormatError::Inconsistent)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RemoteStats {
    /// The bytes in the cache, including the room reserved for loads and the chunks that responses hold.
    pub cached_bytes: u64,
    /// The number of loads that wait for room or for the quota.
    pub queued_loads: u64,
    pub failed_loads: u64,
    /// The total size of the batches that reads have returned.
    pub served_bytes: u64,
}

/// A broker's reader of remote segments. Clones share the cache. Loads run on the runtime of the caller.
#[derive(Clone, derive_more::Debug)]
#[debug("Remote({:?})", _0.parts.store)]
pub struct Remote(Arc<Shared>);

struct Shared {
    parts: Arc<Parts>,
    suspects: Suspects,
    runs: Mutex<Runs>,
    served_bytes: AtomicU64,
    searches: Arc<Semaphore>,
    verifying: tokio::sync::Mutex<()>,
}

impl Remote {
    pub fn new(store: Store, limits: &TierLimits) -> Self {
        let parts = Parts::new(store, usize::try_from(limits.cache_bytes).unwrap_or(usize::MAX));
        parts.set_quota(limits.fetch_bytes_per_second);
        Self(Arc::new(Shared {
            parts,
            suspects: Suspects::default(),
            runs: Mutex::default(),
            served_bytes: AtomicU64::new(0),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            verifying: tokio::sync::Mutex::new(()),
        }))
    }

    pub fn store(&self) -> &Store {
        &self.0.parts.store
    }

    /// Limits how fast chunks are fetched from the store. Cached chunks are served without a limit.
    pub fn set_quota(&self, bytes_per_second: Option<u64>) {
        self.0.parts.set_quota(bytes_per_second);
    }

    pub fn stats(&self) -> RemoteStats {
        RemoteStats { served_bytes: self.0.served_bytes.load(Relaxed), ..self.0.parts.stats() }
    }

    /// Fetches the whole trailer of a segment. It is not cached, since the state of many producers is large
    /// and seldom needed.
    pub async fn trailer(
        &self,
        partition: PartitionKey,
        segment: SegmentRef,
    ) -> Result<Trailer, RemoteError> {
        load::fetch_trailer(&self.0.parts.store, partition, segment).await
    }

    pub async fn manifest(
        &self,
        partition: PartitionKey,
        segment: SegmentRef,
    ) -> Result<Arc<Manifest>, RemoteError> {
        until_ready(|waiter| self.0.parts.manifest(partition, segment, waiter)).await
    }

    /// Caches the manifest of a segment that this broker has uploaded, since readers and the next upload need
    /// it.
    pub fn remember(&self, partition: PartitionKey, trailer: &Trailer) {
        if let Some(own) = trailer.manifest.recent.last() {
            let key = PartLoad::Manifest(partition, own.segment).key();
            self.0.parts.insert(key, PartValue::Manifest(Arc::new(trailer.manifest.clone())));
        }
    }

    /// Runs [`Manifest::retain`], and loads the manifests that it needs.
    pub async fn retain(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        retention: Retention,
    ) -> Result<Option<TierPointer>, RemoteError> {
        if !retention.may_change(pointer) {
            return Ok(None);
        }
        self.with_pages(partition, pointer, |manifest, pages| manifest.retain(pointer, retention, pages))
            .await
    }

    /// All segments of `pointer`, oldest first.
    pub async fn segments(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Vec<SegmentEntry>, RemoteError> {
        self.with_pages(partition, pointer, |manifest, pages| manifest.segments(pointer.start, pages)).await
    }

    /// Returns those `keys` that are pieces of this partition's [dead](Manifest::is_dead) segments.
    pub async fn dead_keys(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        mut keys: Vec<String>,
    ) -> Result<Vec<String>, RemoteError> {
        keys.sort_unstable();
        let manifest = self.newest_manifest(partition, pointer).await?;
        let mut pages = Pages::new();
        let mut dead = Vec::new();
        for key in keys {
            // A partition may have a million objects, so this loop must let the other tasks of its thread
            // run.
            tokio::task::coop::consume_budget().await;
            let Some((_, name, _)) = PartitionKey::parse(&key).filter(|parsed| parsed.0 == partition) else {
                continue;
            };
            let is_dead = loop {
                match manifest.is_dead(pointer, name, &pages) {
                    Ok(is_dead) => break is_dead,
                    // Keys sort by sequence, so an earlier page is not needed again.
                    Err(PageNeeded(page)) => {
                        pages = [(page.name, self.manifest(partition, page).await?)].into();
                    }
                }
            };
            dead.extend(is_dead.then_some(key));
        }
        Ok(dead)
    }

    async fn with_pages<T>(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        compute: impl Fn(&Manifest, &Pages) -> Result<T, PageNeeded>,
    ) -> Result<T, RemoteError> {
        let manifest = self.newest_manifest(partition, pointer).await?;
        let mut pages = Pages::new();
        loop {
            let page = match compute(&manifest, &pages) {
                Ok(result) => return Ok(result),
                Err(PageNeeded(page)) => page,
            };
            pages.insert(page.name, self.manifest(partition, page).await?);
        }
    }

    async fn newest_manifest(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Arc<Manifest>, RemoteError> {
        match pointer.newest {
            Some(newest) => self.manifest(partition, newest).await,
            None => Ok(Arc::default()),
        }
    }
}

/// Repeats `attempt` until it has its value, or a load has failed.
async fn until_ready<T>(
    mut attempt: impl FnMut(&LoadWaiter) -> Result<T, NotReady<RemoteError>>,
) -> Result<T, RemoteError> {
    let waiter = LoadWaiter::default();
    loop {
        match attempt(&waiter) {
            Ok(value) => return Ok(value),
            Err(NotReady::Failed(error)) => return Err(error),
            Err(NotReady::Loading(_)) => {}
        }
        waiter.woken().await;
    }
}

#[cfg(test)]
#[path = "remote/remote_test.rs"]
mod tests;
