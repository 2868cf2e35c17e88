//! Limits the open connections of each address or principal.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// Counts connections by a key. A key without connections has no entry.
#[derive(Debug)]
pub(crate) struct OpenConnections<K> {
    open: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Hash + Eq + Clone> OpenConnections<K> {
    pub(crate) fn new() -> Self {
        Self { open: Arc::default() }
    }

    /// `None` if `key` has `max` connections or more.
    pub(crate) fn try_enter(&self, key: K, max: usize) -> Option<ConnectionSlot<K>> {
        let mut open = self.open.lock();
        let count = open.get(&key).copied().unwrap_or(0);
        if count >= max {
            return None;
        }
        open.insert(key.clone(), count + 1);
        Some(ConnectionSlot { open: self.open.clone(), key })
    }
}

/// Counts as one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot<K: Hash + Eq> {
    open: Arc<Mutex<HashMap<K, usize>>>,
    key: K,
}

impl<K: Hash + Eq> Drop for ConnectionSlot<K> {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        match open.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_counted_per_key_and_come_back() {
        let connections = OpenConnections::new();
        let [first, second] = ["here"; 2].map(|key| connections.try_enter(key, 2).unwrap());
        assert!(connections.try_enter("here", 2).is_none());
        assert!(connections.try_enter("there", 2).is_some());
        drop(first);
        assert!(connections.try_enter("here", 2).is_some());
        drop(second);
        assert!(connections.open.lock().is_empty());
    }
}
