//! Share groups on a broker: the leaders that hand out the records of their partitions, the share coordinator
//! that stores the state of these records, and the writer of dead letters. The group coordinator manages the
//! members.
//!
//! ```text
//!   leader of a partition ── read, write ──────────────┐
//!   group coordinator ── initialize, summarize, delete ─┴─▶ ShareStateClient ──▶ ShareCoordinator, here or by gRPC
//!   leader of a partition ── records that were given up ──▶ DeadLetters ──▶ leader of the dead-letter partition
//!   ShareCoordinator ── reminder of unwritten dead letters ──▶ leader of a partition
//! ```

mod calls;
mod dead_letters;
pub(crate) mod leader;
mod reminders;
mod service;
mod state;

pub use dead_letters::{DeadLetterConfig, DeadLetters, dead_letter_topic};
pub(crate) use reminders::keep_reminding;
pub(crate) use service::ShareService;
pub(crate) use state::SHARE_STATE_TOPIC;
pub use state::{ShareCoordinator, ShareCoordinatorConfig, ShareStateApi, ShareStateClient};
