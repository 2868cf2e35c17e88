//! Copies records between brokers: followers fetch, and the leader's service responds.

pub mod fetcher;
pub(crate) mod handover;
mod memory;
pub mod service;
