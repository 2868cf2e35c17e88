//! Adds the current leader to errors from brokers that do not lead the partition (KIP-951). The client can then
//! continue without a Metadata request.

use std::collections::BTreeMap;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, PartitionId, TopicId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// The broker, or -1 if the partition has no leader.
    pub(crate) id: i32,
    pub(crate) epoch: i32,
}

/// The address of a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderEndpoint {
    pub(crate) id: i32,
    /// The host on the listener that the client uses.
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
}

/// Collects the leaders and endpoints for one response.
#[derive(Debug)]
pub(crate) struct LeaderHints<'a> {
    image: &'a MetadataImage,
    listener: &'a str,
    endpoints: BTreeMap<BrokerId, LeaderEndpoint>,
}

impl<'a> LeaderHints<'a> {
    /// Leaders and endpoints come from `image`, for a client of `listener`.
    pub(crate) fn new(image: &'a MetadataImage, listener: &'a str) -> Self {
        Self { image, listener, endpoints: BTreeMap::new() }
    }

    /// Whether a response with this error code includes the leader.
    pub(crate) fn apply_to(code: ErrorCode) -> bool {
        matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
    }

    /// The leader of a partition, or `None` if the partition is unknown. Its endpoint is added to the response.
    pub(crate) fn leader(&mut self, topic: TopicId, partition: i32) -> Option<Leader> {
        let topic = self.image.stored_id(topic);
        let registration = self.image.topics.partition(topic, PartitionId(partition))?;
        let id = registration.leader.unwrap_or(BrokerId::NONE);
        self.add_endpoint(id);
        Some(Leader { id: id.0, epoch: registration.leader_epoch.0 })
    }

    /// The endpoints of the leaders returned so far, by id.
    pub(crate) fn into_endpoints(self) -> impl Iterator<Item = LeaderEndpoint> {
        self.endpoints.into_values()
    }

    fn add_endpoint(&mut self, id: BrokerId) {
        let broker = self.image.cluster.broker(id).filter(|broker| !broker.fenced);
        let Some(broker) = broker else { return };
        if let Some(endpoint) = broker.endpoint(self.listener) {
            let (host, port) = (endpoint.host.clone(), i32::from(endpoint.port));
            self.endpoints.insert(id, LeaderEndpoint { id: id.0, host, port, rack: broker.rack.clone() });
        }
    }
}
