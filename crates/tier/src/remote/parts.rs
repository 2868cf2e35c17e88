//! Runs the two caches of segment parts, one for chunks and one for manifests and indexes. It starts their
//! loads, wakes the readers, and keeps a chunk in the cache for as long as it is in use.
//!
//! `crate::segment` has the layout.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use klamm_types::SegmentRef;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::load::{PartKey, PartLoad, PartValue};
use super::{RemoteError, RemoteStats};
use crate::cache::{Cache, CacheLimits, Load as _, NotReady};
use crate::segment::{Chunk, Manifest, PartitionKey, SegmentEntry, SegmentIndex};
use crate::store::{Store, StoreError};

/// How long a loaded chunk is kept from eviction while it waits for its reader.
pub(super) const CHUNK_PIN: Duration = Duration::from_secs(10);
/// How long a chunk is kept from eviction while a client has not read its response.
const LOAN_MAX: Duration = Duration::from_secs(5);
/// How long a loaded manifest or index is kept from eviction, which is enough for the loads that depend on
/// it.
const TRAILER_PIN: Duration = Duration::from_secs(1);
/// One read needs a manifest, a page and an index at the same time. The fourth is spare.
const TRAILER_PARTS_MIN: usize = 4;
/// Quotas, pins and backoffs end without an event, so waiting readers try again this often.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Lets one reader wait for all the loads that it has asked for.
#[derive(Default, Debug)]
pub struct LoadWaiter(Arc<Notify>);

impl LoadWaiter {
    /// Waits until a load has ended, or until it is time to try again anyway.
    pub async fn woken(&self) {
        let _ = timeout(LOOK_INTERVAL, self.0.notified()).await;
    }
}

pub(super) struct Parts {
    pub(super) store: Store,
    state: Mutex<State>,
}

struct State {
    trailers: Cache<PartLoad>,
    chunks: Cache<PartLoad>,
    /// The readers that wait for each load. Only started loads have an entry, since their end removes it.
    waiters: BTreeMap<PartKey, Vec<Weak<Notify>>>,
    /// The chunk of each [`Loan`] and the time at which the loan expires, oldest first.
    loans: BTreeMap<u64, (Instant, PartKey)>,
    next_loan: u64,
    failed_loads: u64,
    warned_at: Option<Instant>,
}

impl State {
    fn cache(&mut self, key: PartKey) -> &mut Cache<PartLoad> {
        if key.is_chunk() { &mut self.chunks } else { &mut self.trailers }
    }

    fn take_starts(&mut self, now: Instant) -> Vec<PartLoad> {
        while let Some(overdue) = self.loans.first_entry().filter(|loan| loan.get().0 <= now) {
            self.chunks.on_returned(overdue.remove().1);
        }
        let mut starts = self.trailers.take_starts(now);
        starts.append(&mut self.chunks.take_starts(now));
        self.waiters.extend(starts.iter().map(|load| (load.key(), Vec::new())));
        starts
    }
}

impl Parts {
    pub(super) fn new(store: Store, bytes: usize) -> Arc<Self> {
        let trailers = CacheLimits { bytes: bytes / 4, values_min: TRAILER_PARTS_MIN, pin: TRAILER_PIN };
        let chunks = CacheLimits { bytes: bytes - trailers.bytes, values_min: 1, pin: CHUNK_PIN };
        let state = State {
            trailers: Cache::new(trailers),
            chunks: Cache::new(chunks),
            waiters: BTreeMap::new(),
            loans: BTreeMap::new(),
            next_loan: 0,
            failed_loads: 0,
            warned_at: None,
        };
        Arc::new(Self { store, state: Mutex::new(state) })
    }

    pub(super) fn set_quota(&self, bytes_per_second: Option<u64>) {
        self.state.lock().chunks.set_quota(bytes_per_second);
    }

    pub(super) fn stats(&self) -> RemoteStats {
        let state = self.state.lock();
        let trailers = state.trailers.totals();
        let chunks = state.chunks.totals();
        RemoteStats {
            cached_bytes: (trailers.bytes + chunks.bytes) as u64,
            queued_loads: (state.trailers.queued() + state.chunks.queued()) as u64,
            failed_loads: state.failed_loads,
            served_bytes: 0,
        }
    }

    pub(super) fn manifest(
        self: &Arc<Self>,
        partition: PartitionKey,
        segment: SegmentRef,
        waiter: &LoadWaiter,
    ) -> Result<Arc<Manifest>, NotReady<RemoteError>> {
        match self.get(&PartLoad::Manifest(partition, segment), waiter)? {
            PartValue::Manifest(manifest) => Ok(manifest),
            _ => unreachable!("the key of a manifest has another value"),
        }
    }

    pub(super) fn index(
        self: &Arc<Self>,
        partition: PartitionKey,
        entry: SegmentEntry,
        waiter: &LoadWaiter,
    ) -> Result<Arc<SegmentIndex>, NotReady<RemoteError>> {
        match self.get(&PartLoad::Index(partition, entry), waiter)? {
            PartValue::Index(index) => Ok(index),
            _ => unreachable!("the key of an index has another value"),
        }
    }

    pub(super) fn chunk(
        self: &Arc<Self>,
        load: &PartLoad,
        waiter: &LoadWaiter,
    ) -> Result<Lease, NotReady<RemoteError>> {
        match self.get(load, waiter)? {
            PartValue::Chunk(chunk) => Ok(Lease { chunk, load: load.clone(), parts: Arc::clone(self) }),
            _ => unreachable!("the key of a chunk has another value"),
        }
    }

    /// Returns a part, or queues its load. A returned chunk is lent, so the caller must wrap it in a
    /// [`Lease`].
    fn get(
        self: &Arc<Self>,
        load: &PartLoad,
        waiter: &LoadWaiter,
    ) -> Result<PartValue, NotReady<RemoteError>> {
        let key = load.key();
        let result = self.change(|state, now| {
            let result = state.cache(key).get(load, now);
            if result.is_ok() && key.is_chunk() {
                state.chunks.lend(key);
            }
            result
        });
        if matches!(result, Err(NotReady::Loading(_))) {
            self.watch(key, waiter);
        }
        result
    }

    fn watch(&self, key: PartKey, waiter: &LoadWaiter) {
        let mut state = self.state.lock();
        if let Some(waiters) = state.waiters.get_mut(&key) {
            waiters.retain(|other| other.strong_count() > 0 && other.as_ptr() != Arc::as_ptr(&waiter.0));
            waiters.push(Arc::downgrade(&waiter.0));
        } else if state.cache(key).is_ready(key) {
            waiter.0.notify_one();
        }
    }

    pub(super) fn prefetch(self: &Arc<Self>, load: &PartLoad) -> Option<PartValue> {
        self.change(|state, now| state.cache(load.key()).prefetch(load, now))
    }

    pub(super) fn insert(&self, key: PartKey, value: PartValue) {
        let weight = value.weight();
        self.state.lock().cache(key).insert(key, value, weight);
    }

    /// Changes the caches, and starts the loads that have become possible. Outside of a runtime they stay
    /// queued.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let now = Instant::now();
        let mut state = self.state.lock();
        let result = change(&mut state, now);
        if let Ok(runtime) = Handle::try_current() {
            let starts = state.take_starts(now);
            drop(state);
            for load in starts {
                let running = Running { key: Some(load.key()), parts: Arc::clone(self) };
                runtime.spawn(running.run(load));
            }
        }
        result
    }
}

/// A load that runs in its own task, so that it outlives the request that asked for it.
struct Running {
    /// The part being loaded; `None` once the cache has the result.
    key: Option<PartKey>,
    parts: Arc<Parts>,
}

impl Running {
    async fn run(mut self, load: PartLoad) {
        let result = load.run(&self.parts.store).await;
        if let Some(key) = self.key.take() {
            self.parts.change(|state, now| on_loaded(state, key, result, now));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            on_loaded(&mut self.parts.state.lock(), key, Err(StoreError::Closed.into()), Instant::now());
        }
    }
}

fn on_loaded(state: &mut State, key: PartKey, result: Result<PartValue, RemoteError>, now: Instant) {
    if let Err(error) = &result
        && *error != RemoteError::Store(StoreError::Closed)
    {
        state.failed_loads += 1;
        if state.warned_at.is_none_or(|warned_at| now >= warned_at + WARNING_INTERVAL) {
            state.warned_at = Some(now);
            tracing::warn!(%error, failed_loads = state.failed_loads, "cannot read from the object store");
        }
    }
    let weighed = result.map(|value| {
        let weight = value.weight();
        (value, weight)
    });
    state.cache(key).on_loaded(key, weighed, now);
    let waiters = state.waiters.remove(&key).unwrap_or_default();
    waiters.iter().filter_map(Weak::upgrade).for_each(|waiter| waiter.notify_one());
}

/// Keeps a chunk from eviction, and counted against the size of the cache, until this is dropped.
#[derive(derive_more::Deref)]
pub(super) struct Lease {
    #[deref(forward)]
    chunk: Arc<Chunk>,
    load: PartLoad,
    parts: Arc<Parts>,
}

impl Lease {
    /// Keeps the chunk from eviction for this long, for a reader that will come back for more of it. `None`
    /// means that the reader is done.
    pub(super) fn pin(&self, duration: Option<Duration>) {
        let key = self.load.key();
        self.parts.change(|state, now| state.chunks.pin(key, duration.map(|duration| now + duration)));
    }

    pub(super) fn loan(&self) -> Loan {
        let key = self.load.key();
        let serial = self.parts.change(|state, now| {
            state.chunks.lend(key);
            state.next_loan += 1;
            state.loans.insert(state.next_loan, (now + LOAN_MAX, key));
            state.next_loan
        });
        Loan {
            chunk: Arc::downgrade(&self.chunk),
            load: self.load.clone(),
            parts: Arc::clone(&self.parts),
            serial,
        }
    }

    /// Returns a range of the chunk. The lease ends when these bytes are dropped.
    pub(super) fn into_bytes(self, bytes: Range<usize>) -> Bytes {
        Bytes::from_owner(self).slice(bytes)
    }
}

impl AsRef<[u8]> for Lease {
    fn as_ref(&self) -> &[u8] {
        self.chunk.bytes()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.parts.change(|state, _| state.chunks.on_returned(self.load.key()));
    }
}

/// Keeps a chunk from eviction like a [`Lease`], but for [`LOAN_MAX`] at most.
pub(super) struct Loan {
    pub(super) chunk: Weak<Chunk>,
    pub(super) load: PartLoad,
    pub(super) parts: Arc<Parts>,
    serial: u64,
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.parts.change(|state, _| {
            if let Some((_, key)) = state.loans.remove(&self.serial) {
                state.chunks.on_returned(key);
            }
        });
    }
}
