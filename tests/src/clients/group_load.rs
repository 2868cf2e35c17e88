//! Many groups, offsets and members, for measurements of a coordinator's memory and of the time that it takes to load them.
//!
//! One node must coordinate all groups: the cluster has one node, or `__consumer_offsets` has one partition.

use std::fmt::Debug;
use std::time::Duration;

use klamm_client::{ClientError, Cluster as Client, Connection};
use klamm_protocol::ApiRequest;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, OffsetFetchRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::{HarnessError, wait_for};
use crate::light_group::coordinator;

/// The ids of this many groups are spread over all 50 partitions that `__consumer_offsets` has by default.
pub const SAMPLED_GROUPS: usize = 200;
/// The members of each consumer group.
const GROUP_MEMBERS: usize = 10;
/// The offset that all groups commit.
const OFFSET: i64 = 7;
const CONNECTIONS: usize = 20;
const PATIENCE: Duration = Duration::from_secs(120);
/// The pause after an error, such as a coordinator that is loading.
const BACKOFF: Duration = Duration::from_millis(50);
/// The last versions of OffsetCommit and OffsetFetch that name topics.
const BY_NAME: i16 = 9;
const HEARTBEAT_VERSION: i16 = 1;

/// Groups of one topic.
#[derive(Debug)]
pub struct GroupLoad {
    client: Client,
    topic: String,
}

impl GroupLoad {
    pub fn new(client: Client, topic: &str) -> Self {
        Self { client, topic: topic.to_owned() }
    }

    /// Has so many groups without members commit an offset for each of the first `partitions`.
    pub async fn commit(&self, groups: usize, partitions: usize) -> Result<(), HarnessError> {
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: OFFSET,
            committed_metadata: Some(String::new()),
            ..OffsetCommitRequestPartition::default()
        };
        let partitions = (0..).take(partitions).map(partition).collect();
        let topic = OffsetCommitRequestTopic { name: self.topic.clone(), partitions, ..Default::default() };
        let name = self.topic.clone();
        let request = move |number| OffsetCommitRequest {
            group_id: group_id(&name, number),
            generation_id_or_member_epoch: -1,
            topics: vec![topic.clone()],
            ..OffsetCommitRequest::default()
        };
        self.send_all(groups, BY_NAME, request, |response| {
            response.topics.iter().flat_map(|topic| &topic.partitions).all(|at| at.error_code == 0)
        })
        .await
    }

    /// Has members join consumer groups of ten. They send no further heartbeats, so they stay for one session timeout.
    pub async fn join(&self, members: usize) -> Result<(), HarnessError> {
        let topic = self.topic.clone();
        let request = move |number| ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![topic.clone()]),
            topic_partitions: Some(Vec::new()),
            ..heartbeat(&topic, number)
        };
        self.send_all(members, HEARTBEAT_VERSION, request, |response| response.error_code == 0).await
    }

    /// Has these members leave.
    ///
    /// # Errors
    /// As for [`commit`](Self::commit); also if the session of a member has ended before.
    pub async fn leave(&self, members: usize) -> Result<(), HarnessError> {
        let topic = self.topic.clone();
        let request =
            move |number| ConsumerGroupHeartbeatRequest { member_epoch: -1, ..heartbeat(&topic, number) };
        self.send_all(members, HEARTBEAT_VERSION, request, |response| response.error_code == 0).await
    }

    /// Waits until the coordinator returns what the first [`SAMPLED_GROUPS`] have committed for `partitions`.
    pub async fn until_served(&self, partitions: usize) -> Result<(), HarnessError> {
        let partition_indexes = (0..).take(partitions).last().into_iter().collect();
        let topic =
            OffsetFetchRequestTopics { name: self.topic.clone(), partition_indexes, ..Default::default() };
        let group = |number| OffsetFetchRequestGroup {
            group_id: group_id(&self.topic, number),
            topics: Some(vec![topic.clone()]),
            ..OffsetFetchRequestGroup::default()
        };
        let request =
            OffsetFetchRequest { groups: (0..SAMPLED_GROUPS).map(group).collect(), ..Default::default() };
        let is_served = |group: &&OffsetFetchResponseGroup| {
            group.topics.iter().flat_map(|topic| &topic.partitions).any(|at| at.committed_offset == OFFSET)
        };
        let mut connection = None;
        wait_for("the offsets are served", PATIENCE, async || {
            let response = ask(&self.client, &mut connection, BY_NAME, &request).await?;
            let served = response.groups.iter().filter(is_served).count();
            if served == SAMPLED_GROUPS {
                return Ok(());
            }
            connection = None;
            Err(format!("only those of {served} groups"))
        })
        .await
    }

    /// Sends `count` requests over several connections, each until its response `is_accepted`.
    async fn send_all<R>(
        &self,
        count: usize,
        version: i16,
        request: impl Fn(usize) -> R + Clone + Send + 'static,
        is_accepted: fn(&R::Response) -> bool,
    ) -> Result<(), HarnessError>
    where
        R: ApiRequest<Response: Debug + Send> + Send + Sync + 'static,
    {
        let mut senders = JoinSet::new();
        for first in 0..CONNECTIONS {
            let (client, request) = (self.client.clone(), request.clone());
            senders.spawn(async move {
                let mut connection = None;
                for number in (first..count).step_by(CONNECTIONS) {
                    let (request, deadline) = (request(number), Instant::now() + PATIENCE);
                    loop {
                        let last = match ask(&client, &mut connection, version, &request).await {
                            Ok(response) if is_accepted(&response) => break,
                            other => format!("{other:?}"),
                        };
                        if Instant::now() > deadline {
                            let what = format!("the acceptance of request {number}");
                            return Err(HarnessError::Late { what, limit: PATIENCE, last });
                        }
                        connection = None;
                        sleep(BACKOFF).await;
                    }
                }
                Ok(())
            });
        }
        senders.join_all().await.into_iter().collect()
    }
}

/// Sends a request to the coordinator, and keeps the connection if it got a response.
async fn ask<R: ApiRequest>(
    client: &Client,
    kept: &mut Option<Connection>,
    version: i16,
    request: &R,
) -> Result<R::Response, String> {
    let text = |error: ClientError| error.to_string();
    let connection = match kept.take() {
        Some(connection) => connection,
        None => coordinator(client, "any").await.map_err(text)?,
    };
    let response = connection.start(request, version, PATIENCE).await.map_err(text)?.wait().await;
    *kept = response.is_ok().then_some(connection);
    response.map_err(text)
}

fn group_id(topic: &str, number: usize) -> String {
    format!("{topic}-group-{number}")
}

fn heartbeat(topic: &str, number: usize) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: format!("{topic}-members-{}", number / GROUP_MEMBERS),
        // As long as the ids of Java's client.
        member_id: format!("member-{number:015}"),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}
