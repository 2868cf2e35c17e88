//! The copier of `klamm mirror`: it copies topics from another cluster into Klamm, with the same offsets.
//!
//! **For:** moving from Kafka, and keeping a standby. The source is Apache Kafka from 2.8 on, or Klamm.
//!
//! **Not for:** the rules that protect a copy. Its leaders enforce those, so a copier cannot break them.
//!
//! **Called by:** `cli`. **Calls:** `client`, for both clusters.
//!
//! The copier stores nothing itself: this cluster keeps the *record* of a mirror. So it may be killed at any time,
//! and two may run at once. After any error it surveys the partition again, which compares the last copied
//! batch with the source.
//!
//! | module | job |
//! | --- | --- |
//! | `catalog` | pairs the source's topics with their copies |
//! | `cutover` | records the topics that must not be copied again |
//! | `survey` | compares the logs of a pair |
//! | `copier` | the state machine that decides what to fetch and append; `run` carries that out |
//! | `keys` | finds the tombstones that a compacted copy has missed |
//! | `topics`, `settings`, `clients` | copy everything that is not a record |
//! | `comparison`, `status`, `verify`, `repair`, `new_copy`, `stop`, `back` | the other commands |
//!
//! `cli` is not optimised, and an `async fn` is compiled in the crate that awaits it. So public functions
//! return a boxed future.

mod back;
mod catalog;
mod clients;
mod comparison;
mod copier;
mod cutover;
mod item;
mod keys;
mod mirror;
mod monitor;
mod new_copy;
mod notes;
mod problem;
mod reader;
mod record;
mod repair;
mod run;
mod selection;
mod settings;
mod status;
mod stop;
mod survey;
#[cfg(test)]
mod test_batches;
mod topics;
mod verify;

pub use back::{BackError, BackPartition};
pub use clients::GroupOffset;
pub use comparison::Comparison;
pub use item::{Item, ItemState};
pub use mirror::{Mirror, MirrorError};
pub use monitor::{Monitor, Pace, Totals};
pub use new_copy::NewCopy;
pub use problem::Problem;
pub use repair::{Beginning, Repair, RepairError};
pub use run::RunOptions;
pub use selection::{PatternError, Selection};
pub use status::PartitionStatus;
pub use stop::{ForcedStop, Obstacle, StopError, StopOptions, Stopped, StoppedPartition};
pub use verify::{Difference, Verified, VerifyProgress};
