//! The health of the cluster, its brokers, and its users.

pub(crate) mod access;
pub(crate) mod broker;
mod moves;
pub(crate) mod overview;
pub(crate) mod partitions;
