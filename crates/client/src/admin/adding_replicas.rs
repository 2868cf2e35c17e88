//! Looks up the replicas that reassignments are adding, for lists of topics.

use super::Admin;
use crate::status::AddingReplicas;
use crate::view::{PartitionView, TopicView};

impl Admin {
    /// Returns the replicas that are being added to `topics`. Without an answer, as for a user who may not describe
    /// the cluster, there are none, so that their partitions count as under-replicated.
    pub async fn adding_replicas(&self, topics: &[&TopicView]) -> AddingReplicas {
        // A reassignment ends when its new replicas are in sync.
        if !topics.iter().flat_map(|topic| &topic.partitions).any(PartitionView::is_under_replicated) {
            return AddingReplicas::default();
        }
        AddingReplicas::new(&self.list_reassignments().await.unwrap_or_default())
    }
}
