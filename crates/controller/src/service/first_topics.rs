//! Delays a new cluster's first topics while its brokers are still starting.
//!
//! The nodes start together, but register one by one. A topic that is created in between would keep too few replicas.

use std::sync::OnceLock;
use std::time::Duration;

use klamm_metadata::{MetadataImage, SAFE_REPLICATION_FACTOR};
use klamm_types::BrokerId;
use tokio::time::Instant;

/// A cluster may well have fewer brokers than expected, so the delay ends after this time.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// When a topic was first requested from this controller while brokers were missing.
#[derive(Debug, Default)]
pub(super) struct FirstTopics(OnceLock<Instant>);

impl FirstTopics {
    /// Whether the cluster has no topic yet, and fewer brokers than its `voters` suggest: one on each of them, or any
    /// number if they are dedicated controllers.
    pub(super) fn must_wait(&self, image: &MetadataImage, voters: &[BrokerId], now: Instant) -> bool {
        let is_combined = voters.iter().any(|voter| image.cluster.broker(*voter).is_some());
        let expected = if is_combined { voters.len() } else { usize::MAX };
        image.cluster.brokers().count() < expected.min(SAFE_REPLICATION_FACTOR)
            && image.topics.topics().next().is_none()
            && now < *self.0.get_or_init(|| now) + DELAY_MAX
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{BrokerRegistration, DirectoryId, IncarnationId, MetadataDelta, MetadataRecord};
    use klamm_types::{BrokerEpoch, TopicId, TopicName};

    use super::*;

    const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    fn registered(id: i32) -> MetadataRecord {
        MetadataRecord::BrokerRegistered(BrokerRegistration {
            id: BrokerId(id),
            epoch: BrokerEpoch(1),
            incarnation: IncarnationId([1; 16]),
            directory: DirectoryId([1; 16]),
            endpoints: Vec::new(),
            rack: None,
            features: Vec::new(),
            fenced: false,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        })
    }

    #[test]
    fn a_single_node_expects_no_other_broker_but_a_dedicated_controller_does() {
        let first = FirstTopics::default();
        let now = Instant::now();
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta.replay(&registered(1)).unwrap();
        assert!(!first.must_wait(delta.image(), &VOTERS[..1], now));
        for id in [2, 3] {
            assert!(first.must_wait(delta.image(), &[BrokerId(9)], now));
            delta.replay(&registered(id)).unwrap();
        }
        assert!(!first.must_wait(delta.image(), &[BrokerId(9)], now));
    }

    #[test]
    fn only_the_first_topics_wait_and_not_for_long() {
        let first = FirstTopics::default();
        let start = Instant::now();
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        assert!(first.must_wait(delta.image(), &VOTERS, start));
        assert!(!first.must_wait(delta.image(), &VOTERS, start + DELAY_MAX));
        let name = TopicName::new("orders").unwrap();
        delta.replay(&MetadataRecord::TopicCreated { id: TopicId([7; 16]), name }).unwrap();
        assert!(!first.must_wait(delta.image(), &VOTERS, start));
    }
}
