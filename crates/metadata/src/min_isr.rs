//! The replication that a topic gets unless someone chooses otherwise.

/// The replicas of a new topic if `default.replication.factor` is not set, and the cluster has so many brokers.
pub const SAFE_REPLICATION_FACTOR: usize = 3;

/// `min.insync.replicas` as configured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MinIsr {
    Set(usize),
    /// Neither the topic nor the cluster has a value. A record then needs two replicas wherever that still lets one
    /// replica fail.
    Unset,
}

impl MinIsr {
    /// The minimum for a partition with this replication factor. A value that is set may exceed it.
    pub fn for_factor(self, replication_factor: usize) -> usize {
        match self {
            Self::Set(minimum) => minimum.max(1),
            Self::Unset if replication_factor >= SAFE_REPLICATION_FACTOR => 2,
            Self::Unset => 1,
        }
    }
}
