//! Delays a new cluster's first topics while its brokers are still starting.
//!
//! The nodes start together, but register one by one. A topic that is created in between would keep too few replicas.

use std::sync::OnceLock;
use std::time::Duration;

use klamm_metadata::{MetadataImage, SAFE_REPLICATION_FACTOR};
use tokio::time::Instant;

/// A cluster may well have fewer brokers than controllers, so the delay ends after this time.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// When a topic was first requested from this controller while brokers were missing.
#[derive(Debug, Default)]
pub(super) struct FirstTopics(OnceLock<Instant>);

impl FirstTopics {
    /// Whether the cluster has no topic yet, and fewer brokers than its number of `voters` suggests.
    pub(super) fn must_wait(&self, image: &MetadataImage, voters: usize, now: Instant) -> bool {
        let lacks_brokers = image.cluster.brokers().count() < voters.min(SAFE_REPLICATION_FACTOR);
        lacks_brokers
            && image.topics.topics().next().is_none()
            && now < *self.0.get_or_init(|| now) + DELAY_MAX
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{MetadataDelta, MetadataRecord};
    use klamm_types::{TopicId, TopicName};

    use super::*;

    #[test]
    fn only_the_first_topics_wait_and_not_for_long() {
        let first = FirstTopics::default();
        let start = Instant::now();
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        assert!(first.must_wait(delta.image(), 3, start));
        assert!(!first.must_wait(delta.image(), 3, start + DELAY_MAX));
        let name = TopicName::new("orders").unwrap();
        delta.replay(&MetadataRecord::TopicCreated { id: TopicId([7; 16]), name }).unwrap();
        assert!(!first.must_wait(delta.image(), 3, start));
    }
}
