//! Connects the moves between log directories to the replicas of this broker.

use klamm_types::TopicPartition;

use super::{PartitionUnavailable, ReplicaManager};
use crate::partition::PartitionHandle;
use crate::storage::moves::{DirMoves, MoveHost, MoveRefused};

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

impl ReplicaManager {
    /// Begins to move this broker's replica of `name` to the log directory `dir`, and cancels a move to
    /// another directory. So a request for the replica's current directory only cancels. Waits for the disk.
    pub fn move_replica(&self, name: &TopicPartition, dir: &str) -> Result<(), MoveRefused> {
        self.moves.request(self, name, dir)
    }

    /// The moves between the log directories of this broker.
    pub fn dir_moves(&self) -> &DirMoves {
        &self.moves
    }
}

impl MoveHost for ReplicaManager {
    fn replica(&self, name: &TopicPartition) -> Result<PartitionHandle, PartitionUnavailable> {
        self.partition_by_name(&name.topic, name.partition)
    }

    fn hosts(&self, replica: &PartitionHandle) -> bool {
        let hosted = self.partition(replica.topic_id(), replica.partition().partition);
        hosted.is_ok_and(|hosted| hosted.is_same(replica))
    }

    fn move_bytes_per_second(&self) -> Option<u64> {
        let rate: i64 = self.properties(&self.image()).get(RATE)?.trim().parse().ok()?;
        u64::try_from(rate).ok().filter(|_| rate < i64::MAX)
    }
}
