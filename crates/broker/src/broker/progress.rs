//! What a node's watchdog needs of its broker. Nothing here waits for a lock that stuck work may hold.

use klamm_log::FlushQueue;
use klamm_replica::watchdog::HungDisk;
use klamm_rpc::NodeAddress;
use klamm_types::TopicPartition;

use super::Broker;

impl Broker {
    /// See [`FlushQueue::progress`].
    pub fn flush_progress(&self) -> impl Iterator<Item = Option<u64>> {
        self.replicas.log_dirs().manager.flush_queues().flat_map(FlushQueue::progress)
    }

    /// Whether a disk completes no fsync, not even that of a probe.
    pub fn has_stalled_disk(&self) -> bool {
        self.replicas.log_dirs().disks().iter().any(|disk| disk.is_stalled())
    }

    /// `None` unless a disk is hung and demoted.
    pub fn hung_disk(&self) -> Option<HungDisk> {
        let mut disks = self.replicas.log_dirs().disks().iter();
        let disk = disks.find(|disk| disk.health().is_hung() && disk.health().is_demoted())?;
        let blocks_clients = disk.threads().is_none() && disk.hangs_in_writes();
        Some(HungDisk { blocks_clients, is_applying_metadata: self.replicas.is_applying() })
    }

    /// The partitions whose lock is held at this moment.
    pub fn locked_partitions(&self) -> Vec<TopicPartition> {
        self.replicas.locked_partitions()
    }

    /// The other registered brokers, starting with the next id.
    pub fn other_brokers(&self) -> Vec<NodeAddress> {
        let me = self.peers.identity.node_id();
        let mut others: Vec<_> = self.metadata.image().cluster.brokers().map(|broker| broker.id).collect();
        others.sort_by_key(|id| *id < me);
        others.into_iter().filter(|id| *id != me).filter_map(|id| self.peers.address(id)).collect()
    }

    /// Sets whether the broker may soon be fenced, and so must not acknowledge records that only it has.
    pub fn set_in_doubt(&self, value: bool) {
        self.lease.set_in_doubt(value);
    }
}
