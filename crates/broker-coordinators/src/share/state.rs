//! The stored state of share partitions: its coordinator on this broker, and the client of all coordinators.

mod client;
pub(super) mod convert;
mod coordinator;

pub use client::ShareStateClient;
pub(crate) use coordinator::SHARE_STATE_TOPIC;
pub use coordinator::{ShareCoordinator, ShareCoordinatorConfig, ShareStateApi};
