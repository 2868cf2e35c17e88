//! Values that all pages share. A page gets the value that is there, and a task in the background loads the next one.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::html::text::span;
use crate::state::loader::{Loader, Pace};

/// A value lives this long for each partition in it, so that the load on the brokers does not grow with the cluster.
const LIFETIME_PER_PARTITION: Duration = Duration::from_micros(300);
/// The lifetime of small values and of errors.
const LIFETIME_MIN: Duration = Duration::from_secs(2);
/// How long after the start of a load pages wait for it. A small cluster responds within this time.
const LOAD_WAIT: Duration = Duration::from_millis(40);
/// Pages show the age of older values.
const UNMARKED_AGE_MAX: Duration = Duration::from_secs(10);
/// How many values a [`CachedByName`] keeps.
const NAMES_MAX: usize = 16;

/// The newest value, `None` during the first load, or the error of the last load.
pub(crate) type Lookup<T> = Result<Option<Aged<T>>, Failure>;

type Change<T> = Box<dyn Fn(&Arc<T>) -> Arc<T> + Send + Sync>;

/// A value that is loaded on demand, by one task at a time.
#[derive(derive_more::Debug)]
#[debug("Cached")]
pub(crate) struct Cached<T> {
    loader: Loader,
    state: watch::Sender<State<T>>,
}

/// The values for the most recently used names.
#[derive(Debug)]
pub(crate) struct CachedByName<T> {
    loader: Loader,
    /// The most recently used first.
    values: Mutex<VecDeque<(String, Arc<Cached<T>>)>>,
}

struct State<T> {
    last: Option<Entry<T>>,
    running: Option<RunningLoad<T>>,
}

struct RunningLoad<T> {
    task: AbortHandle,
    /// Until when pages wait for it.
    awaited_until: Instant,
    /// Changes that the console has made since the load started. The load may have missed them.
    changes: Vec<Change<T>>,
}

struct Entry<T> {
    result: Result<Arc<T>, Failure>,
    is_complete: bool,
    is_small: bool,
    requested_at: Instant,
    expires_at: Instant,
}

/// What a load gets from its cache.
pub(crate) struct Load<T> {
    pub(crate) pace: Pace,
    state: watch::Sender<State<T>>,
    started_at: Instant,
}

/// A value with its age.
#[derive(Debug)]
pub(crate) struct Aged<T> {
    pub(crate) value: Arc<T>,
    pub(crate) age: Duration,
    /// `false` for the part that the first load has got so far.
    pub(crate) is_complete: bool,
}

/// The age of the values on a page, and those that are still loading.
#[derive(Debug, Default)]
pub(crate) struct DataAge {
    age: Duration,
    loading: Vec<&'static str>,
}

impl<T> Aged<T> {
    /// A value that needed no cache.
    pub(crate) fn current(value: T) -> Self {
        Self { value: Arc::new(value), age: Duration::ZERO, is_complete: true }
    }
}

impl DataAge {
    /// For a page with this main value.
    pub(crate) fn of<T>(name: &'static str, found: &Aged<T>) -> Self {
        Self { age: found.age, loading: Vec::from_iter((!found.is_complete).then_some(name)) }
    }

    /// Notes the state of another value, and returns the value. After an error the page leaves its place empty.
    pub(crate) fn note<T>(&mut self, name: &'static str, lookup: Lookup<T>) -> Option<Aged<T>> {
        let found = lookup.ok()?;
        self.age = self.age.max(found.as_ref().map(|found| found.age).unwrap_or_default());
        if !found.as_ref().is_some_and(|found| found.is_complete) {
            self.loading.push(name);
        }
        found
    }

    /// The age, if it is worth showing.
    pub(crate) fn age(&self) -> Option<String> {
        (self.age > UNMARKED_AGE_MAX).then(|| span(self.age.as_secs() * 1000))
    }

    pub(crate) fn loading(&self) -> Option<String> {
        (!self.loading.is_empty()).then(|| self.loading.join(", "))
    }
}

impl<T: Send + Sync + 'static> Cached<T> {
    pub(crate) fn new(loader: &Loader) -> Self {
        Self { loader: loader.clone(), state: watch::Sender::new(State { last: None, running: None }) }
    }

    /// Starts `load` if the value has expired. Returns within [`LOAD_WAIT`].
    pub(crate) async fn get<F>(&self, load: impl FnOnce(Load<T>) -> F) -> Lookup<T>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let mut deadline = None;
        self.state.send_if_modified(|state| {
            if state.running.is_none()
                && state.last.as_ref().is_none_or(|last| last.expires_at <= Instant::now())
            {
                self.start(state, load);
            }
            deadline = state.running.as_ref().map(|running| running.awaited_until);
            false
        });
        if let Some(deadline) = deadline.filter(|deadline| *deadline > Instant::now()) {
            let mut state = self.state.subscribe();
            let has_news = |state: &State<T>| {
                state.running.is_none() || state.last.as_ref().is_some_and(|last| !last.is_complete)
            };
            drop(timeout_at(deadline, state.wait_for(has_news)).await);
        }
        let state = self.state.borrow();
        let Some(last) = &state.last else { return Ok(None) };
        Ok(Some(Aged {
            value: last.result.clone()?,
            age: last.requested_at.elapsed(),
            is_complete: last.is_complete,
        }))
    }

    /// Makes the next page start a load.
    pub(crate) fn expire(&self) {
        self.update(Arc::clone);
    }

    /// Applies a change that the console has made, so that the next page shows it, and expires the value.
    pub(crate) fn update(&self, change: impl Fn(&Arc<T>) -> Arc<T> + Send + Sync + 'static) {
        self.state.send_modify(|state| {
            if let Some(last) = &mut state.last {
                last.apply(&change);
            }
            if let Some(running) = &mut state.running {
                running.changes.push(Box::new(change));
            }
        });
    }

    fn start<F>(&self, state: &mut State<T>, load: impl FnOnce(Load<T>) -> F)
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let (pace, started_at) = (self.loader.pace(), Instant::now());
        // Unlike an old value, an old error would be shown without its age.
        state.last.take_if(|last| last.result.is_err() && last.expires_at + UNMARKED_AGE_MAX < started_at);
        let context = || Load { pace: pace.clone(), state: self.state.clone(), started_at };
        let (loading, context) = (AssertUnwindSafe(load(context())).catch_unwind(), context());
        let task = self.loader.spawn(async move {
            context.store(loading.await.unwrap_or(Err(Failure::Interrupted)), true);
        });
        let wait =
            if state.last.as_ref().is_none_or(|last| last.is_small) { LOAD_WAIT } else { Duration::ZERO };
        state.running = Some(RunningLoad { task, awaited_until: started_at + wait, changes: Vec::new() });
    }
}

impl<T> Drop for Cached<T> {
    fn drop(&mut self) {
        let task = self.state.borrow().running.as_ref().map(|running| running.task.clone());
        if let Some(task) = task {
            task.abort();
        }
    }
}

impl<T: Send + Sync + 'static> CachedByName<T> {
    pub(crate) fn new(loader: &Loader) -> Self {
        Self { loader: loader.clone(), values: Mutex::default() }
    }

    pub(crate) fn of(&self, name: &str) -> Arc<Cached<T>> {
        let mut values = self.values.lock();
        let known = values.iter().position(|(known, _)| known == name).and_then(|at| values.remove(at));
        let cached = known.map_or_else(|| Arc::new(Cached::new(&self.loader)), |(_, cached)| cached);
        values.push_front((name.to_owned(), Arc::clone(&cached)));
        values.truncate(NAMES_MAX);
        cached
    }

    pub(crate) fn remove(&self, name: &str) {
        self.values.lock().retain(|(known, _)| known != name);
    }
}

impl<T> Load<T> {
    /// Lets pages show a part of the value, unless they have a complete older one.
    pub(crate) fn publish(&self, part: impl FnOnce() -> T) {
        let has_value =
            self.state.borrow().last.as_ref().is_some_and(|last| last.is_complete && last.result.is_ok());
        if !has_value {
            self.store(Ok(part()), false);
        }
    }

    fn store(&self, result: Result<T, Failure>, is_complete: bool) {
        let cost = if result.is_ok() { u32::try_from(self.pace.partitions()).unwrap_or(u32::MAX) } else { 0 };
        let mut entry = Entry {
            result: result.map(Arc::new),
            is_complete,
            is_small: self.pace.is_small(),
            requested_at: self.started_at,
            expires_at: Instant::now() + LIFETIME_MIN.max(LIFETIME_PER_PARTITION * cost),
        };
        let mut old = None;
        self.state.send_modify(|state| {
            for change in state.running.iter().flat_map(|running| &running.changes) {
                entry.apply(change);
            }
            state.running.take_if(|_| is_complete);
            old = state.last.replace(entry);
        });
        // Freeing a large value takes milliseconds, so it happens outside the lock.
        drop(old);
    }
}

impl<T> Entry<T> {
    fn apply(&mut self, change: &impl Fn(&Arc<T>) -> Arc<T>) {
        self.expires_at = Instant::now();
        if let Ok(value) = &mut self.result {
            *value = change(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn cached() -> Cached<u32> {
        Cached::new(&Loader::new(Handle::current()))
    }

    /// What a page shows. The load has the part 0 after one second, and its result after two.
    async fn page(cached: &Cached<u32>, result: Result<u32, Failure>, cost: usize) -> String {
        let load = |load: Load<u32>| async move {
            load.pace.count(cost);
            sleep(SECOND).await;
            load.publish(|| 0);
            sleep(SECOND).await;
            result
        };
        let start = Instant::now();
        let mut data_age = DataAge::default();
        let lookup = cached.get(load).await;
        assert!(start.elapsed() < 2 * LOAD_WAIT);
        let error = lookup.is_err().then(|| "error".to_owned());
        let value = data_age.note("loading", lookup).map(|found| found.value.to_string());
        [error, value, data_age.loading(), data_age.age()]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(", ")
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_load_is_shown_in_parts_and_later_ones_when_they_are_complete() {
        let cached = cached();
        for expected in ["loading", "0, loading", "1"] {
            assert_eq!(page(&cached, Ok(1), 100_000).await, expected);
            sleep(SECOND).await;
        }
        sleep(20 * SECOND).await;
        assert_eq!(page(&cached, Ok(2), 0).await, "1, 23 s");
        sleep(10 * SECOND).await;
        for (next, expected) in [(3, "1, 33 s"), (4, "1, 34 s"), (5, "3")] {
            assert_eq!(page(&cached, Ok(next), 0).await, expected);
            sleep(SECOND + LOAD_WAIT).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_for_a_small_value_but_not_for_a_large_one() {
        for (cost, expected) in [(10, 2), (100_000, 1)] {
            let cached = cached();
            page(&cached, Ok(1), cost).await;
            sleep(60 * SECOND).await;
            let load = |_| async {
                sleep(LOAD_WAIT / 2).await;
                Ok(2)
            };
            assert_eq!(*cached.get(load).await.unwrap().unwrap().value, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_during_a_load_is_kept_and_a_failed_load_is_reported() {
        let cached = cached();
        page(&cached, Ok(1), 0).await;
        cached.update(|old| Arc::new(**old + 10));
        sleep(3 * SECOND).await;
        assert_eq!(page(&cached, Err(Failure::Interrupted), 0).await, "11");
        sleep(3 * SECOND).await;
        assert_eq!(page(&cached, Ok(3), 0).await, "error");
        sleep(60 * SECOND).await;
        assert_eq!(page(&cached, Ok(4), 0).await, "loading");
    }
}
