//! Decides which brokers are members of the cluster, and which are alive.

pub(crate) mod clocks;
pub(crate) mod cluster_control;
pub(crate) mod defaults;
pub(crate) mod liveness;
pub(crate) mod renewals;
pub(crate) mod stopping;
