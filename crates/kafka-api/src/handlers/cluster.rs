//! The cluster as clients see it. Shared by several handlers.

pub(crate) mod add_raft_voter;
pub(crate) mod api_versions;
pub(crate) mod controller_request;
pub(crate) mod describe_cluster;
pub(crate) mod describe_quorum;
pub(crate) mod features;
pub(crate) mod remove_raft_voter;
pub(crate) mod replica_states;
pub(crate) mod unregister_broker;
pub(crate) mod unregister_controller;
pub(crate) mod update_features;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controller::client::ControllerApi;
use klamm_broker::metadata::ClusterMetadata;
pub use klamm_broker::metadata::is_internal_topic as is_internal;
use klamm_config::ServerSettings;
use klamm_metadata::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use klamm_protocol::messages::DescribeTopicPartitionsRequest;
use klamm_security::Authorizer;
use klamm_types::{BrokerId, PartitionId, TopicId, TopicName};

/// The value of authorized operations that the client did not request.
pub(crate) const OPERATIONS_NOT_ASKED: i32 = i32::MIN;
/// All operations on a topic, as a bit set of their numbers in Kafka's ACLs: read, write, create, delete, alter,
/// describe, describe configs, alter configs.
pub(crate) const TOPIC_OPERATIONS: i32 =
    1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;
/// All operations on the cluster: create, alter, describe, cluster action, describe configs, alter configs,
/// idempotent write.
pub(crate) const CLUSTER_OPERATIONS: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;

/// The name of the metadata log. It is not a topic, but requests refer to it as one.
pub(crate) const METADATA_TOPIC: &str = "__cluster_metadata";

/// This broker, with its access to the metadata and the controller. Shared by all handlers.
pub struct Cluster {
    pub broker: BrokerId,
    /// 22 characters of URL-safe base64.
    pub cluster_id: Arc<str>,
    /// The metadata that this broker has applied.
    pub metadata: Arc<dyn ClusterMetadata>,
    /// The client of the active controller.
    pub controller: Arc<dyn ControllerApi>,
    /// The settings that this node was started with.
    pub settings: Arc<ServerSettings>,
    /// `None` if everyone may do everything.
    pub authorizer: Option<Authorizer>,
}

impl Cluster {
    /// The number of partitions of a topic; `None` if it does not exist.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<usize> {
        Some(self.metadata.image().topics.topic_by_name(&TopicName::new(topic).ok()?)?.partitions().count())
    }

    /// Whether the feature `share.version` enables share groups.
    pub(crate) fn has_share_groups(&self) -> bool {
        self.metadata.image().features.level(klamm_metadata::SHARE_VERSION) >= 1
    }

    /// The current metadata, with the endpoints of `listener`.
    pub(crate) fn view(&self, listener: &Arc<str>) -> ClusterView {
        ClusterView { image: self.metadata.image(), broker: self.broker, listener: listener.clone() }
    }
}

/// For a request for all topics: the sorted names of the visible topics that fill its page, and one more for the next
/// cursor. Sorting and authorizing all topics for every page would block the worker in a large cluster.
pub(crate) fn names_for_page<'a>(
    image: &'a MetadataImage,
    request: &DescribeTopicPartitionsRequest,
    is_visible: impl Fn(&str) -> bool,
) -> Vec<&'a str> {
    let from = request.cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0).max(1);
    let rest = image.topics.topics().filter(|topic| topic.name.as_str() >= from);
    let mut rest: BinaryHeap<_> =
        rest.map(|topic| Reverse((topic.name.as_str(), topic.partition_count()))).collect();
    let (mut names, mut partitions) = (Vec::new(), 0);
    while let Some(Reverse((name, count))) = rest.pop() {
        if !is_visible(name) {
            continue;
        }
        names.push(name);
        if partitions >= limit {
            break;
        }
        // The partitions of the cursor's topic may all be on earlier pages.
        if name != from {
            partitions += count;
        }
    }
    names
}

/// One metadata image, with the endpoints of one listener.
#[derive(Clone, Debug)]
pub(crate) struct ClusterView {
    pub(crate) image: Arc<MetadataImage>,
    broker: BrokerId,
    listener: Arc<str>,
}

/// The address of a broker on the client's listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedBroker {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
    pub(crate) fenced: bool,
}

impl ClusterView {
    /// The brokers with an endpoint on the client's listener, including fenced ones, by id.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = AdvertisedBroker> {
        self.image.cluster.brokers().filter_map(|broker| {
            let endpoint = broker.endpoint(&self.listener)?;
            Some(AdvertisedBroker {
                id: broker.id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
                fenced: broker.fenced,
            })
        })
    }

    /// The same without fenced brokers, which clients cannot use.
    pub(crate) fn usable_nodes(&self) -> impl Iterator<Item = AdvertisedBroker> {
        self.nodes().filter(|node| !node.fenced)
    }

    /// The brokers that clients see: active ones, those in `recently_fenced`, and this broker if no broker is usable.
    /// If a response contains no broker at all, librdkafka (2.16) drops the addresses that it has and never recovers.
    /// If a response names a new leader but lacks the old one, librdkafka's thread for the old one may act last, and
    /// take the partition away from the new leader for a second.
    pub(crate) fn advertised_nodes(&self, recently_fenced: &BTreeSet<BrokerId>) -> Vec<AdvertisedBroker> {
        let has_usable = self.usable_nodes().next().is_some();
        let is_told = |node: &AdvertisedBroker| {
            !node.fenced || recently_fenced.contains(&node.id) || (!has_usable && node.id == self.broker)
        };
        self.nodes().filter(is_told).collect()
    }

    /// The broker that clients see as the controller. Any usable broker will do, since brokers forward requests to
    /// the active controller. This broker is preferred because it saves a hop. `None` if no broker is usable.
    pub(crate) fn controller(&self) -> Option<BrokerId> {
        let mut first = None;
        for node in self.usable_nodes() {
            if node.id == self.broker {
                return Some(node.id);
            }
            first = first.or(Some(node.id));
        }
        first
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.image.topics.topic_by_name(&TopicName::new(name).ok()?)
    }

    pub(crate) fn topics_by_name(&self) -> Vec<&Arc<TopicImage>> {
        let mut topics: Vec<_> = self.image.topics.topics().collect();
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        topics
    }

    /// Whether clients of this listener can reach `broker`.
    pub(crate) fn has_endpoint(&self, broker: BrokerId) -> bool {
        self.image.cluster.broker(broker).is_some_and(|known| known.endpoint(&self.listener).is_some())
    }

    /// Whether `broker` is registered, even without an endpoint on this listener.
    pub(crate) fn is_registered(&self, broker: BrokerId) -> bool {
        self.image.cluster.broker(broker).is_some()
    }

    /// The partition's leader, if clients of this listener can reach it.
    pub(crate) fn leader(&self, partition: &PartitionRegistration) -> Option<BrokerId> {
        partition.leader.filter(|leader| self.has_endpoint(*leader))
    }

    /// The replicas that clients of this listener cannot use: their broker is fenced or has no endpoint on the
    /// listener, or their log directory has failed.
    pub(crate) fn offline_replicas(
        &self,
        topic: TopicId,
        number: PartitionId,
        partition: &PartitionRegistration,
    ) -> Vec<i32> {
        let is_online =
            |broker: &BrokerRegistration| !broker.fenced && broker.endpoint(&self.listener).is_some();
        let is_offline = |id: &BrokerId| {
            !self.image.cluster.broker(*id).is_some_and(|broker| is_online(broker))
                || self.image.offline.contains(*id, topic, number)
        };
        ids(&partition.replicas.iter().copied().filter(is_offline).collect::<Vec<_>>())
    }
}

pub(crate) fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// The longest time that a handler waits for the controller, whatever the client's timeout: a forwarded request
/// occupies its connection.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Converts a timeout from a request. A negative one counts as 0.
pub(crate) fn timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(TIMEOUT_MAX)
}
