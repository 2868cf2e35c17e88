//! The classic protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup), in which one member assigns the
//! partitions.
//!
//! ```text
//!            a member joins                    all have joined, or timeout
//!   Empty ─────────────────▶ PreparingRebalance ─────────────────▶ CompletingRebalance
//!     ▲                        │        ▲   ▲                        │            │
//!     └── no member is left ───┘        │   └─ join, leave, timeout ─┘            │ the leader sends
//!                                       │                                         ▼ the assignments
//!                                       └──── join, leave, timeout ──────────── Stable
//! ```
//!
//! A group has two parts. The *stored* part is the last record in the log; only replay changes it. The *live*
//! part is known only to the current coordinator: deferred requests, joining members, the protocols they
//! support. It is written to the log when the group becomes stable or empty. If the coordinator changes
//! during a rebalance, the new one starts from the stored part.
//!
//! **Every wait ends** (`every-wait-ends`): a deferred JoinGroup at the deadline `ClassicTimer::Join`, and a
//! deferred SyncGroup at `ClassicTimer::Sync`. A member without a deferred request has a
//! `ClassicTimer::Session`.

mod conversion;
mod group;
#[cfg(test)]
mod invariants;
mod join;
mod members;
mod rebalance;
mod replay;
mod session;
mod step;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

pub use group::ClassicGroup;
pub(super) use group::State;
