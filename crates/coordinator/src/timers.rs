//! Deadlines, kept as part of a shard's state.

use klamm_metadata::PersistentMap;
use klamm_types::Timestamp;

/// Deadlines by key. Each key has at most one. Cloning is cheap, and a shard that is reset to an earlier copy
/// also gets that copy's deadlines.
#[derive(Clone, Debug)]
pub struct Timers<K> {
    by_key: PersistentMap<K, Timestamp>,
    by_time: PersistentMap<(Timestamp, K), ()>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { by_key: PersistentMap::new(), by_time: PersistentMap::new() }
    }
}

impl<K: Ord + Clone> Timers<K> {
    /// Sets the deadline of `key`, replacing an earlier one.
    pub fn set(&mut self, key: K, at: Timestamp) {
        if let Some(earlier) = self.by_key.insert(key.clone(), at) {
            self.by_time.remove(&(earlier, key.clone()));
        }
        self.by_time.insert((at, key), ());
    }

    pub fn cancel(&mut self, key: &K) {
        if let Some(at) = self.by_key.remove(key) {
            self.by_time.remove(&(at, key.clone()));
        }
    }

    pub fn deadline(&self, key: &K) -> Option<Timestamp> {
        self.by_key.get(key).copied()
    }

    pub fn next(&self) -> Option<Timestamp> {
        self.by_time.keys().next().map(|(at, _)| *at)
    }

    /// All keys with their deadlines, earliest first.
    pub fn iter(&self) -> impl Iterator<Item = (&K, Timestamp)> {
        self.by_time.keys().map(|(at, key)| (key, *at))
    }

    /// Removes and returns the key with the earliest deadline, if that is not later than `now`.
    pub fn take_due(&mut self, now: Timestamp) -> Option<K> {
        let (at, key) = self.by_time.keys().next()?.clone();
        if at > now {
            return None;
        }
        self.by_time.remove(&(at, key.clone()));
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_its_newest_deadline_only() {
        let mut timers = Timers::default();
        timers.set("a", Timestamp(10));
        timers.set("b", Timestamp(20));
        let earlier = timers.clone();
        timers.set("a", Timestamp(30));
        assert_eq!(timers.next(), Some(Timestamp(20)));
        assert_eq!(timers.take_due(Timestamp(19)), None);
        assert_eq!(timers.take_due(Timestamp(30)), Some("b"));
        assert_eq!(timers.take_due(Timestamp(30)), Some("a"));
        assert_eq!((timers.next(), timers.deadline(&"a")), (None, None));
        assert_eq!(earlier.next(), Some(Timestamp(10)), "a copy keeps its own deadlines");
    }

    #[test]
    fn a_cancelled_deadline_never_fires() {
        let mut timers = Timers::default();
        timers.set(1, Timestamp(10));
        timers.cancel(&1);
        assert_eq!(timers.take_due(Timestamp(100)), None);
    }
}
