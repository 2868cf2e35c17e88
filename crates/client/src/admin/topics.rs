//! Creates, deletes, lists and describes topics, and adds partitions to them.

use klamm_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use klamm_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use klamm_protocol::messages::delete_topics_request::DeleteTopicState;
use klamm_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use klamm_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use klamm_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest,
};
use klamm_protocol::{ApiKey, ErrorCode, Uuid};
use klamm_types::{BrokerId, LeaderEpoch, PartitionId};

use super::Admin;
use crate::error::{ApiError, ClientError};
use crate::view::{PartitionView, TopicView};

/// The parameters of a new topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The name, which only the broker validates.
    pub name: String,
    /// The number of partitions. `None` uses the broker's default, or the size of `assignment`.
    pub partitions: Option<i32>,
    /// The number of replicas per partition. `None` uses the broker's default, or the size in `assignment`.
    pub replication_factor: Option<i16>,
    /// The brokers of each partition, with the preferred leader first. If empty, the controller places the replicas.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Settings that differ from the defaults.
    pub configs: Vec<(String, String)>,
}

/// A topic that was created or, with `validate_only`, could be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id, or zero if the broker does not report it.
    pub topic_id: Uuid,
    /// The number of partitions; `None` if the broker does not report it.
    pub partitions: Option<i32>,
    /// The number of replicas per partition; `None` if the broker does not report it.
    pub replication_factor: Option<i16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    pub view: TopicView,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    pub name: String,
    pub topic_id: Uuid,
    /// Whether it is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions by ascending number.
    pub partitions: Vec<PartitionDescription>,
}

/// A partition with its eligible leader replicas (KIP-966).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The data from the Metadata response.
    pub view: PartitionView,
    /// Out-of-sync replicas that can be elected without data loss; `None` if the broker does not report them.
    pub eligible_leader_replicas: Option<Vec<BrokerId>>,
    /// If there are no eligible replicas left: the last ones that were eligible. `None` if the broker does not report
    /// them.
    pub last_known_elr: Option<Vec<BrokerId>>,
}

/// Results by topic name.
type Named<T> = Vec<(String, Result<T, ApiError>)>;

impl Admin {
    /// Creates topics. With `validate_only`, only checks whether this would succeed. Returns a result for each topic.
    ///
    /// # Errors
    /// [`ClientError`] if there is no response. The topics may or may not have been created.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Vec<(String, Result<CreatedTopic, ApiError>)>, ClientError> {
        let request = CreateTopicsRequest {
            topics: topics.iter().map(NewTopic::to_wire).collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
        };
        let answer = self.change(&request).await?;
        let created = answer.topics.into_iter().map(|topic| {
            let result = ApiError::check(topic.error_code, topic.error_message.as_deref());
            let created = CreatedTopic {
                topic_id: topic.topic_id,
                partitions: (topic.num_partitions >= 0).then_some(topic.num_partitions),
                replication_factor: (topic.replication_factor >= 0).then_some(topic.replication_factor),
            };
            (topic.name, result.map(|()| created))
        });
        Ok(created.collect())
    }

    /// Deletes topics by name. Returns a result for each topic.
    ///
    /// # Errors
    /// [`ClientError`] if there is no response. The topics may or may not have been deleted.
    pub async fn delete_topics(
        &self,
        names: &[String],
    ) -> Result<Vec<(String, Result<(), ApiError>)>, ClientError> {
        let connection = self.cluster.any_broker().await?;
        let by_state = connection.newest(ApiKey::DeleteTopics, i16::MAX)? >= 6;
        let state = |name: &String| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO };
        let request = DeleteTopicsRequest {
            topics: if by_state { names.iter().map(state).collect() } else { Vec::new() },
            topic_names: if by_state { Vec::new() } else { names.to_vec() },
            timeout_ms: self.timeout_ms(),
        };
        let answer = self.change(&request).await?;
        let deleted = answer.responses.into_iter().map(|topic| {
            let result = ApiError::check(topic.error_code, topic.error_message.as_deref());
            (topic.name.unwrap_or_default(), result)
        });
        Ok(deleted.collect())
    }

    /// Increases the number of a topic's partitions to `count`. `assignment` has the brokers of each new partition,
    /// or is empty.
    pub async fn create_partitions(
        &self,
        name: &str,
        count: i32,
        assignment: &[Vec<BrokerId>],
    ) -> Result<(), ClientError> {
        self.grow_topic((name, count), assignment, false).await
    }

    /// Checks whether [`create_partitions`](Self::create_partitions) would succeed.
    pub async fn check_partitions(
        &self,
        name: &str,
        count: i32,
        assignment: &[Vec<BrokerId>],
    ) -> Result<(), ClientError> {
        self.grow_topic((name, count), assignment, true).await
    }

    async fn grow_topic(
        &self,
        (name, count): (&str, i32),
        assignment: &[Vec<BrokerId>],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let broker_ids = |replicas: &Vec<BrokerId>| CreatePartitionsAssignment {
            broker_ids: replicas.iter().map(|id| id.0).collect(),
        };
        let topic = CreatePartitionsTopic {
            name: name.to_owned(),
            count,
            assignments: (!assignment.is_empty()).then(|| assignment.iter().map(broker_ids).collect()),
        };
        let timeout_ms = self.timeout_ms();
        let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms, validate_only };
        for topic in self.change(&request).await?.results {
            ApiError::check(topic.error_code, topic.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Returns all topics that the client may see, sorted by name.
    pub async fn list_topics(&self) -> Result<Vec<TopicSummary>, ClientError> {
        let request = klamm_protocol::messages::MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let answer = self.look_up(&request, Ok).await?;
        let topics = answer.topics.iter().filter(|topic| topic.error_code == 0);
        let mut topics: Vec<_> =
            topics.map(|topic| TopicSummary { view: TopicView::from_wire(topic) }).collect();
        topics.sort_unstable_by(|a, b| a.view.name.cmp(&b.view.name));
        Ok(topics)
    }

    /// Describes topics. Sends several requests if there are many partitions. If the broker does not support
    /// DescribeTopicPartitions, uses Metadata, which has no eligible leader replicas. Returns a result for each
    /// topic.
    pub async fn describe_topics(
        &self,
        names: &[String],
    ) -> Result<Vec<(String, Result<TopicDescription, ApiError>)>, ClientError> {
        let connection = self.cluster.any_broker().await?;
        if connection.versions(ApiKey::DescribeTopicPartitions).is_none() {
            return self.describe_by_metadata(names).await;
        }
        let mut found: Named<TopicDescription> = Vec::new();
        let mut cursor: Option<Cursor> = None;
        loop {
            let request = DescribeTopicPartitionsRequest {
                topics: names.iter().map(|name| TopicRequest { name: name.clone() }).collect(),
                response_partition_limit: 2_000,
                cursor: cursor.take(),
            };
            let answer = self.look_up(&request, Ok).await?;
            for topic in answer.topics {
                let name = topic.name.unwrap_or_default();
                let partitions: Vec<_> =
                    topic.partitions.iter().map(PartitionDescription::from_wire).collect();
                // The topic continues from the previous response.
                if let Some((last, Ok(known))) = found.last_mut()
                    && *last == name
                {
                    known.partitions.extend(partitions);
                    continue;
                }
                let result = ApiError::check(topic.error_code, None).map(|()| TopicDescription {
                    name: name.clone(),
                    topic_id: topic.topic_id,
                    is_internal: topic.is_internal,
                    partitions,
                });
                found.push((name, result));
            }
            match answer.next_cursor {
                Some(next) => {
                    cursor =
                        Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
                }
                None => return Ok(found),
            }
        }
    }

    async fn describe_by_metadata(&self, names: &[String]) -> Result<Named<TopicDescription>, ClientError> {
        let answer = self.cluster.metadata(Some(names)).await?;
        let described = answer.topics.iter().map(|topic| {
            let view = TopicView::from_wire(topic);
            let result = ApiError::check(topic.error_code, None);
            let name = view.name.clone();
            (name, result.map(|()| TopicDescription::from_view(view)))
        });
        Ok(described.collect())
    }

    /// Waits until every partition of a topic has a leader in a broker's metadata.
    ///
    /// # Errors
    /// The last error if the operation times out.
    pub async fn wait_for_leaders(&self, name: &str) -> Result<TopicView, ClientError> {
        let mut retries = crate::retries::Retries::for_operation(self.cluster.options());
        let wanted = [name.to_owned()];
        loop {
            let missing = match self.cluster.metadata(Some(&wanted)).await {
                Ok(answer) => match answer.topics.first() {
                    Some(topic) => match ApiError::check(topic.error_code, None) {
                        Ok(()) => {
                            let view = TopicView::from_wire(topic);
                            if view.partitions.iter().all(|partition| partition.leader.is_some()) {
                                return Ok(view);
                            }
                            leaderless()
                        }
                        Err(error) => error.into(),
                    },
                    None => leaderless(),
                },
                Err(error) => error,
            };
            if !missing.is_retryable() {
                return Err(missing);
            }
            retries.pause(missing).await?;
        }
    }
}

fn leaderless() -> ClientError {
    ApiError { code: ErrorCode::LeaderNotAvailable, message: None }.into()
}

impl NewTopic {
    /// A topic with the broker's default settings.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    fn to_wire(&self) -> CreatableTopic {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
        };
        let assignment = |(partition_index, replicas): (i32, &Vec<BrokerId>)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: replicas.iter().map(|id| id.0).collect(),
        };
        CreatableTopic {
            name: self.name.clone(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            assignments: (0..).zip(&self.assignment).map(assignment).collect(),
            configs: self.configs.iter().map(config).collect(),
        }
    }
}

impl TopicDescription {
    fn from_view(view: TopicView) -> Self {
        let describe =
            |view| PartitionDescription { view, eligible_leader_replicas: None, last_known_elr: None };
        Self {
            name: view.name,
            topic_id: view.topic_id,
            is_internal: view.is_internal,
            partitions: view.partitions.into_iter().map(describe).collect(),
        }
    }
}

impl PartitionDescription {
    fn from_wire(partition: &DescribeTopicPartitionsResponsePartition) -> Self {
        let ids = |ids: &Vec<i32>| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        Self {
            view: PartitionView {
                partition: PartitionId(partition.partition_index),
                leader: (partition.leader_id >= 0).then_some(BrokerId(partition.leader_id)),
                leader_epoch: LeaderEpoch(partition.leader_epoch),
                replicas: ids(&partition.replica_nodes),
                in_sync_replicas: ids(&partition.isr_nodes),
                offline_replicas: ids(&partition.offline_replicas),
            },
            eligible_leader_replicas: partition.eligible_leader_replicas.as_ref().map(ids),
            last_known_elr: partition.last_known_elr.as_ref().map(ids),
        }
    }
}
