//! The active controller: one task that handles one request after the other.
//!
//! ```text
//!   request -> mailbox -> decide on `latest` -> append in the term of `latest` -> `latest` grows
//!                                                   | committed and applied
//!                                                   v
//!                                       the response is sent (even if the decision had no records)
//! ```
//!
//! `latest` is the newest metadata image. It includes entries that are appended but not committed. Routine
//! heartbeats change no metadata, and bypass this task (`heartbeats.rs`).
//!
//! # Invariants
//! - Requests are handled only after all entries up to the first one of this leader's term are applied:
//!   `latest` starts as the committed image, whose last entry is of that term.
//! - An entry is appended only in the term of `latest`, and `latest` advances only by entries that are in the
//!   log, each at the offset that the decision assumed.
//! - A response is sent only once the last entry of the image that it is based on, or a later one of this
//!   term, is applied. Until then it may depend on entries that are never committed.
//! - `latest` is dropped when the leadership is lost, or when no quorum has acknowledged it for an election
//!   timeout.

mod appender;
mod cluster_clock;
mod controller;
mod deferred_responses;
mod handle;
mod heartbeats;
mod leadership;
mod quorum;
mod sessions;
mod settings;
mod trash_log;

pub(crate) use cluster_clock::ClockReport;
pub(crate) use controller::{ActiveController, hint, leader_location};
pub(crate) use handle::{ControllerHandle, DecisionContext};
pub(crate) use heartbeats::Heartbeat;
pub(crate) use quorum::{LAG_MAX, QuorumView, ReplicaView, VoterChange};
pub(crate) use sessions::SessionEvent;
pub(crate) use settings::ActiveSettings;
pub(crate) use trash_log::log_trash_changes;
