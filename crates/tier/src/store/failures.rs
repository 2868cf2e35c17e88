//! Remembers the reads and deletions that have failed, until they are known to work again.
//!
//! A policy may deny a call for some objects only, so the success of another call proves nothing. Nor does a
//! time without calls. [`Store::recheck`] therefore tries the failed calls again. The broker calls it, and
//! raises its alarms from [`Store::failing`].

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::open::PROBE_PREFIX;
use super::{Call, Store, StoreError};

/// How many failed calls of one kind are remembered. Further ones are noted when they fail again.
const REMEMBERED_MAX: usize = 16;

/// A read or a deletion that has failed each time that it was tried.
#[derive(Clone, Debug)]
pub struct FailingCall {
    pub call: Call,
    /// The object; for a deletion of several, the first.
    pub key: String,
    range: Option<Range<u64>>,
    /// The error of the last attempt.
    pub error: StoreError,
    first_at: Instant,
    last_at: Instant,
}

impl FailingCall {
    /// The time between the first and the last failed attempt.
    pub fn duration(&self) -> Duration {
        self.last_at - self.first_at
    }

    fn is(&self, call: Call, key: &str, range: Option<&Range<u64>>) -> bool {
        self.call == call && self.key == key && self.range.as_ref() == range
    }
}

#[derive(Default)]
pub(super) struct Failures(Mutex<Vec<FailingCall>>);

impl Failures {
    pub(super) fn on_read(&self, key: &str, range: Option<Range<u64>>, error: Option<&StoreError>) {
        match error {
            None => self.forget(|known| known.is(Call::Get, key, range.as_ref())),
            // A missing object does not show that reads work: a store may report it although it denies reads
            // of all existing objects.
            Some(StoreError::Missing { .. }) => {}
            Some(error) => self.add(Call::Get, key, range, error),
        }
    }

    pub(super) fn on_deletion(&self, keys: &[String], error: Option<&StoreError>) {
        match keys.first().zip(error) {
            Some((first, error)) => self.add(Call::Delete, first, None, error),
            None => self.forget(|known| known.call == Call::Delete && keys.contains(&known.key)),
        }
    }

    fn add(&self, call: Call, key: &str, range: Option<Range<u64>>, error: &StoreError) {
        let now = Instant::now();
        let mut all = self.0.lock();
        if let Some(known) = all.iter_mut().find(|known| known.is(call, key, range.as_ref())) {
            known.error = error.clone();
            known.last_at = now;
        } else if all.iter().filter(|known| known.call == call).count() < REMEMBERED_MAX {
            let error = error.clone();
            all.push(FailingCall { call, key: key.to_owned(), range, error, first_at: now, last_at: now });
        }
    }

    fn forget(&self, is_over: impl Fn(&FailingCall) -> bool) {
        self.0.lock().retain(|known| !is_over(known));
    }
}

impl Store {
    /// The call of this kind that has been failing for the longest time. Only reads and deletions are
    /// remembered.
    pub fn failing(&self, call: Call) -> Option<FailingCall> {
        let all = self.0.failures.0.lock();
        all.iter().filter(|known| known.call == call).max_by_key(|known| known.duration()).cloned()
    }

    /// Tries the failed calls again, and forgets those that work. It makes no call if none has failed.
    ///
    /// It deletes only *probes*, small objects that it writes for this test, since the reason to delete
    /// another object may have ended. A failed deletion that its caller has not repeated for
    /// `abandoned_after` is forgotten once a probe can be deleted. A failed call whose object is gone is
    /// likewise forgotten once the same kind of call works on a probe.
    pub async fn recheck(&self, abandoned_after: Duration) {
        let failed = self.0.failures.0.lock().clone();
        if failed.is_empty() {
            return;
        }
        let are_obsolete = join_all(failed.iter().map(|known| self.repeat(known, abandoned_after))).await;
        if self.0.failures.0.lock().is_empty() {
            return;
        }
        let working = self.probe_reads_and_deletions().await;
        for (over, is_obsolete) in failed.iter().zip(are_obsolete) {
            if is_obsolete && working.contains(&over.call) {
                let range = over.range.as_ref();
                self.0.failures.forget(|known| known.is(over.call, &over.key, range));
            }
        }
    }

    /// Repeats a call if that is harmless. Returns whether the call is no longer needed.
    async fn repeat(&self, known: &FailingCall, abandoned_after: Duration) -> bool {
        let is_missing =
            async |range| self.read(&known.key, range).await.is_err_and(|error| error.is_missing());
        if known.call == Call::Get {
            return is_missing(known.range.clone()).await;
        }
        if known.key.starts_with(PROBE_PREFIX) {
            // The deletion notes its own result.
            let _ = self.delete(std::slice::from_ref(&known.key)).await;
            return false;
        }
        known.last_at.elapsed() >= abandoned_after || is_missing(Some(0..1)).await
    }

    /// Writes, reads and deletes a probe, and returns which of the last two calls have worked. The probe's
    /// key is always the same, so a store that denies deletions keeps only one probe.
    async fn probe_reads_and_deletions(&self) -> Vec<Call> {
        let key = &self.0.probe_key;
        if self.put(key, key.clone().into()).await.is_err() {
            return Vec::new();
        }
        let read = self.get(key, 0..1).await.map(|_| Call::Get);
        let deleted = self.delete(std::slice::from_ref(key)).await.map(|()| Call::Delete);
        read.into_iter().chain(deleted).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::time::sleep;

    use super::*;
    use crate::store::{Fault, MemoryStore};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn store_with(keys: &[&str]) -> (MemoryStore, Store) {
        let memory = MemoryStore::new();
        keys.iter().for_each(|key| memory.insert(key, Bytes::from_static(b"x")));
        let store = memory.store();
        (memory, store)
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_read_ends_only_when_that_read_works() {
        let (memory, store) = store_with(&["denied", "other"]);
        store.get("absent", 0..1).await.unwrap_err();
        store.recheck(HOUR).await;
        assert_eq!(store.stats(Call::Get).calls + store.stats(Call::Put).calls, 1);

        memory.fail_next(Call::Get, Fault::Refused);
        store.get("denied", 0..1).await.unwrap_err();
        store.get("other", 0..1).await.unwrap();
        sleep(2 * HOUR).await;
        memory.fail_next(Call::Get, Fault::Refused);
        store.recheck(HOUR).await;
        let failing = store.failing(Call::Get).unwrap();
        assert_eq!((failing.key.as_str(), failing.duration()), ("denied", 2 * HOUR));
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Get).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_read_of_an_object_that_is_gone_ends_when_a_probe_can_be_read() {
        let (memory, store) = store_with(&[]);
        memory.set_fault(Some(Fault::Refused));
        store.get("gone", 0..1).await.unwrap_err();
        store.recheck(HOUR).await;
        memory.set_fault(None);
        memory.fail_next(Call::Put, Fault::Refused);
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Get).is_some());
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Get).is_none() && memory.objects().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_deletion_is_never_repeated_and_outlasts_its_caller_while_deletions_fail() {
        let (memory, store) = store_with(&["kept"]);
        memory.fail_next(Call::Delete, Fault::Refused);
        store.delete(&["kept".to_owned()]).await.unwrap_err();
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Delete).is_some(), "a lock may protect only this object");

        sleep(HOUR).await;
        (0..5).for_each(|_| memory.fail_next(Call::Delete, Fault::Refused));
        for _ in 0..3 {
            store.recheck(HOUR).await;
            assert!(store.failing(Call::Delete).is_some());
            assert_eq!(memory.objects().len(), 2, "one probe is left");
        }
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Delete).is_none());
        assert_eq!(Vec::from_iter(memory.objects().into_keys()), ["kept"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_deletion_ends_when_another_broker_has_deleted_the_object() {
        let (memory, store) = store_with(&["dead"]);
        memory.fail_next(Call::Delete, Fault::Refused);
        store.delete(&["dead".to_owned()]).await.unwrap_err();
        memory.remove("dead");
        store.recheck(HOUR).await;
        assert!(store.failing(Call::Delete).is_none());
    }
}
