//! The decisions of tiered storage: when to upload, commit, expire, trim and delete.
//!
//! Each replica of a tiered partition has a [`Tiering`], and each broker has one [`TopicSweeper`] for deleted
//! topics. `docs/internals/protocols/tiering.md` explains the rules.
//!
//! Each change of a partition's pointer increases its sequence. Dead objects are deleted (*collected*) only
//! when a backup of the metadata has the pointer, and after the grace.
//!
//! # Contract
//! The caller polls a machine with a view of the current state: at every task interval, after every outcome,
//! and at [`Tiering::retry_at`]. It carries out the effects in order. A task may take any time, and ends with
//! exactly one outcome. A failed task may have had its effect, or have it later.
//!
//! ```text
//!   Upload ──▶ Uploaded ──┐
//!                         ├──▶ Propose ──▶ the image has the pointer ──▶ AdvanceLogStart, Trim
//!   Retain ──▶ Retained ──┘                          │
//!                                                    ▼
//!                                       a backup has it too ──▶ the grace passes ──▶ Collect
//! ```
//!
//! # Invariants
//! TIER-1, TIER-2, TIER-3, TIER-6 and TIER-9 of `docs/internals/invariants.md`.

mod access;
mod cut;
mod effect;
mod gap;
mod garbage;
mod machine;
mod pending;
mod sighting;
mod sweeper;
mod view;

pub use access::{Access, Probe, StoreAccess};
pub use effect::{PointerProposal, TierEffect, TierOutcome, TierTask, Upload};
pub use gap::{DiscardedGap, GapRemedy, Holding};
pub use machine::{TierStatus, Tiering};
pub use sighting::{Evidence, Restart, Sighting};
pub use sweeper::{SweepEffect, SweepOutcome, SweepView, TopicSweeper};
pub use view::{TierLog, TierMode, TierSegment, TierSettings, TierView};

/// After this many times `garbage_interval_ms`, a partition's objects are listed even if no dead ones are
/// expected. The prefix of a deleted topic must stay empty for as long before the topic is forgotten. Both
/// rules find objects whose upload timed out but took effect later.
const QUIET_INTERVALS: i64 = 24;
