//! The health of the cluster, its brokers, and its users.

pub(crate) mod access;
pub(crate) mod broker;
pub(crate) mod overview;
pub(crate) mod partitions;
