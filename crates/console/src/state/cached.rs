//! Values that all pages share. An expired value is still served, with its age, while a task loads the next one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::failure::Failure;
use crate::html::text::span;

/// A value lives this long for each partition in it, so that the load on the brokers does not grow with the cluster.
const LIFETIME_PER_PARTITION: Duration = Duration::from_micros(300);
/// The lifetime of small values and of errors.
const LIFETIME_MIN: Duration = Duration::from_secs(2);
/// How long a page waits for a load if it can do without. A small cluster responds within this time.
const LOAD_WAIT: Duration = Duration::from_millis(20);
/// The same for a small value that is old enough to be marked: brokers that are far away need longer.
const SMALL_LOAD_WAIT: Duration = Duration::from_millis(500);
/// Pages show the age of older values.
const UNMARKED_AGE_MAX: Duration = Duration::from_secs(10);

/// A value, and its cost for the brokers as a number of partitions.
pub(crate) type Loaded<T> = Result<(T, usize), Failure>;

/// The result of a load, once it has ended.
type Pending<T> = watch::Receiver<Option<Entry<T>>>;

/// A value that is loaded on demand, by one task at a time.
#[derive(Debug)]
pub(crate) struct Cached<T> {
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    last: Option<Entry<T>>,
    pending: Option<Pending<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    result: Result<Arc<T>, Failure>,
    loaded_at: Instant,
    expires_at: Instant,
}

/// A value with its age.
#[derive(Debug)]
pub(crate) struct Aged<T> {
    pub(crate) value: Arc<T>,
    pub(crate) age: Duration,
}

/// The age for a page, if it is worth showing.
pub(crate) fn age_text(age: Duration) -> Option<String> {
    (age > UNMARKED_AGE_MAX).then(|| span(age.as_secs() * 1000))
}

impl<T: Send + Sync + 'static> Cached<T> {
    /// Returns the newest value, or the error of the last load. Waits for `load` only if there is no value.
    pub(crate) async fn get<F>(&self, load: impl FnOnce() -> F) -> Result<Aged<T>, Failure>
    where
        F: Future<Output = Loaded<T>> + Send + 'static,
    {
        match self.maybe_load(load) {
            (last, None) => last,
            (Ok(old), Some(pending)) => {
                timeout(self.load_wait(), result_of(pending)).await.unwrap_or(Ok(old))
            }
            (Err(_), Some(pending)) => result_of(pending).await,
        }
    }

    /// Like [`Self::get`], for a part of a page that may stay empty until the page is refreshed.
    pub(crate) async fn get_if_ready<F>(&self, load: impl FnOnce() -> F) -> Option<Aged<T>>
    where
        F: Future<Output = Loaded<T>> + Send + 'static,
    {
        match self.maybe_load(load) {
            (last, None) => last.ok(),
            (last, Some(pending)) => timeout(self.load_wait(), result_of(pending)).await.unwrap_or(last).ok(),
        }
    }

    /// Makes the next page start a load. Discards a running load, which may have missed a change.
    pub(crate) fn expire(&self) {
        self.update(Arc::clone);
    }

    /// Applies a change that the console has made, so that the next page shows it, and expires the value.
    pub(crate) fn update(&self, change: impl FnOnce(&Arc<T>) -> Arc<T>) {
        let mut state = self.state.lock();
        state.collect();
        state.pending = None;
        if let Some(entry) = &mut state.last {
            entry.expires_at = Instant::now();
            if let Ok(value) = &mut entry.result {
                *value = change(value);
            }
        }
    }

    fn load_wait(&self) -> Duration {
        let is_small_and_old = |entry: &Entry<T>| {
            entry.expires_at == entry.loaded_at + LIFETIME_MIN && entry.loaded_at.elapsed() > UNMARKED_AGE_MAX
        };
        if self.state.lock().last.as_ref().is_some_and(is_small_and_old) {
            SMALL_LOAD_WAIT
        } else {
            LOAD_WAIT
        }
    }

    /// Returns the last result and, if it has expired, the load that replaces it.
    fn maybe_load<F>(&self, load: impl FnOnce() -> F) -> (Result<Aged<T>, Failure>, Option<Pending<T>>)
    where
        F: Future<Output = Loaded<T>> + Send + 'static,
    {
        let mut state = self.state.lock();
        state.collect();
        let is_expired = state.last.as_ref().is_none_or(|entry| entry.expires_at <= Instant::now());
        if is_expired && state.pending.is_none() {
            let (sender, pending) = watch::channel(None);
            let load = load();
            tokio::spawn(async move {
                tokio::select! {
                    loaded = load => drop(sender.send_replace(Some(Entry::new(loaded)))),
                    () = sender.closed() => {}
                }
            });
            state.pending = Some(pending);
        }
        (state.last.as_ref().map_or(Err(Failure::Interrupted), Entry::aged), state.pending.clone())
    }
}

async fn result_of<T>(mut pending: Pending<T>) -> Result<Aged<T>, Failure> {
    let entry = pending.wait_for(Option::is_some).await.map_err(|_| Failure::Interrupted)?;
    entry.as_ref().map_or(Err(Failure::Interrupted), Entry::aged)
}

impl<T> State<T> {
    /// Stores the result of a load that has ended.
    fn collect(&mut self) {
        // The channel is closed without a result if the task has panicked.
        let has_ended = |pending: &mut Pending<T>| pending.has_changed().unwrap_or(true);
        if let Some(pending) = self.pending.take_if(has_ended) {
            self.last =
                pending.borrow().as_ref().map(|entry| Entry { result: entry.result.clone(), ..*entry });
        }
    }
}

impl<T> Entry<T> {
    fn new(loaded: Loaded<T>) -> Self {
        let cost = loaded.as_ref().map_or(0, |(_, cost)| u32::try_from(*cost).unwrap_or(u32::MAX));
        let loaded_at = Instant::now();
        let expires_at = loaded_at + LIFETIME_MIN.max(LIFETIME_PER_PARTITION * cost);
        Self { result: loaded.map(|(value, _)| Arc::new(value)), loaded_at, expires_at }
    }

    fn aged(&self) -> Result<Aged<T>, Failure> {
        Ok(Aged { value: self.result.clone()?, age: self.loaded_at.elapsed() })
    }
}

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self { state: Mutex::new(State { last: None, pending: None }) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The value and its marked age, with a load that takes a second.
    async fn get(cached: &Cached<u32>, loaded: Loaded<u32>) -> Option<(u32, Option<String>)> {
        let load = || async move {
            sleep(SECOND).await;
            loaded
        };
        cached.get(load).await.ok().map(|aged| (*aged.value, age_text(aged.age)))
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_value_is_served_with_its_age_during_a_load() {
        let cached = Cached::default();
        assert_eq!(get(&cached, Ok((1, 100_000))).await, Some((1, None)));
        sleep(20 * SECOND).await;
        assert_eq!(get(&cached, Ok((2, 0))).await, Some((1, Some("20 s".to_owned()))));
        sleep(10 * SECOND).await;
        for next in [3, 4] {
            assert_eq!(get(&cached, Ok((next, 0))).await, Some((1, Some("30 s".to_owned()))));
        }
        sleep(2 * SECOND).await;
        assert_eq!(get(&cached, Ok((5, 0))).await, Some((3, None)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_longer_for_a_small_value_than_for_a_large_one() {
        for (cost, expected) in [(10, 2), (100_000, 1)] {
            let cached = Cached::default();
            get(&cached, Ok((1, cost))).await;
            sleep(60 * SECOND).await;
            let load = || async move {
                sleep(SECOND / 10).await;
                Ok((2, cost))
            };
            assert_eq!(*cached.get(load).await.unwrap().value, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_is_visible_at_once_and_a_failed_load_is_reported() {
        let cached = Cached::default();
        get(&cached, Ok((1, 0))).await;
        cached.update(|old| Arc::new(**old + 1));
        assert_eq!(get(&cached, Err(Failure::Interrupted)).await, Some((2, None)));
        sleep(2 * SECOND).await;
        assert_eq!(get(&cached, Ok((3, 0))).await, None);
        sleep(2 * SECOND).await;
        assert_eq!(get(&cached, Ok((4, 0))).await, Some((4, None)));
    }
}
