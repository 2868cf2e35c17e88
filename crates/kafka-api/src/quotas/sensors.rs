//! The usage of each group of clients that share a quota, in bounded memory.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use klamm_security::quota::{QuotaWindow, SampledRate, TokenBucket};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Clients choose their ids, and under a default quota each id has a sensor. Beyond this number, new ones share
/// [`OVERFLOW_SENSORS`] sensors.
const SENSORS_MAX: usize = 100_000;
const OVERFLOW_SENSORS: u64 = 1_024;

pub(crate) struct Sensors<T> {
    window: QuotaWindow,
    origin: Instant,
    /// Sensors are found by a keyed hash, since a client id may have 32 KiB.
    hasher: RandomState,
    generations: Mutex<Generations<T>>,
}

/// A sensor that is not used for a whole generation is dropped.
struct Generations<T> {
    started: Instant,
    current: HashMap<u64, Arc<Mutex<T>>>,
    previous: HashMap<u64, Arc<Mutex<T>>>,
}

impl<T: Default> Sensors<T> {
    pub(crate) fn new(window: QuotaWindow) -> Self {
        let origin = Instant::now();
        let generations = Generations { started: origin, current: HashMap::new(), previous: HashMap::new() };
        Self { window, origin, hasher: RandomState::new(), generations: Mutex::new(generations) }
    }

    pub(crate) fn get(&self, shared_by: impl Hash, limit: f64) -> Sensor<T> {
        let mut key = self.hasher.hash_one(shared_by);
        let Generations { started, current, previous } = &mut *self.generations.lock();
        if started.elapsed() > self.window.retention() {
            (*started, *previous) = (Instant::now(), std::mem::take(current));
        }
        if current.len() + previous.len() >= SENSORS_MAX
            && !current.contains_key(&key)
            && !previous.contains_key(&key)
        {
            key %= OVERFLOW_SENSORS;
        }
        let usage = current.entry(key).or_insert_with(|| previous.remove(&key).unwrap_or_default()).clone();
        Sensor { usage, limit, window: self.window, origin: self.origin }
    }
}

/// A usage with its limit.
#[derive(Debug)]
pub(crate) struct Sensor<T> {
    usage: Arc<Mutex<T>>,
    limit: f64,
    pub(crate) window: QuotaWindow,
    origin: Instant,
}

impl Sensor<SampledRate> {
    pub(crate) fn record(&self, amount: f64) -> Duration {
        self.usage.lock().record(self.origin.elapsed(), self.window, self.limit, amount)
    }

    pub(crate) fn remaining(&self) -> f64 {
        self.usage.lock().remaining(self.origin.elapsed(), self.window, self.limit)
    }
}

impl Sensor<TokenBucket> {
    pub(crate) fn take(&self, amount: f64) -> Duration {
        self.usage.lock().take(self.origin.elapsed(), self.window, self.limit, amount)
    }

    /// Takes nothing from an overdrawn bucket, and returns how long to wait instead.
    pub(crate) fn try_take(&self, amount: f64) -> Result<(), Duration> {
        let (mut bucket, now) = (self.usage.lock(), self.origin.elapsed());
        let wait = bucket.take(now, self.window, self.limit, 0.0);
        if !wait.is_zero() {
            return Err(wait);
        }
        bucket.take(now, self.window, self.limit, amount);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_idle_sensors_are_dropped() {
        let window = QuotaWindow { samples: 11, sample_time: Duration::from_secs(1) };
        let sensors = Sensors::<SampledRate>::new(window);
        let [busy, idle] = ["busy", "idle"].map(|id| Arc::downgrade(&sensors.get(id, 1.0).usage));
        for _ in 0..2 {
            tokio::time::advance(2 * window.retention()).await;
            sensors.get("busy", 1.0);
        }
        assert_eq!((busy.strong_count(), idle.strong_count()), (1, 0));
    }
}
