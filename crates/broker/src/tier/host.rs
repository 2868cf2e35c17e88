//! What the tasks of tiered storage need to know about the broker that runs them.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{BrokerEpoch, BrokerId};

use crate::partition::PartitionHandle;

/// The broker's replicas, and the metadata that was applied to them.
pub(crate) trait TierHost: Send + Sync {
    fn node_id(&self) -> BrokerId;

    fn broker_epoch(&self) -> BrokerEpoch;

    /// The newest image that the replica manager has.
    fn image(&self) -> Arc<MetadataImage>;

    /// The replicas that are in service.
    fn partitions(&self) -> Vec<PartitionHandle>;

    /// Whether `partition` is still in service, and not replaced by a later replica of the same partition.
    fn hosts(&self, partition: &PartitionHandle) -> bool;
}
