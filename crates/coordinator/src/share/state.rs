//! The share coordinator: one shard of `__share_group_state`.
//!
//! | module | content |
//! | --- | --- |
//! | `shard` | [`ShareShard`]: handles operations, writes snapshots, and knows how much of its log can be deleted |
//! | `entry` | the state of one share partition, and how records change it |
//! | `ranges` | its batches, packed so that a million of them take a few megabytes |
//! | `record` | the stored values and their encoding |
//!
//! The topic has Kafka's format: for each key a snapshot, then updates that are merged into it. It must not
//! be compacted. Instead the broker deletes the log before [`ShareShard::prunable_to`], so replay may begin
//! with updates of a key whose snapshot is gone. They are skipped, since a newer snapshot or a tombstone
//! follows.
//!
//! A state that is too large for one record is stored as a partial snapshot and updates. A crash may cut the
//! log between them. So a partial snapshot removes no batches, and counts for pruning only once its last
//! update is in the log.

mod entry;
mod ranges;
mod record;
mod shard;
#[cfg(test)]
mod tests;

pub use ranges::{pack_batches, unpack_batches};
pub use record::StateRecord;
pub use shard::{ShareShard, StateConfig, StateOperation, StateOutcome};
