//! The health of the cluster, and its brokers.

pub(crate) mod broker;
mod moves;
pub(crate) mod overview;
pub(crate) mod partitions;
