//! Keeps offsets from being committed in a transaction that ended while it was verified (KIP-890).
//!
//! An older client keeps its epoch, so the log cannot distinguish such offsets from those of its next
//! transaction. Written after the marker, they would open a transaction that no coordinator knows.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_types::{PartitionId, ProducerId};
use parking_lot::Mutex;

/// A partition of `__consumer_offsets`, a producer, and the number of the verification.
type Key = (PartitionId, ProducerId, u64);

/// The verifications in progress that no marker has overtaken. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Verifications(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    valid: BTreeSet<Key>,
    begun: u64,
}

/// One verification in progress.
#[derive(Debug)]
pub struct VerificationGuard {
    all: Verifications,
    key: Key,
}

impl Verifications {
    /// Begins a verification. Call this before asking the transaction coordinator.
    #[must_use]
    pub fn begin(&self, partition: PartitionId, producer: ProducerId) -> VerificationGuard {
        let mut state = self.0.lock();
        state.begun += 1;
        let key = (partition, producer, state.begun);
        state.valid.insert(key);
        VerificationGuard { all: self.clone(), key }
    }

    /// Invalidates the producer's verifications in progress. Call this before queueing the marker.
    pub(crate) fn on_marker(&self, partition: PartitionId, producer: ProducerId) {
        let overtaken = (partition, producer, 0)..=(partition, producer, u64::MAX);
        self.0.lock().valid.extract_if(overtaken, |_| true).for_each(drop);
    }
}

impl VerificationGuard {
    /// Runs `queue` unless a marker has come meanwhile. A later marker is queued after it.
    pub fn unless_ended<T>(self, queue: impl FnOnce() -> T) -> Option<T> {
        let state = self.all.0.lock();
        state.valid.contains(&self.key).then(queue)
    }
}

impl Drop for VerificationGuard {
    fn drop(&mut self) {
        self.all.0.lock().valid.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_voids_only_the_verifications_that_it_overtakes() {
        let all = Verifications::default();
        let begin = |partition, producer| all.begin(PartitionId(partition), ProducerId(producer));
        let [first, retried, other_partition, other_producer] =
            [begin(0, 7), begin(0, 7), begin(1, 7), begin(0, 8)];
        all.on_marker(PartitionId(0), ProducerId(7));
        let guards = [first, retried, other_partition, other_producer, begin(0, 7)];
        let queued = guards.map(|guard| guard.unless_ended(|| ()).is_some());
        assert_eq!(queued, [false, false, true, true, true]);
        drop(begin(0, 9));
        assert!(all.0.lock().valid.is_empty(), "nothing stays behind");
    }
}
