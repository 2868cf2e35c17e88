//! The metadata that a replica acts on: the partition's registration, its brokers, its settings.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, LeaderTransfer, PartitionEpoch};

/// Whether the leader still has to confirm its log after an unclean election (KIP-704).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LeaderRecovery {
    Recovered,
    /// The leader was elected uncleanly. Until it confirms its log, it is the only in-sync replica.
    Recovering,
}

/// The partition's registration in the metadata.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Registration {
    /// The assigned brokers, in order of preference.
    pub replicas: Vec<BrokerId>,
    /// The leader; `None` if no replica can lead.
    pub leader: Option<BrokerId>,
    /// The *committed* in-sync set; a subset of `replicas`.
    pub in_sync_replicas: BTreeSet<BrokerId>,
    /// Whether replicas outside the in-sync set are eligible to lead, and the controller can clear that set.
    pub has_elr: bool,
    /// Increases with every new leader.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change of this registration.
    pub partition_epoch: PartitionEpoch,
    pub recovery: LeaderRecovery,
    /// The newest leader epoch that began with an unclean election. Records of older epochs may be lost even
    /// below a high watermark; those of this epoch and later may not. Kept after the recovery, so that a
    /// replica that was down during the election may still truncate.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    pub transfer: Option<LeaderTransfer>,
}

/// The registration of one broker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BrokerState {
    pub epoch: BrokerEpoch,
    /// Whether the broker is fenced, or its replica of this partition is offline.
    pub fenced: bool,
    /// Whether it is in a controlled shutdown: it may neither lead nor join an in-sync set.
    pub shutting_down: bool,
}

/// The brokers with replicas of the partition. Unregistered ones are absent.
pub type BrokerStates = BTreeMap<BrokerId, BrokerState>;

/// When a replica counts as having a record.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Durability {
    /// A record counts once it is flushed, so acknowledged records survive a power cut of all brokers. This
    /// is the default.
    Flushed,
    /// A record counts once it is written (`write.caching=true`, as in Kafka). It survives a crash of the
    /// process, but not of the machine.
    PageCache,
}

/// The partition settings that affect replication.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReplicaConfig {
    pub durability: Durability,
    /// `min.insync.replicas`, at least 1. The effective value is at most the number of replicas.
    pub min_in_sync_replicas: usize,
    /// `replica.lag.time.max.ms`: how long a member of the in-sync set may go without catching up.
    pub replica_lag_time_max_ms: i64,
}

impl Default for ReplicaConfig {
    fn default() -> Self {
        Self { durability: Durability::Flushed, min_in_sync_replicas: 2, replica_lag_time_max_ms: 10_000 }
    }
}

impl Registration {
    /// The number of in-sync replicas that the high watermark needs to advance: `min.insync.replicas`, but at
    /// most the number of replicas, and at least one.
    pub fn effective_min_in_sync_replicas(&self, config: &ReplicaConfig) -> usize {
        config.min_in_sync_replicas.min(self.replicas.len()).max(1)
    }
}
