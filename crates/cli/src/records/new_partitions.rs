//! Finds partitions that are created while a consumer follows their topics.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{Cluster, Consumer, Position, TopicView};
use klamm_types::{Offset, TopicName, TopicPartition};
use tokio::time::Instant;

/// The time between two metadata requests.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3);

/// Compares the partitions of a cluster with those that a consumer reads.
#[derive(Debug)]
pub(crate) struct NewPartitions {
    cluster: Cluster,
    /// `None` for all topics.
    topics: Option<Vec<String>>,
    known: BTreeSet<TopicPartition>,
    next_request: Instant,
}

impl NewPartitions {
    pub(crate) fn new(cluster: &Cluster, topics: Option<Vec<String>>, known: &[TopicPartition]) -> Self {
        let (known, next_request) = (known.iter().cloned().collect(), Instant::now());
        Self { cluster: cluster.clone(), topics, known, next_request }
    }

    /// Assigns new partitions of the topics that are `wanted`, from their first record. Call it before each poll.
    pub(crate) async fn assign(&mut self, consumer: &mut Consumer, wanted: impl Fn(&TopicView) -> bool) {
        if Instant::now() < self.next_request {
            return;
        }
        let answer = self.cluster.metadata(self.topics.as_deref()).await;
        // Without any partition, the consumer is still waiting for its topic, and the user for the first record.
        self.next_request = Instant::now() + if self.known.is_empty() { Duration::ZERO } else { INTERVAL };
        // The consumer deals with brokers that are down; a later request finds the partitions.
        let Ok(answer) = answer else { return };
        for topic in answer.topics.iter().map(TopicView::from_wire).filter(wanted) {
            let Ok(name) = TopicName::new(&topic.name) else { continue };
            for partition in &topic.partitions {
                let at = TopicPartition::new(name.clone(), partition.partition);
                if self.known.insert(at.clone()) {
                    consumer.assign(at, Position::Offset(Offset::ZERO));
                }
            }
        }
    }
}
