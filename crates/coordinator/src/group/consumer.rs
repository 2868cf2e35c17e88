//! Consumer groups, whose partitions are assigned by the coordinator (KIP-848).
//!
//! ```text
//!   subscriptions ──change──▶ group epoch + 1 ──at most once a second──▶ new target, assignment epoch := group epoch
//!                                                                              │ each member, in its heartbeats:
//!                                                                              ▼
//!   revokes partitions that are not in its target ──▶ member epoch := assignment epoch, gets unowned partitions
//! ```
//!
//! | module | content |
//! | --- | --- |
//! | `group`, `replay` | [`ConsumerGroup`]: the state, and how records change it |
//! | `step` | [`ConsumerStep`]: handles one request or timer of a group |
//! | `heartbeat` | ConsumerGroupHeartbeat: members join, send heartbeats and leave |
//! | `membership` | the effects of every change: epochs, target assignment, reconciliation, fencing, timers |
//! | `reconciliation` | computes the next assignment of one member |
//! | `target` | computes the target assignment, using an assignor |
//! | `subscriptions` | counts the members' subscriptions, resolves regular expressions, detects changed topics |
//! | `classic` | members that use the classic protocol; upgrades from classic groups, and downgrades to them |
//!
//! **Invariants** (`docs/internals/invariants.md`): `one-owner-per-partition`, also while it is being
//! revoked; `group-epochs-in-order` (member epoch <= assignment epoch <= group epoch);
//! `group-replay-matches`.

mod classic;
mod describe;
mod group;
mod heartbeat;
mod membership;
mod reconciliation;
mod replay;
mod settings;
mod step;
mod subscriptions;
mod target;
#[cfg(test)]
pub(super) mod tests;

pub use group::ConsumerGroup;
pub(super) use step::ConsumerStep;
pub(super) use subscriptions::metadata_hash::TopicHashes;
pub use subscriptions::regex::TopicRegex;
