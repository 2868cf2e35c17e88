//! The health of the cluster, and its brokers.

pub(crate) mod broker;
pub(crate) mod mirrors;
mod moves;
pub(crate) mod overview;
pub(crate) mod partitions;
mod problems;
