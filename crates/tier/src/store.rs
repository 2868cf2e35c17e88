//! One interface to all object stores: it stores immutable objects by key, limits the concurrent calls, and
//! ends those that make no progress.
//!
//! A key is a path of ASCII letters, digits, `-`, `_` and `.`, with `/` between its parts. No key may be a
//! directory of another. Callers retry a failed call, with a backoff. A call that fails may still take
//! effect, even later.

mod cloud;
pub mod conformance;
mod directory;
mod error;
mod failures;
mod memory;
mod open;
mod progress;
mod stats;
mod threads;

use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Semaphore;

pub use self::error::StoreError;
pub use self::failures::FailingCall;
use self::failures::Failures;
pub use self::memory::{Fault, MemoryStore};
use self::stats::Counters;
pub use self::stats::{Call, CallStats};
pub use self::threads::THREAD_NAME;
use self::threads::Threads;
use crate::key::is_valid_key;

const PUTS_MAX: usize = 4;
const GETS_MAX: usize = 32;
/// The limit on concurrent listings and deletions together.
const OTHER_CALLS_MAX: usize = 8;

/// How long the read of a range may make no progress. It is short, since a consumer waits for it.
const RANGE_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long any other call may make no progress.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The maximum number of keys that one call of the backend deletes, which is the size of a batch in Azure.
const DELETE_KEYS_MAX: usize = 256;

/// An entry of a listing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Object {
    /// The whole key, including the prefix that was listed.
    pub key: String,
    pub len: u64,
}

/// The calls that each kind of store implements. [`Store`] passes only valid keys, and no empty ranges.
/// A call that may take long must report its [progress].
#[async_trait]
trait Backend: Send + Sync + 'static {
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError>;
    /// Returns fewer bytes if the object ends before the range does.
    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError>;
    /// Lists the objects below `dir`, which is empty or ends with `/`, in any order.
    async fn list(&self, dir: &str) -> Result<Vec<Object>, StoreError>;
    async fn delete(&self, keys: &[String]) -> Result<(), StoreError>;
    async fn created(&self) -> Result<Option<SystemTime>, StoreError> {
        Ok(None)
    }
}

/// A handle to an object store. Calls run on the store's own threads, and end when their future is dropped.
#[derive(Clone, derive_more::Display, derive_more::Debug)]
// Shows the location of the store, without secrets.
#[display("{}", _0.name)]
#[debug("Store({self})")]
pub struct Store(Arc<Shared>);

struct Shared {
    name: String,
    backend: Arc<dyn Backend>,
    /// The threads that run the calls; `None` for a store in memory, which uses the caller's runtime and its
    /// clock.
    threads: Option<Threads>,
    puts: Semaphore,
    gets: Semaphore,
    others: Semaphore,
    counters: Counters,
    failures: Failures,
    /// The key of the object with which [`Store::recheck`] tries the store.
    probe_key: String,
}

impl Store {
    fn new(name: String, backend: Arc<dyn Backend>, threads: Option<Threads>) -> Self {
        Self(Arc::new(Shared {
            name,
            backend,
            threads,
            puts: Semaphore::new(PUTS_MAX),
            gets: Semaphore::new(GETS_MAX),
            others: Semaphore::new(OTHER_CALLS_MAX),
            counters: Counters::default(),
            failures: Failures::default(),
            probe_key: open::new_probe_key(),
        }))
    }

    /// Writes an object, completely or not at all. It is durable when this returns `Ok`.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let key = valid_key(key)?.to_owned();
        let len = bytes.len() as u64;
        self.call(Call::Put, SILENCE_MAX, |backend| async move { backend.put(&key, bytes).await }).await?;
        self.0.counters.add_bytes(Call::Put, len);
        Ok(())
    }

    /// Reads exactly `range` of an object.
    ///
    /// # Errors
    /// [`StoreError::Missing`] only if the store says that there is no such object, and
    /// [`StoreError::TooShort`] if the object ends before the range does.
    pub async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let bytes = self.read(key, Some(range.clone())).await?;
        if bytes.len() as u64 != range.end - range.start {
            return Err(StoreError::TooShort { key: key.to_owned(), end: range.end });
        }
        Ok(bytes)
    }

    /// Reads a whole object.
    pub async fn get_all(&self, key: &str) -> Result<Bytes, StoreError> {
        self.read(key, None).await
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let owned_key = valid_key(key)?.to_owned();
        let owned_range = range.clone();
        let silence_max = if range.is_some() { RANGE_SILENCE_MAX } else { SILENCE_MAX };
        let get = |backend: Arc<dyn Backend>| async move { backend.get(&owned_key, owned_range).await };
        let result = self.call(Call::Get, silence_max, get).await;
        self.0.failures.on_read(key, range, result.as_ref().err());
        let bytes = result?;
        self.0.counters.add_bytes(Call::Get, bytes.len() as u64);
        Ok(bytes)
    }

    /// All objects below the directory `prefix`, at any depth, sorted by key. `a/1` and `a/1/` mean the same,
    /// and do not include `a/10/x`. The empty prefix lists everything.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, StoreError> {
        let dir = match prefix {
            "" => String::new(),
            _ => format!("{}/", valid_key(prefix.strip_suffix('/').unwrap_or(prefix))?),
        };
        let list = |backend: Arc<dyn Backend>| async move {
            let mut objects = backend.list(&dir).await?;
            // Objects with invalid keys belong to other programs, and no call could name them.
            objects.retain(|object| is_valid_key(&object.key));
            objects.sort_unstable();
            Ok(objects)
        };
        self.call(Call::List, SILENCE_MAX, list).await
    }

    /// Deletes objects. A missing object is not an error. After an error, any of them may still exist.
    pub async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        keys.iter().try_for_each(|key| valid_key(key).map(drop))?;
        for keys in keys.chunks(DELETE_KEYS_MAX) {
            let owned_keys = keys.to_vec();
            let delete = |backend: Arc<dyn Backend>| async move { backend.delete(&owned_keys).await };
            let result = self.call(Call::Delete, SILENCE_MAX, delete).await;
            self.0.failures.on_deletion(keys, result.as_ref().err());
            result?;
        }
        Ok(())
    }

    /// When a directory was first written to as a store, if its file system says so. A copy of the directory
    /// has another time.
    pub async fn created(&self) -> Result<Option<SystemTime>, StoreError> {
        let timed_out = StoreError::TimedOut { call: Call::List, after: SILENCE_MAX };
        tokio::time::timeout(SILENCE_MAX, self.0.backend.created()).await.unwrap_or(Err(timed_out))
    }

    /// The counters of this kind of call since the store was opened.
    pub fn stats(&self, call: Call) -> CallStats {
        self.0.counters.read(call)
    }

    async fn call<T, F>(
        &self,
        call: Call,
        silence_max: Duration,
        start: impl FnOnce(Arc<dyn Backend>) -> F,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let shared = &self.0;
        let slots = match call {
            Call::Put => &shared.puts,
            Call::Get => &shared.gets,
            Call::List | Call::Delete => &shared.others,
        };
        let _slot = slots.acquire().await.map_err(|_| StoreError::Closed)?;
        let work = start(Arc::clone(&shared.backend));
        let timed = async move {
            let timed_out = StoreError::TimedOut { call, after: silence_max };
            progress::until_stalled(silence_max, work).await.unwrap_or(Err(timed_out))
        };
        let result = match &shared.threads {
            Some(threads) => threads.run(timed).await,
            None => timed.await,
        };
        shared.counters.add_call(call, result.is_ok());
        if let Err(error) = &result {
            tracing::debug!(%call, %error, "call to the object store failed");
        }
        result
    }
}

fn valid_key(key: &str) -> Result<&str, StoreError> {
    if is_valid_key(key) { Ok(key) } else { Err(StoreError::InvalidKey { key: key.to_owned() }) }
}

#[cfg(test)]
mod store_test;
