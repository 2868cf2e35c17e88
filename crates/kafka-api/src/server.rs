//! The listeners of a broker and what they share: limits on connections and memory, settings, counters.

pub(crate) mod blocking;
pub(crate) mod config;
pub(crate) mod connection_slots;
pub(crate) mod listener;
pub(crate) mod live_transports;
pub(crate) mod metrics;
mod new_client;
pub(crate) mod open_connections;
pub(crate) mod pending_connections;
pub(crate) mod socket_buffers;
pub(crate) mod socket_server;
#[cfg(test)]
pub(crate) mod socket_test;
