//! Finds the broker that coordinates a key, and creates the coordinator's topic if there is none yet.
//!
//! This broker may learn of an election before the new leader does, or before that one has loaded its log. A
//! client that is sent there gets NOT_COORDINATOR, and that error crashes the admin client of librdkafka
//! 2.16. So a client gets the name of a leader only after that broker has confirmed that it serves.

use std::time::Duration;

use klamm_broker::metadata::MetadataCache;
use klamm_broker::peers::BrokerPeers;
use klamm_coordinator::Shard;
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::coordinators_client::CoordinatorsClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{Backoff, BrokerId};

use crate::error::CoordinatorError;
use crate::internal_topic::InternalTopic;
use crate::runtime::{CoordinatorRuntime, Leadership};

/// How long a leader may take to say whether it serves.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The first and the longest pause before a leader that does not serve yet is asked again.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

/// Finds the coordinators of one internal topic.
pub(crate) struct Finder<'a, S: Shard> {
    pub(crate) runtime: &'a CoordinatorRuntime<S>,
    pub(crate) topic: &'a InternalTopic,
    pub(crate) metadata: &'a MetadataCache,
}

impl<S: Shard> Finder<'_, S> {
    /// The broker that coordinates `key`. Waits until `deadline` for the topic to be created and its leader
    /// to be elected.
    pub(crate) async fn find(&self, key: &str, deadline: Deadline) -> Result<BrokerId, CoordinatorError> {
        Ok(self.leadership(key, deadline).await?.leader)
    }

    /// Like [`find`](Self::find), and also waits until that broker serves the key.
    pub(crate) async fn find_serving(
        self,
        peers: &BrokerPeers,
        key: &str,
        deadline: Deadline,
    ) -> Result<BrokerId, CoordinatorError> {
        let mut pauses = klamm_rpc::jittered(Backoff::new(PAUSES.0, PAUSES.1));
        loop {
            let leadership = self.leadership(key, deadline).await?;
            if self.topic.confirmations.is_recent(leadership) {
                return Ok(leadership.leader);
            }
            if deadline.is_over() {
                return Err(CoordinatorError::NotAvailable);
            }
            let is_replaced = |_: &_| self.runtime.leadership_of(key) != Ok(Some(leadership));
            let serves = tokio::select! {
                serves = self.serves(peers, leadership) => serves,
                _ = self.metadata.wait_until(is_replaced, deadline) => continue,
            };
            if serves {
                self.topic.confirmations.record(leadership);
                return Ok(leadership.leader);
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }

    async fn leadership(&self, key: &str, deadline: Deadline) -> Result<Leadership, CoordinatorError> {
        let Self { runtime, topic, metadata } = *self;
        let known = match runtime.leadership_of(key) {
            Ok(known) => known,
            Err(_) => {
                Box::pin(topic.create(metadata, deadline)).await?;
                None
            }
        };
        if let Some(known) = known {
            if !metadata.suspected_brokers().contains_key(&known.leader) {
                return Ok(known);
            }
            // The leader may be dead. The client should wait for the election instead of contacting it.
            metadata.suspicion_resolved(known.leader).await;
        }
        let led = metadata.wait_until(|_| matches!(runtime.leadership_of(key), Ok(Some(_))), deadline);
        led.await.map_err(|_| CoordinatorError::NotAvailable)?;
        runtime.leadership_of(key)?.ok_or(CoordinatorError::NotAvailable)
    }

    /// Whether the leader serves. If the leader gives no response, the metadata decides. The leader may run a
    /// version without this call, or only this broker may be cut off from it.
    async fn serves(&self, peers: &BrokerPeers, leadership: Leadership) -> bool {
        if leadership.leader == peers.identity.node_id() {
            return self.runtime.serves(leadership.partition, leadership.epoch).await;
        }
        tokio::select! {
            biased;
            () = peers.links.died(leadership.leader) => true,
            serves = self.ask(peers, leadership) => serves.unwrap_or(true),
        }
    }

    async fn ask(&self, peers: &BrokerPeers, leadership: Leadership) -> Option<bool> {
        let Leadership { partition, leader, epoch } = leadership;
        let channel = peers.channels.channel(&peers.address(leader)?, TrafficClass::Control).ok()?;
        let request = pb::ConfirmCoordinatorRequest {
            cluster_id: peers.identity.cluster_id().to_owned(),
            from_broker: peers.identity.node_id().0,
            topic: self.topic.name().to_string(),
            partition: partition.0,
            leader_epoch: epoch.0,
        };
        let mut client = CoordinatorsClient::new(channel);
        let deadline = Deadline::after(CONFIRM_TIMEOUT);
        let response = deadline.run(client.confirm(deadline.request(request))).await;
        let response = response
            .inspect_err(|error| tracing::debug!(%leader, %error, "no response from the coordinator"));
        Some(response.ok()?.serves)
    }
}
