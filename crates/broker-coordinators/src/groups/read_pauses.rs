//! Pauses reads of an undeleted topic until its groups have rejoined (`undelete-replays-nothing`).
//!
//! Until then a member may fetch at its position in the topic that had the name. Each broker asks all group
//! coordinators itself, so the pause needs no metadata record and does not depend on the tool that undeletes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_broker::clock::Clock;
use klamm_coordinator::group::{GroupQuery, GroupResponse};
use klamm_metadata::{MetadataImage, Undeletion};
use klamm_pb::replication::v1::{CheckUndeleteRequest, CheckUndeleteResponse};
use klamm_rpc::stubs::replication::v1::coordinators_client::CoordinatorsClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, Timestamp, TopicId};
use parking_lot::Mutex;

use super::GroupCoordinator;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Knows which undeleted topics may be read. Clones share that.
#[derive(Clone, Debug)]
pub struct ReadPauses {
    /// The time of each topic's last undelete whose pause has ended.
    ended: Arc<Mutex<BTreeMap<TopicId, Timestamp>>>,
    clock: Clock,
}

impl ReadPauses {
    pub fn new(clock: Clock) -> Self {
        Self { ended: Arc::default(), clock }
    }

    pub fn is_paused(&self, topic: TopicId, undeletion: Undeletion) -> bool {
        undeletion.is_recent(self.clock.wall()) && self.ended.lock().get(&topic) != Some(&undeletion.at)
    }

    pub fn end(&self, topic: TopicId, undeletion: Undeletion) {
        self.ended.lock().insert(topic, undeletion.at);
    }
}

impl GroupCoordinator {
    /// Ends each pause as soon as the coordinators allow it. Never completes.
    pub(crate) async fn keep_ending_pauses(self, pauses: ReadPauses) {
        loop {
            let applied = self.peers.metadata.applied_offset();
            let image = self.peers.metadata.image();
            pauses.ended.lock().retain(|topic, _| image.undeletion(*topic).is_some());
            let mut checks = Vec::new();
            for (topic, undeletion) in image.undeletions() {
                if pauses.is_paused(topic, undeletion) {
                    checks.push(self.try_end_pause(&pauses, &image, topic, undeletion));
                }
            }
            if !join_all(checks).await.contains(&false) {
                self.peers.metadata.applied_past(applied).await;
            }
        }
    }

    async fn try_end_pause(
        &self,
        pauses: &ReadPauses,
        image: &MetadataImage,
        topic: TopicId,
        undeletion: Undeletion,
    ) -> bool {
        let paused_ms = pauses.clock.wall().millis_since(undeletion.at);
        let mut led: BTreeMap<BrokerId, u32> = BTreeMap::new();
        if let Some(offsets) = image.topics.topic_by_name(self.topic_name()) {
            for (_, partition) in offsets.partitions() {
                *led.entry(partition.leader.unwrap_or(BrokerId::NONE)).or_default() += 1;
            }
        }
        let checks: Vec<_> = led.keys().map(|id| self.check_undelete_at(*id, topic, undeletion.at)).collect();
        let topic_name = image.topics.topic(topic).map(|topic| topic.name.as_str());
        for (response, (coordinator, count)) in join_all(checks).await.into_iter().zip(led) {
            if !allows_reads(response.unwrap_or_default(), count, undeletion.name_was_reused) {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if !pauses.is_paused(topic, undeletion) {
                    tracing::warn!(
                        topic = topic_name,
                        %coordinator,
                        "an undeleted topic can be read again, but a consumer has not rejoined its group; restart it"
                    );
                }
                return false;
            }
        }
        pauses.end(topic, undeletion);
        tracing::info!(topic = topic_name, paused_ms, "an undeleted topic can be read again");
        true
    }

    async fn check_undelete_at(
        &self,
        broker: BrokerId,
        topic: TopicId,
        at: Timestamp,
    ) -> Option<CheckUndeleteResponse> {
        let peers = &self.peers;
        if broker == peers.identity.node_id() {
            return Some(self.check_undelete(topic, at).await);
        }
        let request = CheckUndeleteRequest {
            cluster_id: peers.identity.cluster_id().to_owned(),
            from_broker: peers.identity.node_id().0,
            topic_id: Bytes::copy_from_slice(&topic.0),
            undeleted_at_ms: at.0,
        };
        let channel = peers.channels.channel(&peers.address(broker)?, TrafficClass::Control).ok()?;
        let mut client = CoordinatorsClient::new(channel);
        let deadline = Deadline::after(CHECK_TIMEOUT);
        let response = deadline.run(client.check_undelete(deadline.request(request))).await;
        response.inspect_err(|error| tracing::debug!(%broker, %error, "cannot check an undelete")).ok()
    }

    /// Asks the shards of this broker. While one is loading, none is counted.
    pub(crate) async fn check_undelete(&self, topic: TopicId, at: Timestamp) -> CheckUndeleteResponse {
        let mut counts = CheckUndeleteResponse::default();
        for response in
            self.runtime.query_all(|| GroupQuery::HasRejoined(topic, at)).await.unwrap_or_default()
        {
            match response {
                GroupResponse::HasRejoined(true) => counts.ready_partitions += 1,
                _ => counts.waiting_partitions += 1,
            }
        }
        counts
    }
}

/// Judges the response of a broker that leads `led` partitions of the offsets topic. A coordinator that is unavailable
/// delays reads only if its members may have positions from another topic.
fn allows_reads(response: CheckUndeleteResponse, led: u32, name_was_reused: bool) -> bool {
    response.waiting_partitions == 0 && (response.ready_partitions >= led || !name_was_reused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unavailable_coordinator_delays_reads_only_after_a_swap() {
        for (ready_partitions, waiting_partitions, expected) in
            [(2, 0, [true, true]), (1, 1, [false, false]), (1, 0, [true, false])]
        {
            let response = CheckUndeleteResponse { ready_partitions, waiting_partitions };
            assert_eq!([false, true].map(|is_swap| allows_reads(response, 2, is_swap)), expected);
        }
    }
}
