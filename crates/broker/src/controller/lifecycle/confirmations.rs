//! Asks the brokers that share partitions with this one for their leader epochs while no controller answers, so that leaders go on serving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass, jittered};
use klamm_types::{Backoff, BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, TopicId};
use tokio::time::MissedTickBehavior;

use super::{BrokerLifecycle, BrokerPhase};
use crate::Clock;
use crate::blocking::run_blocking;
use crate::partition::{PeerEpochs, SessionLease};
use crate::peers::BrokerPeers;

/// How long before the end of the session the questions begin, so that clients notice no gap.
const HEAD_START_MS: i64 = 1_200;
/// The time between two questions to a broker.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two looks at a session that is not about to end.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ConfirmationTask {
    pub(crate) brokers: BrokerPeers,
    pub(crate) clock: Clock,
    pub(crate) lease: SessionLease,
    pub(crate) lifecycle: BrokerLifecycle,
}

impl ConfirmationTask {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            if self.is_needed() {
                self.ask_while_needed().await;
                self.lease.set_confirmations(None);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the session is about to end, and the last response of a controller allowed this broker to
    /// lead.
    fn is_needed(&self) -> bool {
        matches!(self.lifecycle.state().phase, BrokerPhase::Active | BrokerPhase::ShuttingDown)
            && self.lease.session_until() < self.clock.now().plus_millis(HEAD_START_MS)
    }

    async fn ask_while_needed(&self) {
        let mut answers: BTreeMap<BrokerId, PeerEpochs> = BTreeMap::new();
        let mut asked = BTreeSet::new();
        let mut questions = FuturesUnordered::new();
        let mut ticks = tokio::time::interval(ASK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_logged = false;
        while self.is_needed() {
            self.lease.set_confirmations(Some(answers.clone()));
            if self.lease.session_until() <= self.clock.now() && !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    "no controller answers; leaders serve only while their followers confirm them"
                );
            }
            tokio::select! {
                Some((broker, answer)) = questions.next() => {
                    asked.remove(&broker);
                    answers.insert(broker, answer);
                }
                _ = ticks.tick() => {
                    for broker in self.brokers.links.partners() {
                        if asked.insert(broker) {
                            let known = answers.get(&broker).cloned();
                            questions.push(async move { (broker, self.ask_until_answered(broker, known).await) });
                        }
                    }
                }
            }
        }
    }

    async fn ask_until_answered(&self, broker: BrokerId, known: Option<PeerEpochs>) -> PeerEpochs {
        let mut pauses = jittered(Backoff::new(ASK_INTERVAL, ASK_INTERVAL * 2));
        loop {
            match self.ask(broker, known.clone()).await {
                Some(answer) => return answer,
                None => tokio::time::sleep(pauses.next_pause()).await,
            }
        }
    }

    async fn ask(&self, broker: BrokerId, known: Option<PeerEpochs>) -> Option<PeerEpochs> {
        let BrokerPeers { identity, channels, .. } = &self.brokers;
        let channel = channels.channel(&self.brokers.address(broker)?, TrafficClass::Confirmation).ok()?;
        let limit = TrafficClass::Confirmation.limits().message_bytes_max;
        let mut client = ReplicationClient::new(channel).max_decoding_message_size(limit);
        let request = pb::ListLeaderEpochsRequest {
            cluster_id: identity.cluster_id().to_owned(),
            from_broker: identity.node_id().0,
            known_offset: known.as_ref().map(|known| known.metadata_offset),
        };
        let asked_at = self.clock.now();
        let response = Deadline::after(ASK_TIMEOUT).run(client.list_leader_epochs(request)).await;
        let pb::ListLeaderEpochsResponse { broker_epoch, metadata_offset, partitions } = response
            .inspect_err(|error| tracing::debug!(%broker, %error, "no leader epochs from a broker"))
            .ok()?;
        let entry = |listed: &pb::PartitionLeaderEpoch| {
            let topic = TopicId(listed.topic_id[..].try_into().ok()?);
            Some(((topic, PartitionId(listed.partition_id)), LeaderEpoch(listed.leader_epoch)))
        };
        let leader_epochs = match known.filter(|known| known.metadata_offset == metadata_offset) {
            Some(known) => known.leader_epochs,
            None => {
                run_blocking(move || Arc::new(partitions.iter().filter_map(entry).collect())).await.ok()?
            }
        };
        Some(PeerEpochs { asked_at, broker_epoch: BrokerEpoch(broker_epoch), metadata_offset, leader_epochs })
    }
}
