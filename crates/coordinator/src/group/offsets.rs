//! Committed offsets: commit, fetch, deletion, expiry, and their moves with a topic that is deleted or comes back.
//!
//! An offset that was committed in a transaction stays pending until the transaction ends. It then replaces
//! the committed offset only if its record is newer. This gives the same result as replaying a compacted log,
//! which has only the last record of each partition.

mod commit;
mod deletion;
mod expiry;
mod fetch;
mod moves;
mod placement;
mod replay;
mod step;
mod store;
#[cfg(test)]
mod tests;

pub(super) use moves::MOVE_RECORDS_MAX;
pub(super) use placement::SUSPENDED_PREFIX;
pub(super) use step::OffsetStep;
pub(super) use store::{GroupOffsets, OpenTransactions, Sweeps};
