//! Share groups (KIP-932): members share partitions, so a member takes its target assignment in one step.
//!
//! Only partitions with state in the share coordinator are assigned. The shard, which is the group
//! coordinator's state machine for one partition of `__consumer_offsets`, cannot call the share coordinator.
//! It stores its intent, and responds with a [`StateChange`]. The broker carries the change out and reports a
//! [`StateOutcome`]:
//!
//! ```text
//!   heartbeat, AlterShareGroupOffsets ──▶ initializing ──outcome──▶ initialized ──▶ assigned
//!   DeleteShareGroupOffsets, DeleteGroups ──▶ deleting ──outcome──▶ forgotten
//! ```
//!
//! A group has at most one change in progress. If the change fails, the intent stays stored and a later
//! request repeats the change.
//!
//! | module | content |
//! | --- | --- |
//! | `record`, `codec` | the records of types 10 to 15, and their encoding |
//! | `group` | [`ShareGroup`]: the state, and how records change it |
//! | `request` | requests, queries and responses |
//! | `step` | [`ShareStep`]: handles one request or timer of a group |
//! | `heartbeat` | ShareGroupHeartbeat: members join, send heartbeats and leave |
//! | `target` | the group epoch and the target assignment |
//! | `assignor` | the assignor `simple` |
//! | `state_change` | initializes, resets and deletes the state of share partitions |
//! | `describe` | ShareGroupDescribe, and the partitions that have state |

mod assignor;
pub(super) mod codec;
mod config;
mod describe;
mod group;
mod heartbeat;
mod record;
mod request;
mod state_change;
mod step;
mod target;
#[cfg(test)]
mod tests;

pub use config::ShareGroupConfig;
pub use group::ShareGroup;
pub use record::{NamedPartitions, ShareAssignmentValue, ShareMemberValue, ShareRecord, ShareTopicsValue};
pub use request::{ShareQuery, ShareRequest, ShareResponse, StartOffsets, StateChange, StateOutcome};
pub(super) use step::ShareStep;
