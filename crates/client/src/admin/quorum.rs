//! Describes the metadata quorum.

use klamm_protocol::messages::DescribeQuorumRequest;
use klamm_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use klamm_protocol::messages::describe_quorum_response::ReplicaState;
use klamm_protocol::{ApiKey, Uuid};
use klamm_types::{BrokerId, Offset, Timestamp};

use super::Admin;
use crate::error::{ApiError, ClientError};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// How long a voter may be silent, in milliseconds: Kafka's default of `controller.quorum.fetch.timeout.ms`.
const SILENCE_MAX_MS: i64 = 2_000;

/// The metadata quorum, as reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The active controller, or `None` if there is none at the moment.
    pub leader: Option<BrokerId>,
    pub leader_epoch: i32,
    /// The end of the committed part of the metadata log.
    pub high_watermark: Offset,
    pub voters: Vec<QuorumReplica>,
    /// The replicas that do not vote.
    pub observers: Vec<QuorumReplica>,
    /// The voters' addresses, if the broker reports them.
    pub nodes: Vec<QuorumNode>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    pub id: BrokerId,
    /// The id of its metadata directory, or zero if unknown.
    pub directory_id: Uuid,
    /// The log end offset, or `None` if the leader does not know it.
    pub log_end_offset: Option<Offset>,
    /// The time of its last fetch, by the leader's clock.
    pub last_fetch: Option<Timestamp>,
    /// The last time at which it was caught up, by the leader's clock.
    pub last_caught_up: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumNode {
    pub id: BrokerId,
    /// The name, host and port of each listener.
    pub listeners: Vec<(String, String, u16)>,
}

impl QuorumDescription {
    /// Whether `voter` has not responded to the leader for some time. If there is no leader, it is whether
    /// the broker that describes the quorum got no response from it.
    pub fn is_down(&self, voter: &QuorumReplica) -> bool {
        let leader = self.voters.iter().find(|known| Some(known.id) == self.leader);
        match (leader.map(|leader| leader.last_fetch), voter.last_fetch) {
            // Versions before 1 have no times.
            (Some(None), _) => false,
            (_, None) => true,
            (Some(Some(now)), Some(last)) => now.millis_since(last) > SILENCE_MAX_MS,
            (None, Some(_)) => false,
        }
    }

    /// Like [`Admin::describe_quorum`], but a Klamm broker also describes a quorum without a leader.
    pub async fn survey(admin: &Admin) -> Result<Self, ClientError> {
        Self::ask(admin, false).await
    }

    async fn ask(admin: &Admin, needs_leader: bool) -> Result<Self, ClientError> {
        let partitions = vec![PartitionData { partition_index: 0 }];
        let topics = vec![TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions }];
        let request = DescribeQuorumRequest { topics };
        admin
            .look_up(&request, |answer| {
                if needs_leader || answer.topics.is_empty() {
                    ApiError::check(answer.error_code, answer.error_message.as_deref())?;
                }
                let partition = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
                let partition = partition.ok_or_else(|| ApiError {
                    code: klamm_protocol::ErrorCode::UnknownServerError,
                    message: Some(format!("the response to {} has no partition", ApiKey::DescribeQuorum)),
                })?;
                ApiError::check(partition.error_code, partition.error_message.as_deref())?;
                let nodes = answer.nodes.iter().map(|node| QuorumNode {
                    id: BrokerId(node.node_id),
                    listeners: node
                        .listeners
                        .iter()
                        .map(|l| (l.name.clone(), l.host.clone(), l.port))
                        .collect(),
                });
                Ok(Self {
                    leader: (partition.leader_id >= 0).then_some(BrokerId(partition.leader_id)),
                    leader_epoch: partition.leader_epoch,
                    high_watermark: Offset(partition.high_watermark),
                    voters: partition.current_voters.iter().map(replica).collect(),
                    observers: partition.observers.iter().map(replica).collect(),
                    nodes: nodes.collect(),
                })
            })
            .await
    }
}

impl Admin {
    /// Describes the metadata quorum.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, ClientError> {
        QuorumDescription::ask(self, true).await
    }
}

fn replica(state: &ReplicaState) -> QuorumReplica {
    let timestamp = |ms: i64| (ms >= 0).then_some(Timestamp(ms));
    QuorumReplica {
        id: BrokerId(state.replica_id),
        directory_id: state.replica_directory_id,
        log_end_offset: (state.log_end_offset >= 0).then_some(Offset(state.log_end_offset)),
        last_fetch: timestamp(state.last_fetch_timestamp),
        last_caught_up: timestamp(state.last_caught_up_timestamp),
    }
}
