//! The coordinators of groups, transactions and share state: state machines that are rebuilt by replaying
//! records.
//!
//! **For:** deciding what a request to a coordinator changes. One [`Shard`] manages one partition of a
//! coordinator's topic (`__consumer_offsets`, `__transaction_state`, `__share_group_state`). A request
//! produces [`Effects`]: records to append, and responses to send once those records are committed.
//!
//! **Not for:** logs, clocks, randomness, sockets. The coordinator runtime in `broker-coordinators` appends
//! the records, waits for the high watermark, sends the responses and calls [`Shard::on_tick`].
//!
//! **Called by:** `broker-coordinators` (runtime), `kafka-api` (requests and responses), the simulation.
//! **Calls:** `protocol`, `metadata`, `types`.
//!
//! ```text
//!   request ──▶ on_request(context, id, request, effects)
//!                  │ durable state changes only through records: written to `effects` and replayed at once
//!                  │ soft state (deferred requests, deadlines) changes directly
//!                  ▼
//!   runtime: appends effects.records as one batch ──▶ high watermark covers it ──▶ sends effects.responses
//!            append failed ──▶ the request fails, and the shard is reset to the copy made before it
//! ```
//!
//! **Cloning a shard is cheap**, because its maps share structure. The runtime relies on this: it restores a
//! copy when an append fails, and serves reads from a committed copy.
#![forbid(unsafe_code)]

mod collect;
pub mod group;
mod shard;
pub mod share;
#[cfg(test)]
mod test_trash;
mod timers;
pub mod transaction;

pub use shard::{Context, Effects, MalformedRecord, RecordPosition, RequestId, Shard, TopicChanges};
pub use timers::Timers;
