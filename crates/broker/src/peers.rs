//! The other brokers of the cluster, and how to reach them.

pub(crate) mod links;
pub(crate) mod silence;

use std::sync::Arc;

use klamm_rpc::{ChannelPool, NodeAddress, NodeIdentity, TrafficClass};
use klamm_types::{BrokerEpoch, BrokerId};

use crate::metadata::MetadataCache;

pub use links::PeerLinks;

/// The channels to other brokers' gRPC services.
#[derive(Clone, Debug)]
pub struct BrokerPeers {
    pub identity: NodeIdentity,
    pub channels: ChannelPool,
    pub metadata: Arc<MetadataCache>,
    /// `inter.broker.listener.name`.
    pub(crate) listener: Arc<str>,
    pub links: PeerLinks,
}

impl BrokerPeers {
    pub fn address(&self, broker: BrokerId) -> Option<NodeAddress> {
        let image = self.metadata.image();
        let endpoint = image.cluster.broker(broker)?.endpoint(&self.listener)?;
        Some(NodeAddress::new(endpoint.host.clone(), endpoint.port))
    }

    /// The active brokers other than this one, with their epochs.
    pub fn other_active(&self) -> Vec<(BrokerId, BrokerEpoch)> {
        let image = self.metadata.image();
        let others = image.cluster.brokers().filter(|broker| broker.id != self.identity.node_id());
        others.filter(|broker| broker.is_active()).map(|broker| (broker.id, broker.epoch)).collect()
    }

    /// Closes the connections for occasional calls, whose keep-alives are much of an idle broker's work.
    /// Calls in progress go on, and the next call connects again.
    pub(crate) fn close_unused_connections(&self) {
        for address in self.other_active().iter().filter_map(|peer| self.address(peer.0)) {
            self.channels.forget(&address, TrafficClass::Control);
            self.channels.forget(&address, TrafficClass::Bulk);
            self.channels.forget(&address, TrafficClass::Confirmation);
        }
    }
}
