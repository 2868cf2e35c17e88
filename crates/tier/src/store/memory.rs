//! A store in memory, with faults, for tests.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{Backend, Call, Object, Store, StoreError};

/// What goes wrong with a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The call fails without effect.
    Refused,
    /// The call takes effect, but returns an error.
    AppliedButFailed,
    /// The call has no effect and never ends, so it times out.
    Hangs,
}

/// The objects and faults of a store in memory. Clones share them.
#[derive(Clone, Default, Debug)]
pub struct MemoryStore(Arc<Mutex<State>>);

#[derive(Default, Debug)]
struct State {
    objects: BTreeMap<String, Bytes>,
    delay: Duration,
    of_all_calls: Option<Fault>,
    of_next_calls: [VecDeque<Fault>; Call::ALL.len()],
}

impl MemoryStore {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a handle with its own [statistics](Store::stats). It runs on the caller's runtime, whose clock
    /// may be paused.
    pub fn store(&self) -> Store {
        Store::new("memory".to_owned(), Arc::new(self.clone()), None)
    }

    /// Makes each call wait for this long before it takes effect.
    pub fn set_delay(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// Sets the fault that all calls have from now on.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.0.lock().of_all_calls = fault;
    }

    /// Adds a fault for one call of this kind, after those added before.
    pub fn fail_next(&self, call: Call, fault: Fault) {
        self.0.lock().of_next_calls[call as usize].push_back(fault);
    }

    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().objects.clone()
    }

    /// Adds or replaces an object, without delay or fault.
    pub fn insert(&self, key: &str, bytes: Bytes) {
        self.0.lock().objects.insert(key.to_owned(), bytes);
    }

    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.0.lock().objects.remove(key)
    }

    async fn call<T>(
        &self,
        call: Call,
        apply: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T,
    ) -> Result<T, StoreError> {
        let (delay, fault) = {
            let mut state = self.0.lock();
            (state.delay, state.of_next_calls[call as usize].pop_front().or(state.of_all_calls))
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        match fault {
            None => return Ok(apply(&mut self.0.lock().objects)),
            Some(Fault::Refused) => {}
            Some(Fault::AppliedButFailed) => drop(apply(&mut self.0.lock().objects)),
            Some(Fault::Hangs) => std::future::pending().await,
        }
        Err(StoreError::Failed { reason: "injected fault".to_owned() })
    }
}

#[async_trait]
impl Backend for MemoryStore {
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.call(Call::Put, |objects| drop(objects.insert(key.to_owned(), bytes))).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let found = self.call(Call::Get, |objects| objects.get(key).cloned()).await?;
        let bytes = found.ok_or_else(|| StoreError::Missing { key: key.to_owned() })?;
        let within = |position: u64| position.min(bytes.len() as u64) as usize;
        let range = range.map_or(0..bytes.len(), |range| within(range.start)..within(range.end));
        Ok(bytes.slice(range))
    }

    async fn list(&self, dir: &str) -> Result<Vec<Object>, StoreError> {
        self.call(Call::List, |objects| {
            let below = objects.range(dir.to_owned()..).take_while(|(key, _)| key.starts_with(dir));
            below.map(|(key, bytes)| Object { key: key.clone(), len: bytes.len() as u64 }).collect()
        })
        .await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        self.call(Call::Delete, |objects| keys.iter().for_each(|key| drop(objects.remove(key)))).await
    }
}
