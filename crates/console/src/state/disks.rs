//! The log directories of the brokers, and the sizes of the topics in them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use klamm_client::{Admin, ApiError, LogDirDescription};
use klamm_types::{BrokerId, PartitionId, TopicPartition};

use crate::failure::Failure;
use crate::state::bounds::partitions_of;
use crate::state::cached::Load;
use crate::state::topic_list::Topics;

/// Partitions in one DescribeLogDirs request. Apache Kafka visits all its logs for each request, so smaller
/// requests would cost more.
const PARTITIONS_PER_REQUEST: usize = 1_000;

/// The log directories of the brokers that responded. The first part of a load has no sizes of logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disks {
    pub(crate) by_broker: BTreeMap<BrokerId, Vec<Disk>>,
    /// The sum of the largest replica of each partition.
    pub(crate) topic_bytes: HashMap<String, u64>,
}

/// A log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) error: Option<ApiError>,
    pub(crate) total_bytes: Option<u64>,
    pub(crate) usable_bytes: Option<u64>,
    /// The size of the logs of all topics that the user may see.
    pub(crate) log_bytes: u64,
}

impl From<LogDirDescription> for Disk {
    fn from(dir: LogDirDescription) -> Self {
        Self {
            path: dir.path,
            error: dir.error,
            total_bytes: dir.total_bytes,
            usable_bytes: dir.usable_bytes,
            log_bytes: 0,
        }
    }
}

impl Disk {
    /// The usage of its file system, in percent.
    pub(crate) fn used_part(&self) -> Option<u64> {
        let (total, free) = (self.total_bytes?, self.usable_bytes?);
        total.saturating_sub(free).saturating_mul(100).checked_div(total)
    }
}

impl Disks {
    pub(crate) async fn load(admin: Admin, topics: Arc<Topics>, load: Load<Self>) -> Result<Self, Failure> {
        let brokers: Vec<_> = admin.cluster().brokers().into_iter().map(|(id, _)| id).collect();
        let mut disks = Self::default();
        for (broker, dirs) in admin.describe_log_dirs(&brokers, Some(&[])).await {
            if let Ok(dirs) = dirs {
                disks.by_broker.insert(broker, dirs.into_iter().map(Disk::from).collect());
            }
        }
        let partitions: Vec<_> = topics.all.iter().flat_map(|topic| partitions_of(topic)).collect();
        if partitions.len() > PARTITIONS_PER_REQUEST {
            load.publish(|| disks.clone());
        }
        for slice in partitions.chunks(PARTITIONS_PER_REQUEST) {
            disks.add_sizes(&admin, slice).await;
            load.pace.pause_after(slice.len()).await;
        }
        Ok(disks)
    }

    async fn add_sizes(&mut self, admin: &Admin, partitions: &[TopicPartition]) {
        let brokers: Vec<_> = self.by_broker.keys().copied().collect();
        let mut largest: HashMap<(String, PartitionId), u64> = HashMap::new();
        for (broker, dirs) in admin.describe_log_dirs(&brokers, Some(partitions)).await {
            let (Ok(dirs), Some(disks)) = (dirs, self.by_broker.get_mut(&broker)) else {
                // A broker that fails is left out. Its sums would be too small, and each further request to
                // it might wait for the timeout.
                self.by_broker.remove(&broker);
                continue;
            };
            for dir in dirs {
                if let Some(disk) = disks.iter_mut().find(|disk| disk.path == dir.path) {
                    disk.log_bytes += dir.replicas.iter().map(|replica| replica.size).sum::<u64>();
                }
                for replica in dir.replicas {
                    let size = largest.entry((replica.topic, replica.partition)).or_default();
                    *size = replica.size.max(*size);
                }
            }
        }
        for ((topic, _), size) in largest {
            *self.topic_bytes.entry(topic).or_default() += size;
        }
    }
}
