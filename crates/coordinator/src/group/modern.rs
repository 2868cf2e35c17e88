//! What consumer, share and Streams groups have in common. Kafka calls these *modern* groups: their
//! coordinator computes the assignment, and members learn it from the responses to their heartbeats.
//!
//! 1. A change of the members or their topics raises the *group epoch*.
//! 2. The coordinator computes a *target assignment*. The *assignment epoch* is the group epoch for which it
//!    has done so.
//! 3. With each heartbeat, a member's *current assignment* moves towards its target. Its *member epoch* then
//!    becomes the assignment epoch.
//!
//! [`ModernGroup`] holds this state, and [`ModernStep`] sets the timers and writes the records that all three
//! types need. What is assigned, and how a member reaches its target, differs by type.

mod group;
mod step;

pub(super) use group::put;
pub use group::{ConsumerGroupValue, ModernGroup, TargetEpochValue};
pub(super) use step::{GroupType, ModernStep};
