//! The state that `log verify` carries from one segment to the next while it walks through a log.

use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset};

use super::settled::Settled;
use super::transactions::Transactions;

/// The state of a log at one place of the walk. `settled` is the part of the log that must be intact, even
/// after a crash.
#[derive(Debug)]
pub(super) struct LogState {
    pub(super) settled: Settled,
    /// The batches below must be intact too, although their indexes need not be.
    pub(super) flushed_end: Offset,
    /// The leader epochs by their checkpoint; `None` if it is missing or invalid.
    pub(super) epochs: Option<LeaderEpochCache>,
    /// The least offset that the next batch may have.
    pub(super) expected: Offset,
    /// From here on the checkpoint has a leader epoch for every offset: the log start, as far as it is known.
    pub(super) epochs_from: Offset,
    /// The newest leader epoch seen.
    pub(super) epoch: LeaderEpoch,
    /// The last mismatch of an epoch, which is reported once.
    pub(super) disagreement: Option<(LeaderEpoch, Option<LeaderEpoch>)>,
    pub(super) transactions: Transactions,
}

impl LogState {
    /// The state before the first segment, which begins at `base_offset`.
    pub(super) fn new(settled: Settled, epochs: Option<LeaderEpochCache>, base_offset: Offset) -> Self {
        Self {
            settled,
            flushed_end: Offset::ZERO,
            epochs,
            expected: base_offset,
            epochs_from: Offset(i64::MAX),
            epoch: LeaderEpoch::NONE,
            disagreement: None,
            transactions: Transactions::new(base_offset),
        }
    }
}
