//! Describes a partition's log, producers and settings for the handlers of administrative requests.

use std::path::PathBuf;

use klamm_log::ProducerEntry;
use klamm_types::{Offset, ProducerId};

use super::{NotServing, PartitionHandle, PartitionReader};

/// The log of a partition, as DescribeLogDirs shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionDescription {
    pub log_dir: PathBuf,
    /// The size of all segments.
    pub size_bytes: u64,
    /// How many offsets the log end is behind the high watermark; normally 0. The lag of a copy that moves to
    /// another log directory is in `FutureReplica`.
    pub offset_lag: u64,
    pub log_end_offset: Offset,
}

impl PartitionHandle {
    /// The state of each producer in this replica's log (DescribeProducers, KIP-664). Followers respond too,
    /// since comparing the replicas helps to find a transaction that hangs on one of them.
    pub fn describe_producers(&self) -> Result<Vec<(ProducerId, ProducerEntry)>, NotServing> {
        let role = self.role.load();
        if role.is_failed {
            return Err(NotServing::LogFailed);
        }
        if !role.is_assigned {
            return Err(NotServing::NotLeader { leader: role.leader, leader_epoch: role.leader_epoch });
        }
        Ok(self.shared.log.producers())
    }
}

impl PartitionReader {
    pub fn describe(&self) -> PartitionDescription {
        let log = &self.log;
        let log_end_offset = log.log_end_offset();
        PartitionDescription {
            log_dir: log.log_dir().path().to_owned(),
            size_bytes: log.size_bytes(),
            offset_lag: log_end_offset.distance_to(log.high_watermark()),
            log_end_offset,
        }
    }
}
