//! Decides on the replicas, the in-sync set and the leader of each partition.

pub(crate) mod alter_partition;
pub(crate) mod balancer;
mod comparison;
pub(crate) mod election;
pub(crate) mod invariants;
mod leader_shares;
pub(crate) mod log_report;
pub(crate) mod offline_replicas;
pub(crate) mod partition_change;
pub(crate) mod placement;
pub(crate) mod reassignment;
pub(crate) mod recovery;
pub(crate) mod replication_control;
pub(crate) mod settings;
pub(crate) mod store_access;
mod transfer;
