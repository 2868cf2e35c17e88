//! Tracks during a compaction which records belong to aborted transactions, and which transaction markers are
//! still needed.

use std::collections::{HashMap, HashSet};

use klamm_record::BatchHeader;
use klamm_types::{Offset, ProducerId};

use crate::segment::index::AbortedTxn;

/// Identifies aborted batches; the batches of a log must come in order.
#[derive(Debug, Default)]
pub(super) struct AbortedTransactions {
    /// The aborted transactions, ordered by their first offset.
    transactions: Vec<AbortedTxn>,
    /// The number of those transactions that start at or before the last batch.
    begun: usize,
    /// The end of the newest aborted transaction that has started, by producer.
    ends: HashMap<ProducerId, Offset>,
}

impl AbortedTransactions {
    /// `transactions` are ordered by their first offset.
    pub(super) fn new(transactions: Vec<AbortedTxn>) -> Self {
        Self { transactions, ..Self::default() }
    }

    /// Whether the records of a batch belong to an aborted transaction.
    pub(super) fn has(&mut self, batch: &BatchHeader) -> bool {
        while let Some(next) = self.transactions.get(self.begun)
            && next.first_offset <= batch.last_offset()
        {
            self.ends.insert(next.producer_id, next.last_offset);
            self.begun += 1;
        }
        batch.attributes().is_transactional()
            && self.ends.get(&batch.producer_id()).is_some_and(|end| batch.last_offset() < *end)
    }
}

/// The transactions with remaining batches. Used for a whole pass over a log, not per segment, since a marker
/// may be far after the records.
#[derive(Debug, Default)]
pub(super) struct RemainingTransactions(HashSet<ProducerId>);

impl RemainingTransactions {
    /// Records that a batch stays in the log, with or without records.
    pub(super) fn on_kept(&mut self, batch: &BatchHeader) {
        if batch.attributes().is_transactional() {
            self.0.insert(batch.producer_id());
        }
    }

    /// Ends a transaction. Returns whether none of its batches remain, so that the marker can be removed. If
    /// a marker were removed before its batches, the transaction would never end.
    pub(super) fn on_marker(&mut self, marker: &BatchHeader) -> bool {
        !self.0.remove(&marker.producer_id())
    }
}
