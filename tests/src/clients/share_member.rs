//! A member of a share group that sends the requests which a test gives it, for partition 0 of one topic.

use std::time::Duration;

use klamm_client::{ClientError, Cluster as Client, Connection};
use klamm_protocol::Uuid;
use klamm_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use klamm_protocol::messages::{
    FindCoordinatorRequest, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use klamm_types::BrokerId;

use crate::cluster::{HarnessError, wait_for};

const PATIENCE: Duration = Duration::from_secs(60);

/// It has a connection of its own to the leader, which is closed when it is dropped. It sends no heartbeats once it has
/// joined.
#[derive(Debug)]
pub struct ShareMember {
    group: String,
    id: String,
    topic_id: Uuid,
    leader: Connection,
    /// The session epoch of its next request.
    pub epoch: i32,
}

impl ShareMember {
    /// Joins the group, and waits for an assignment.
    pub async fn join(client: &Client, group: &str, id: &str, topic: &str) -> Result<Self, HarnessError> {
        let heartbeat = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: id.to_owned(),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..ShareGroupHeartbeatRequest::default()
        };
        let attempt = async || -> Result<Result<Self, String>, ClientError> {
            let find =
                FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
            let found = client.ask_any(&find, PATIENCE).await?.coordinators;
            let Some(coordinator) = found.first().filter(|found| found.error_code == 0) else {
                return Ok(Err(format!("{found:?}")));
            };
            let response = client.broker(BrokerId(coordinator.node_id)).await?.call(&heartbeat).await?;
            let view = client.topic(topic).await?;
            let is_assigned =
                response.assignment.as_ref().is_some_and(|all| !all.topic_partitions.is_empty());
            let Some(leader) = view.partitions.first().and_then(|first| first.leader).filter(|_| is_assigned)
            else {
                return Ok(Err(format!("{response:?}")));
            };
            let address = client.broker(leader).await?.endpoint().clone();
            let leader = Connection::open(address, client.options()).await?;
            Ok(Ok(Self {
                group: group.to_owned(),
                id: id.to_owned(),
                topic_id: view.topic_id,
                leader,
                epoch: 0,
            }))
        };
        wait_for("an assignment", PATIENCE, async || attempt().await.map_err(|error| error.to_string())?)
            .await
    }

    /// A request that acknowledges these ranges of first offset, last offset and types, and waits for up to 500 records.
    pub fn request(&self, max_wait_ms: i32, acknowledged: &[(i64, i64, &[i8])]) -> ShareFetchRequest {
        let ranges = acknowledged.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        });
        let partition = FetchPartition { partition_index: 0, acknowledgement_batches: ranges.collect() };
        ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions: vec![partition] }],
            ..ShareFetchRequest::default()
        }
    }

    /// Sends a request, and advances the epoch if the session has accepted it.
    pub async fn send(&mut self, request: &ShareFetchRequest) -> Result<ShareFetchResponse, ClientError> {
        let response = self.leader.call_within(request, 2 * PATIENCE).await?;
        self.epoch += i32::from(response.error_code == 0);
        Ok(response)
    }

    /// Waits for records, and returns the first offset, the last offset and the delivery count of each range.
    pub async fn acquire(&mut self) -> Result<Vec<(i64, i64, i16)>, HarnessError> {
        wait_for("records", PATIENCE, async || {
            let response = self.send(&self.request(5_000, &[])).await.map_err(|error| error.to_string())?;
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let ranges = partitions.flat_map(|data| &data.acquired_records);
            let ranges: Vec<_> =
                ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect();
            if ranges.is_empty() { Err(format!("{response:?}")) } else { Ok(ranges) }
        })
        .await
    }

    pub fn connection(&self) -> &Connection {
        &self.leader
    }
}
