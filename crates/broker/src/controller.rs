//! The broker's side of its exchange with the controller: its session, and what it requests and reports.

pub mod client;
pub mod isr_proposer;
pub mod lifecycle;
pub(crate) mod load_reporter;
pub(crate) mod log_reporter;
pub(crate) mod offline_reporter;
pub mod producer_ids;
pub(crate) mod store_reporter;
pub(crate) mod trash_watch;
