//! Verifies with the coordinator that a transaction is open before its first write.
//!
//! A delayed write that arrives after its transaction was aborted would open a transaction that never ends
//! (KAFKA-14884). So the leader asks the transaction's coordinator before the first write, and remembers the
//! pending verification. If a marker is written meanwhile, the response is no longer valid.

use std::collections::HashMap;

use klamm_types::{ProducerEpoch, ProducerId};

/// Proves at the first write of a transaction that no marker has ended it since its coordinator was asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionGuard {
    number: u64,
    epoch: ProducerEpoch,
}

/// The verifications in progress, by producer.
#[derive(Clone, Debug, Default)]
pub(super) struct Verifications {
    guards: HashMap<ProducerId, TransactionGuard, foldhash::fast::RandomState>,
    last_number: u64,
}

/// Above this number of verifications in progress, they are dropped, and their producers retry.
const GUARDS_MAX: usize = 100_000;

impl Verifications {
    /// The guard of this producer's next transaction. Requests that ask at the same time share one.
    pub(super) fn begin(&mut self, producer: ProducerId, epoch: ProducerEpoch) -> TransactionGuard {
        if let Some(guard) = self.guards.get(&producer).filter(|guard| guard.epoch == epoch) {
            return *guard;
        }
        if self.guards.len() >= GUARDS_MAX {
            self.guards = HashMap::default();
        }
        self.last_number += 1;
        let guard = TransactionGuard { number: self.last_number, epoch };
        self.guards.insert(producer, guard);
        guard
    }

    /// Drops all verifications. Their numbers are not reused, or an old response would confirm a new one.
    pub(super) fn clear(&mut self) {
        self.guards = HashMap::default();
    }

    pub(super) fn holds(&self, producer: ProducerId, guard: TransactionGuard) -> bool {
        self.guards.get(&producer) == Some(&guard)
    }

    /// The producer has written: later writes belong to the open transaction.
    pub(super) fn on_written(&mut self, producer: ProducerId) {
        if !self.guards.is_empty() {
            self.guards.remove(&producer);
        }
    }

    /// Handles a marker of `epoch`, which invalidates pending verifications of the transaction that it ends.
    /// If the producer gets a new epoch for each transaction, the marker has the epoch of the next one, and
    /// verifications of that one stay valid.
    pub(super) fn on_marker(&mut self, producer: ProducerId, epoch: ProducerEpoch, bumps_epoch: bool) {
        let is_ended =
            |guard: &TransactionGuard| guard.epoch < epoch || (guard.epoch == epoch && !bumps_epoch);
        if self.guards.get(&producer).is_some_and(is_ended) {
            self.guards.remove(&producer);
        }
    }
}
