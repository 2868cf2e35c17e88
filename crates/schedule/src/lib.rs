//! Decides who may use a busy volume, and in which order. `docs/internals/storage.md` shows how the parts fit together.
//!
//! | type | decides |
//! | --- | --- |
//! | [`Throughput`] | the [`Limits`] that follow from what the volume has been writing |
//! | [`Admission`] | whose records are appended next, while too many are unwritten |
//! | [`FlushOrder`] | which log is flushed next, and how many at once |
//! | [`FairQueue`] | the order of clients, also for a broker's threads and memory |
//!
//! Nothing here has I/O or a clock. A time is the `Duration` since any fixed moment.

mod admission;
mod cap;
mod chore_pace;
mod fair_queue;
mod flush_order;
mod throughput;
mod topic_turns;

pub use admission::{Admission, Backlog, Fetched, Writer};
pub use fair_queue::{FairQueue, Flow, SharePath};
pub use flush_order::{FlushOrder, Running, Urgency};
pub use throughput::{Limits, Rating, Throughput};
