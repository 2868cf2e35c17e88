//! Information about other brokers from the metadata, and reports about them to the controller.

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1::{DeathEvidence, ReportDeathRequest};
use klamm_rpc::NodeAddress;
use klamm_types::{BrokerEpoch, BrokerId};
use tokio::runtime::Handle;

use super::{Peers, throttle};
use crate::controller::client::ControllerClient;
use crate::metadata::MetadataCache;
use crate::partition::PartitionHandle;
use crate::replication::memory::PeerMemory;

/// How long to try to report a dead broker. After that, its session with the controller has expired anyway.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const SKIPS_TIERED: &str = "follower.fetch.last.tiered.offset.enable";

/// Finds other brokers in the newest metadata, and reports to the active controller if one may be dead.
#[derive(Debug)]
pub struct MetadataPeers {
    metadata: Arc<MetadataCache>,
    /// `inter.broker.listener.name`.
    listener: String,
    controller: ControllerClient,
    runtime: Handle,
    /// `follower.fetch.last.tiered.offset.enable` in the broker's own settings.
    skips_tiered: bool,
    buffer_bytes: Option<usize>,
}

impl MetadataPeers {
    /// Connects to the other brokers at their listener with the name `listener`. Must be called within a
    /// tokio runtime.
    pub fn new(metadata: Arc<MetadataCache>, listener: &str, controller: ControllerClient) -> Self {
        Self {
            metadata,
            listener: listener.to_owned(),
            controller,
            runtime: Handle::current(),
            skips_tiered: false,
            buffer_bytes: None,
        }
    }

    /// Sets [`BrokerConfig::replication_buffer_bytes`](crate::BrokerConfig::replication_buffer_bytes).
    #[must_use]
    pub fn with_buffer_limit(self, buffer_bytes: Option<usize>) -> Self {
        Self { buffer_bytes, ..self }
    }

    /// Sets the value of `follower.fetch.last.tiered.offset.enable` that applies unless the metadata has one.
    #[must_use]
    pub fn skipping_tiered(self, skips_tiered: bool) -> Self {
        Self { skips_tiered, ..self }
    }
}

impl Peers for MetadataPeers {
    fn replication_address(&self, broker: BrokerId) -> Option<NodeAddress> {
        let image = self.metadata.image();
        let endpoint = image.cluster.broker(broker)?.endpoint(&self.listener)?;
        Some(NodeAddress::new(endpoint.host.clone(), endpoint.port))
    }

    fn on_stream_broken(&self, broker: BrokerId, broker_epoch: BrokerEpoch) {
        self.metadata.suspect(broker, broker_epoch);
        let controller = self.controller.clone();
        // Not awaited: the call ends after its timeout, and the controller also detects dead brokers itself.
        self.runtime.spawn(async move {
            let report = ReportDeathRequest {
                caller: None,
                broker_id: broker.0,
                broker_epoch: broker_epoch.0,
                evidence: DeathEvidence::PeerStreamEnded.into(),
            };
            // The dead node may also have been the active controller. The call then waits for the next one.
            if let Err(error) = controller.call(report, REPORT_TIMEOUT).await {
                tracing::debug!(%broker, %error, "cannot report the lost broker to the controller");
            }
        });
    }

    fn window_bytes_max(&self) -> Option<u32> {
        u32::try_from(PeerMemory::of(self.buffer_bytes?, &self.metadata.image()).window_bytes()).ok()
    }

    fn fetch_bytes_max(&self) -> Option<u32> {
        u32::try_from(PeerMemory::of(self.buffer_bytes?, &self.metadata.image()).fetch_bytes()).ok()
    }

    fn is_added_here(&self, partition: &PartitionHandle) -> bool {
        let image = self.metadata.image();
        let known = image.topics.partition(partition.topic_id(), partition.partition().partition);
        known.is_some_and(|known| known.adding.contains(&self.controller.identity().node_id()))
    }

    fn skips_tiered(&self) -> bool {
        let image = self.metadata.image();
        let set = image.configs.of_broker(self.controller.identity().node_id(), SKIPS_TIERED);
        set.map_or(self.skips_tiered, |value| value.eq_ignore_ascii_case("true"))
    }

    fn streams_per_leader(&self) -> Option<usize> {
        let image = self.metadata.image();
        image.configs.of_broker(self.controller.identity().node_id(), "num.replica.fetchers")?.parse().ok()
    }

    fn follower_rate(&self) -> Option<u64> {
        let me = self.controller.identity().node_id();
        throttle::rate(&self.metadata.image(), me, throttle::FOLLOWER_RATE)
    }
}
