//! Copies records between brokers: followers fetch, and the leader's service responds.

pub mod fetcher;
pub mod service;
