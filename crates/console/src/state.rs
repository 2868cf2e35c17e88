//! Requests the state of the cluster from its brokers, and caches it.

pub(crate) mod access;
pub(crate) mod bounds;
pub(crate) mod cached;
pub(crate) mod diagnosis;
pub(crate) mod disks;
pub(crate) mod group_rights;
pub(crate) mod health;
pub(crate) mod lag;
pub(crate) mod loader;
pub(crate) mod mirrors;
pub(crate) mod readers;
pub(crate) mod snapshot;
pub(crate) mod tiered;
pub(crate) mod topic;
pub(crate) mod topic_list;
