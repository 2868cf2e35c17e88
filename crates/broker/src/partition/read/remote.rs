//! Continues a consumer's read or lookup in the object store, where the log has answered
//! [`ReadError::Remote`].

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use klamm_log::{LogReader, ReadError, ReadOutcome, TimestampedOffset};
use klamm_tier::segment::{PartitionKey, Selection};
use klamm_tier::{LoadWaiter, RemoteRead, Tier, TierLimits};
use klamm_types::{Backoff, LeaderEpoch, Offset, TierPointer, Timestamp};
use tokio::sync::Semaphore;

use super::{PartitionRead, ReadIsolation, ReadRequest, RecordSlice};
use crate::partition::{
    ListedOffset, NotServing, OffsetQuery, PartitionHandle, PartitionReader, ReadFailure,
};

/// The pauses of a lookup while the store fails.
const LOOKUP_PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// A response takes no further records once it holds this fraction of the cache. Otherwise one slow client
/// could make all other readers wait.
const RESPONSE_SHARE: u64 = 8;

/// Limits the blocking threads that search local logs for these lookups, since replication needs such threads
/// too.
static LOOKUP_THREADS: Semaphore = Semaphore::const_new(8);

/// Reads the remote records of any number of partitions for one request.
#[derive(Debug)]
pub struct RemoteReader {
    tier: Arc<Tier>,
    waiter: LoadWaiter,
    /// The bytes of the cache that the records returned so far keep in use.
    held_bytes: AtomicUsize,
}

impl RemoteReader {
    pub fn new(tier: &Arc<Tier>) -> Self {
        Self { tier: Arc::clone(tier), waiter: LoadWaiter::default(), held_bytes: AtomicUsize::new(0) }
    }

    pub fn limits(&self) -> Arc<TierLimits> {
        self.tier.limits()
    }

    /// Returns when a read that got [`ReadFailure::Loading`] or [`ReadFailure::Store`] is worth repeating.
    pub async fn woken(&self) {
        self.waiter.woken().await;
    }

    /// Reads what the cache has, and starts the loads that are missing. Never waits for the store. As in a
    /// local read, an empty result means that the consumer may see no records or, without `at_least_one`,
    /// that the response has no room for them.
    pub fn try_read(
        &self,
        partition: &PartitionReader,
        request: &ReadRequest,
        at_least_one: bool,
    ) -> Result<(PartitionRead, Option<RecordSlice>), ReadFailure> {
        let mut offset = request.offset;
        let mut last_empty = None;
        loop {
            let bounds = partition.bounds();
            let visible_end = request.isolation.end_of(&bounds);
            let local_start = match partition.read_ahead(&request.continued_at(offset)) {
                Err(ReadFailure::Log(ReadError::Remote { local_start_offset, .. })) => local_start_offset,
                Ok(read) if read.outcome.slice.is_none() && last_empty.is_some() => break,
                // Compaction has left nothing between the requested offset and the local log.
                local => {
                    let mut read = local?;
                    let slice = read.outcome.slice.take();
                    let slice = slice.filter(|slice| at_least_one || slice.len() <= request.bytes_max);
                    return Ok((read, slice.map(RecordSlice::Local)));
                }
            };
            let offsets = offset..local_start.min(visible_end);
            if offsets.is_empty() {
                break;
            }
            let has_room = self.held_bytes.load(Relaxed) as u64 <= self.limits().cache_bytes / RESPONSE_SHARE;
            let bytes_max = if has_room { request.bytes_max } else { 0 };
            let selection = Selection { offsets, bytes_max, at_least_one, for_consumer: true };
            let read = self.try_select(partition, &selection)?;
            if !read.records.is_empty() || read.end == offset {
                return Ok(describe(bounds, request.isolation, read));
            }
            offset = read.end;
            last_empty = read.last_empty.or(last_empty);
        }
        // Only batches without records are left. The last one takes the consumer to the end of the log.
        let Some(offset) = last_empty else {
            return Ok((PartitionRead { outcome: partition.bounds(), diverging: None }, None));
        };
        let selection =
            Selection { at_least_one, ..Selection::all(offset..offset.next(), request.bytes_max) };
        Ok(describe(partition.bounds(), request.isolation, self.try_select(partition, &selection)?))
    }

    fn try_select(
        &self,
        partition: &PartitionReader,
        selection: &Selection,
    ) -> Result<RemoteRead, ReadFailure> {
        let pointer = partition.pointer_with(selection.offsets.start)?;
        let read = self.tier.remote().try_read(partition.tier_key(), &pointer, selection, &self.waiter);
        let read =
            read.map_err(|not_ready| not_ready.into_error().map_or(ReadFailure::Loading, Into::into))?;
        self.held_bytes.fetch_add(read.held_bytes, Relaxed);
        Ok(read)
    }

    /// Reads whole batches, unfiltered, from the one that contains the start of `offsets`. Waits for the
    /// store.
    pub async fn read(
        &self,
        partition: &PartitionReader,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<RemoteRead, ReadFailure> {
        let pointer = partition.pointer_with(offsets.start)?;
        Ok(self
            .tier
            .remote()
            .read(partition.tier_key(), &pointer, Selection::all(offsets, bytes_max))
            .await?)
    }

    /// Runs [`PartitionReader::list_offset`] over both tiers. It keeps trying while the store fails, so the
    /// caller needs a time limit. A missing or altered object is an error at once.
    pub async fn list_offset(
        &self,
        partition: &PartitionHandle,
        query: OffsetQuery,
        isolation: ReadIsolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<ListedOffset>, ReadFailure> {
        let mut pauses = LOOKUP_PAUSES;
        loop {
            let latest = partition.list_offset(OffsetQuery::Latest, isolation, leader_epoch)?;
            let found = match query {
                OffsetQuery::At(target) => self.first_at(partition, target).await,
                OffsetQuery::MaxTimestamp => self.with_max_timestamp(partition).await,
                _ => return partition.list_offset(query, isolation, leader_epoch),
            };
            match found {
                // The record may have been deleted during the search.
                Ok(Some(found)) if found.offset < partition.bounds().log_start_offset => {}
                Ok(found) => {
                    let is_visible =
                        |found: &TimestampedOffset| latest.is_some_and(|end| found.offset < end.offset);
                    return Ok(found.filter(is_visible).map(ListedOffset::from));
                }
                Err(ReadFailure::Store(error)) if !error.is_damage() => {}
                Err(ReadFailure::Loading | ReadFailure::Log(ReadError::OutOfRange { .. })) => {}
                Err(failure) => return Err(failure),
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }

    async fn first_at(
        &self,
        partition: &PartitionHandle,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, ReadFailure> {
        let mut start = partition.bounds().log_start_offset;
        // The log may be trimmed further while the store is searched.
        loop {
            let local = search_log(partition, move |log| log.offset_for_timestamp_from(target, start)).await;
            let Err(ReadFailure::Log(ReadError::Remote { offset, local_start_offset })) = local else {
                return local;
            };
            let pointer = partition.pointer_with(local_start_offset.plus(-1))?;
            let offsets = offset..local_start_offset;
            let found =
                self.tier.remote().offset_for_timestamp(partition.tier_key(), &pointer, offsets, target);
            if let Some(found) = found.await? {
                return Ok(Some(found));
            }
            start = local_start_offset;
        }
    }

    async fn with_max_timestamp(
        &self,
        partition: &PartitionHandle,
    ) -> Result<Option<TimestampedOffset>, ReadFailure> {
        let log_start = partition.bounds().log_start_offset;
        let mut start = log_start;
        let local = loop {
            match search_log(partition, move |log| log.max_timestamp_offset_from(start)).await {
                Err(ReadFailure::Log(ReadError::Remote { local_start_offset, .. })) => {
                    start = local_start_offset;
                }
                local => break local?,
            }
        };
        if start == log_start {
            return Ok(local);
        }
        let pointer = partition.pointer_with(start.plus(-1))?;
        if local.is_some_and(|local| local.timestamp > pointer.max_timestamp) {
            return Ok(local);
        }
        let remote =
            self.tier.remote().max_timestamp_offset(partition.tier_key(), &pointer, log_start).await?;
        Ok(remote.filter(|remote| local.is_none_or(|local| local.timestamp <= remote.timestamp)).or(local))
    }
}

impl PartitionReader {
    /// The key under which the object store has this partition.
    pub(crate) fn tier_key(&self) -> PartitionKey {
        PartitionKey::new(self.topic, self.partition.partition)
    }

    /// Returns the tier pointer if its range contains `offset`.
    fn pointer_with(&self, offset: Offset) -> Result<TierPointer, ReadFailure> {
        let ReadOutcome { log_start_offset, log_end_offset, .. } = self.bounds();
        if offset < log_start_offset {
            return Err(ReadError::OutOfRange { offset, log_start_offset, log_end_offset }.into());
        }
        // A follower may learn its leader's local start before it gets the image with the matching pointer.
        self.tier_pointer()
            .filter(|pointer| (pointer.start..pointer.end).contains(&offset))
            .ok_or(ReadFailure::Loading)
    }
}

fn describe(
    mut outcome: ReadOutcome,
    isolation: ReadIsolation,
    read: RemoteRead,
) -> (PartitionRead, Option<RecordSlice>) {
    if isolation == ReadIsolation::ReadCommitted {
        outcome.aborted = read.aborted;
    }
    (
        PartitionRead { outcome, diverging: None },
        read.range.map(|range| RecordSlice::Remote(read.records, range)),
    )
}

async fn search_log(
    partition: &PartitionReader,
    search: impl FnOnce(&LogReader) -> Result<Option<TimestampedOffset>, ReadError> + Send + 'static,
) -> Result<Option<TimestampedOffset>, ReadFailure> {
    let log = Arc::clone(&partition.log);
    let thread = LOOKUP_THREADS.acquire().await;
    let searching = tokio::task::spawn_blocking(move || {
        let _thread = thread;
        search(&log)
    });
    Ok(searching.await.map_err(|_| NotServing::LogFailed)??)
}
