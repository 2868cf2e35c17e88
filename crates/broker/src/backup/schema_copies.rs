//! Makes sure that a backup has the schema of each of its records.
//!
//! Partitions upload independently, so an image may point to records whose schemas are not in the store yet.
//! A schema is written before its records. So all schemas that an image needs are in the log of the leader
//! that this image names. The backup asks that leader for its log end, waits until the copy in the store
//! reaches it, and takes that later pointer in place of the image's.
//!
//! The later pointer is safe from garbage collection: its objects are deleted only once a backup includes a
//! pointer that is later still.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{MetadataDelta, MetadataImage, MetadataRecord, PartitionRegistration};
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, Offset, TopicName};

use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::wire::PartitionKey;
use crate::storage::compaction_watch;

/// Why the store lacks schemas that a backup may need.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SchemasMissing {
    #[error("the schemas cannot be copied, because {topic} has no leader that responds")]
    NoLeader { topic: TopicName },
    #[error("the schemas in {topic} have not been copied to the store up to offset {end}")]
    NotCopied { topic: TopicName, end: Offset },
}

pub(super) struct SchemaCopies {
    pub(super) peers: BrokerPeers,
    pub(super) replicas: Arc<ReplicaManager>,
}

impl SchemaCopies {
    /// Returns `image` with pointers to copies that have all schemas of its records. It waits up to
    /// `patience` for these copies.
    pub(super) async fn complete(
        &self,
        image: &MetadataImage,
        patience: Duration,
    ) -> Result<MetadataImage, SchemasMissing> {
        let deadline = Deadline::after(patience);
        let mut delta = MetadataDelta::new(image.clone());
        for topic in image.schema_topics() {
            for (partition, registration) in topic.partitions() {
                let key = PartitionKey { topic: topic.id, partition };
                let no_leader = || SchemasMissing::NoLeader { topic: topic.name.clone() };
                let leader = registration.leader.ok_or_else(no_leader)?;
                let end = self.log_end(leader, key).await.ok_or_else(no_leader)?;
                if copied_end(image, key) >= end {
                    continue;
                }
                // Another leader may never reach this end, so the next round asks again.
                let is_settled = |later: &MetadataImage| {
                    copied_end(later, key) >= end || !is_led_alike(later, key, registration)
                };
                let later = self.peers.metadata.wait_until(is_settled, deadline).await.ok();
                let pointer = later.and_then(|later| later.tiers.pointer(topic.id, partition).copied());
                let not_copied = || SchemasMissing::NotCopied { topic: topic.name.clone(), end };
                let pointer = pointer.filter(|pointer| pointer.end >= end).ok_or_else(not_copied)?;
                let record = MetadataRecord::PartitionTiered { topic: topic.id, partition, pointer };
                delta.replay(&record).map_err(|_| not_copied())?;
            }
        }
        Ok(delta.apply(image.provenance))
    }

    /// Returns the log end on `leader`. The high watermark would not do, since that of a new leader may lie
    /// below acknowledged records.
    async fn log_end(&self, leader: BrokerId, key: PartitionKey) -> Option<Offset> {
        if leader == self.peers.identity.node_id() {
            return Some(self.replicas.partition(key.topic, key.partition).ok()?.log().log_end_offset());
        }
        let response = compaction_watch::ask(&self.peers, leader, &[key]).await?;
        let end = *response.log_end_offsets.first()?;
        (end >= 0).then_some(Offset(end))
    }
}

fn copied_end(image: &MetadataImage, key: PartitionKey) -> Offset {
    image.tiers.pointer(key.topic, key.partition).map_or(Offset::ZERO, |pointer| pointer.end)
}

fn is_led_alike(image: &MetadataImage, key: PartitionKey, before: &PartitionRegistration) -> bool {
    let now = image.topics.partition(key.topic, key.partition);
    now.is_some_and(|now| now.leader_epoch == before.leader_epoch)
}
