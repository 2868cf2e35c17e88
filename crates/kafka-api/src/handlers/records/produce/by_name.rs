//! Makes producers name a topic whose id they may know by another name (`acknowledged-in-named-topic`).
//!
//! A topic keeps its id when it comes back from the trash under a new name. A client with old metadata takes
//! that id for the old name, and the newest Produce has only the id. So the broker closes the connection of a
//! client that writes to such a topic by its id, and offers it a version with names when it reconnects.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a client has to reconnect. If it comes later, its connection is closed once more.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
const CLIENTS_MAX: usize = 1024;

/// The client ids that have lately written to a renamed topic by its id.
#[derive(Debug, Default)]
pub(crate) struct ProducersByName {
    /// A client id may have 32 KiB, so only its hash is kept.
    hasher: RandomState,
    /// The oldest is first.
    clients: Mutex<VecDeque<(u64, Instant)>>,
}

impl ProducersByName {
    pub(crate) fn add(&self, client_id: Option<&str>, now: Instant) {
        let hash = self.hasher.hash_one(client_id);
        let mut clients = self.clients.lock();
        clients.retain(|(other, _)| *other != hash);
        if clients.len() == CLIENTS_MAX {
            clients.pop_front();
        }
        clients.push_back((hash, now));
    }

    pub(crate) fn contains(&self, client_id: Option<&str>, now: Instant) -> bool {
        let hash = self.hasher.hash_one(client_id);
        self.clients.lock().iter().any(|(other, since)| *other == hash && now < *since + REMEMBERED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_remembered_for_a_while_and_up_to_a_limit() {
        let producers = ProducersByName::default();
        let now = Instant::now();
        producers.add(None, now);
        assert!(producers.contains(None, now) && !producers.contains(Some("other"), now));
        assert!(!producers.contains(None, now + REMEMBERED_FOR));
        (0..CLIENTS_MAX).for_each(|_| producers.add(Some("same"), now));
        assert!(producers.contains(None, now));
        (0..CLIENTS_MAX).for_each(|number| producers.add(Some(&number.to_string()), now));
        assert!(!producers.contains(None, now));
    }
}
