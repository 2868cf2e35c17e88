//! Streams groups, whose tasks are assigned by the coordinator (KIP-1071).
//!
//! A *task* is one partition number of all inputs of a subtopology. A member is a thread of Kafka Streams,
//! and members with the same process id share a state directory. One member runs a task as *active*; others
//! may keep a *copy* of its state, as a standby or a warm-up task. Epochs work as in consumer groups.
//!
//! | module | content |
//! | --- | --- |
//! | `record`, `codec` | the stored records, and their encoding |
//! | `group` | [`StreamsGroup`]: the state, and how records change it |
//! | `topology` | checks a topology, and computes the partition counts of its internal topics |
//! | `step` | [`StreamsStep`]: epochs, target assignment, removal of members, timers |
//! | `heartbeat` | StreamsGroupHeartbeat: members join, send heartbeats and leave |
//! | `assignor` | the sticky assignor |
//! | `reconciliation` | computes the next assignment of one member |
//! | `describe` | StreamsGroupDescribe |
//! | `settings` | the settings of the broker and of one group |
//!
//! **Invariants** (`docs/internals/invariants.md`): `one-owner-per-task`; `one-copy-per-process`;
//! `tasks-need-their-topics`; `stable-group-runs-all-tasks`; `members-learn-their-tasks`;
//! `group-epochs-in-order`; `group-replay-matches`.

mod assignor;
pub(super) mod codec;
mod describe;
mod group;
mod heartbeat;
mod reconciliation;
mod record;
mod settings;
mod step;
#[cfg(test)]
mod tests;
mod topology;

pub use group::StreamsGroup;
pub use record::StreamsRecord;
pub use settings::{StreamsConfig, StreamsSettings};
pub(super) use step::StreamsStep;
pub use topology::layout::MISSING_INTERNAL_TOPICS;
