//! The settings of a broker.

use std::collections::BTreeMap;
use std::path::PathBuf;

use klamm_metadata::BrokerFile;
use klamm_schedule::Rating;
use klamm_tier::TierConfig;
use klamm_types::BrokerId;

pub(crate) const DISK_HANG_TIMEOUT_DEFAULT_MS: u32 = 3_000;

/// The static settings of a broker, with Kafka's names.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    pub node_id: BrokerId,
    /// The cluster id. Log directories of another cluster are rejected.
    pub cluster_id: String,
    /// `log.dirs`; at least one.
    pub log_dirs: Vec<PathBuf>,
    /// The properties of the broker's own file and environment, as given. Those like `log.*` are the defaults
    /// of topics. Dynamic settings for all brokers override them, and those for this broker override both.
    pub properties: BTreeMap<String, String>,
    /// `replica.lag.time.max.ms`: how long a member of the in-sync set may go without catching up, in
    /// milliseconds.
    pub replica_lag_time_max_ms: i64,
    /// `klamm.disk.hang.timeout.ms`; `None` if disks are not to be demoted.
    pub disk_hang_timeout_ms: Option<u32>,
    /// `num.recovery.threads.per.data.dir`, from 1.
    pub recovery_threads_per_dir: usize,
    /// How many logs of one directory are flushed at once, from 1.
    pub flush_threads_per_dir: usize,
    /// The most that producers may be ahead of each disk, however fast that is.
    pub disk_backlog_bytes: u64,
    /// `klamm.disk.bytes.per.second` and `klamm.disk.iops`.
    pub disk_rating: Rating,
    /// How many files of logs may be open.
    pub open_files_max: usize,
    /// The memory for records on their way to and from all other brokers, in bytes. Each of these brokers takes
    /// at least 1.5 MiB, and with `None` up to 21 MiB.
    pub replication_buffer_bytes: Option<usize>,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: u32,
    /// The largest batch that the node has memory for, also after recompression. It caps `max.message.bytes`.
    pub batch_bytes_max: u32,
    /// The memory that the journals of all directories may take in a replay, in bytes.
    pub journal_memory_bytes: u64,
    /// `log.retention.check.interval.ms`, in milliseconds.
    pub retention_interval_ms: i64,
    /// `log.flush.offset.checkpoint.interval.ms`, in milliseconds.
    pub checkpoint_interval_ms: i64,
    /// `replica.high.watermark.checkpoint.interval.ms`, in milliseconds.
    pub high_watermark_interval_ms: i64,
    /// `klamm.remote.*`; `None` without tiered storage.
    pub tier: Option<TierConfig>,
}

impl BrokerConfig {
    /// Kafka's defaults for a broker that keeps its logs in `log_dirs`.
    pub fn new(node_id: BrokerId, cluster_id: &str, log_dirs: Vec<PathBuf>) -> Self {
        Self {
            node_id,
            cluster_id: cluster_id.to_owned(),
            log_dirs,
            properties: BTreeMap::new(),
            replica_lag_time_max_ms: 30_000,
            disk_hang_timeout_ms: Some(DISK_HANG_TIMEOUT_DEFAULT_MS),
            recovery_threads_per_dir: 2,
            flush_threads_per_dir: 16,
            disk_backlog_bytes: 1 << 30,
            disk_rating: Rating::default(),
            open_files_max: 8192,
            replication_buffer_bytes: None,
            request_bytes_max: u32::MAX,
            batch_bytes_max: u32::MAX,
            journal_memory_bytes: u64::MAX,
            retention_interval_ms: 300_000,
            checkpoint_interval_ms: 60_000,
            high_watermark_interval_ms: 5_000,
            tier: None,
        }
    }

    /// The values in [`properties`](Self::properties) that make the broker delete data, such as the
    /// retention. If another broker has a value that keeps more, that one applies.
    pub fn deletion_defaults(&self) -> BrokerFile {
        BrokerFile::new(|name| self.properties.get(name).map(String::as_str))
    }
}

#[cfg(test)]
mod tests {
    use klamm_config::Table;

    use super::*;

    #[test]
    fn the_built_in_defaults_that_delete_are_those_of_the_table() {
        let of_table = |name: &str| Table::Server.find(name).unwrap().default;
        let texts = |file: BrokerFile| file.values.iter().collect::<Vec<_>>();
        assert_eq!(texts(BrokerFile::new(|_| None)), texts(BrokerFile::new(of_table)));
    }
}
