//! Brokers, clusters, coordinators and invalid batches for the tests of handlers.

pub(crate) mod broker;
pub(crate) mod cluster;
pub(crate) mod groups;
pub(crate) mod malformed;
pub(crate) mod schemas;
pub(crate) mod share_state;
pub(crate) mod share_store;
pub(crate) mod tiered;
pub(crate) mod transactions;
