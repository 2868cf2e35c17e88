//! Counters of a broker.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counters since the start of the process. They only increase.
        #[derive(Debug, Default)]
        pub struct BrokerMetrics {
            $($(#[$doc])* pub $name: Counter,)*
        }
    };
}

counters! {
    /// Bytes that clients appended (`BytesInPerSec`).
    bytes_in,
    /// Records that clients appended (`MessagesInPerSec`).
    records_in,
    /// Bytes sent to consumers (`BytesOutPerSec`).
    bytes_out,
    /// Bytes that this broker's follower replicas fetched (`ReplicationBytesInPerSec`).
    replication_bytes_in,
    /// Bytes sent to followers on other brokers (`ReplicationBytesOutPerSec`).
    replication_bytes_out,
    /// How often an in-sync set grew (`IsrExpandsPerSec`).
    isr_expands,
    /// How often an in-sync set shrank (`IsrShrinksPerSec`).
    isr_shrinks,
    /// Appends that were rejected or not acknowledged (`FailedProduceRequestsPerSec`).
    failed_appends,
    /// Batches that were rejected because they exceeded `socket.request.max.bytes`.
    oversized_batches,
    /// Failed logs, failed reads and writes without room. They wake the scans that deal with them.
    replica_faults,
    /// Bytes of segments that the log cleaner has read.
    cleaned_bytes,
    /// Bytes that the log cleaner has removed.
    cleaner_removed_bytes,
    /// Ranges of offsets in which damage was found.
    damaged_ranges,
    /// Segments that repairs have replaced.
    repaired_segments,
    /// Bytes that repairs have copied from other replicas.
    repair_bytes_in,
    /// Bytes that the scrub has read.
    scrubbed_bytes,
    /// Moves between log directories that an error has ended.
    failed_dir_moves,
    /// Problems that an operator must look at. Each is logged.
    alarms,
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The numbers of replicas on a broker at one moment, by state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartitionGauges {
    /// Replicas on this broker (`PartitionCount`).
    pub partitions: usize,
    /// Leaders on this broker (`LeaderCount`).
    pub leaders: usize,
    /// Leaders whose partition has replicas that are not in sync (`UnderReplicatedPartitions`).
    pub under_replicated: usize,
    /// Leaders with fewer in-sync replicas than `min.insync.replicas` (`UnderMinIsrPartitionCount`).
    pub under_min_isr: usize,
    /// Leaders with exactly as many in-sync replicas as `min.insync.replicas` (`AtMinIsrPartitionCount`).
    pub at_min_isr: usize,
    /// Replicas whose log is out of service (`OfflineReplicaCount`).
    pub offline: usize,
}
