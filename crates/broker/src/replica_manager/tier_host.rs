//! Shows the replicas of this broker to the tasks of tiered storage.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{BrokerEpoch, BrokerId};

use super::ReplicaManager;
use crate::partition::PartitionHandle;
use crate::tier::TierHost;

impl TierHost for ReplicaManager {
    fn node_id(&self) -> BrokerId {
        Self::node_id(self)
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        Self::broker_epoch(self)
    }

    fn image(&self) -> Arc<MetadataImage> {
        Self::image(self)
    }

    fn partitions(&self) -> Vec<PartitionHandle> {
        Self::partitions(self)
    }

    fn hosts(&self, partition: &PartitionHandle) -> bool {
        let hosted = self.partition(partition.topic_id(), partition.partition().partition);
        hosted.is_ok_and(|hosted| hosted.is_same(partition))
    }
}
