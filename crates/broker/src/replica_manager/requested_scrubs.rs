//! The scrubs that other brokers have requested before they delete their own copy of a partition.
//!
//! The replica service adds the requests, and the task in `storage/repair/requested.rs` serves them.

use std::collections::BTreeMap;

use klamm_types::LeaderEpoch;
use parking_lot::Mutex;

use super::Key;

/// The newest request for each partition, by the leader epoch in which the other replica was removed.
#[derive(Debug, Default)]
pub(crate) struct RequestedScrubs(Mutex<BTreeMap<Key, Request>>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Request {
    epoch: LeaderEpoch,
    is_done: bool,
}

impl RequestedScrubs {
    /// Returns whether the log has been read since the first request of `epoch` or a later one. If not, it
    /// will be.
    pub(crate) fn request(&self, key: Key, epoch: LeaderEpoch) -> bool {
        let new = Request { epoch, is_done: false };
        let mut requests = self.0.lock();
        let request = requests.entry(key).or_insert(new);
        if request.epoch < epoch {
            *request = new;
        }
        request.is_done
    }

    /// Forgets the requests for all partitions but those that `exists` accepts.
    pub(crate) fn retain(&self, exists: impl Fn(&Key) -> bool) {
        self.0.lock().retain(|key, _| exists(key));
    }

    pub(crate) fn pending(&self) -> Vec<(Key, Request)> {
        let requests = self.0.lock();
        requests
            .iter()
            .filter(|(_, request)| !request.is_done)
            .map(|(key, request)| (*key, *request))
            .collect()
    }

    /// Marks `served` as done, unless a newer request has replaced it meanwhile.
    pub(crate) fn complete(&self, key: Key, served: Request) {
        if let Some(request) = self.0.lock().get_mut(&key).filter(|request| **request == served) {
            request.is_done = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_scrub_counts_only_for_removals_before_it_began() {
        let key = (TopicId([1; 16]), PartitionId(0));
        let scrubs = RequestedScrubs::default();
        assert!(!scrubs.request(key, LeaderEpoch(3)));
        let first = scrubs.pending()[0].1;
        assert!(!scrubs.request(key, LeaderEpoch(4)));
        scrubs.complete(key, first);
        assert!(!scrubs.request(key, LeaderEpoch(4)));
        let second = scrubs.pending()[0].1;
        scrubs.complete(key, second);
        assert!(scrubs.request(key, LeaderEpoch(3)) && scrubs.request(key, LeaderEpoch(4)));
        assert!(scrubs.pending().is_empty());
        assert!(!scrubs.request(key, LeaderEpoch(5)));
    }
}
