//! Creates the topic with a coordinator's state when it is first needed.

mod confirmations;
mod replica_growth;

use klamm_broker::controller::client::{ControllerApi, ControllerClient, ControllerError, Submitted};
use klamm_broker::metadata::MetadataCache;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::{ConfigEntry, CreateTopics, NewTopic, RequestError};
use klamm_rpc::Deadline;
use klamm_types::{ErrorCode, TopicName};
use tokio::sync::Mutex;

use self::confirmations::Confirmations;
use crate::error::CoordinatorError;

pub(crate) use replica_growth::{keep_replicated, keep_schemas_replicated};

pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The settings with which an internal topic is created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InternalTopicConfig {
    pub name: TopicName,
    /// The number of partitions, which cannot be changed later.
    pub partitions: i32,
    /// How many replicas each partition gets; fewer if the cluster has fewer brokers.
    pub replication_factor: i32,
    /// `segment.bytes` of the topic.
    pub segment_bytes: i32,
    /// `min.insync.replicas` of the topic, at most its replicas; `None` leaves it to the cluster's settings.
    pub min_insync_replicas: Option<i32>,
    /// Whether the topic is compacted. Otherwise it keeps all records until its coordinator deletes them.
    pub is_compacted: bool,
}

/// The topic of a coordinator.
#[derive(Debug)]
pub(crate) struct InternalTopic {
    config: InternalTopicConfig,
    controller: ControllerClient,
    /// Held while the topic is being created, so that concurrent requests create it only once.
    creating: Mutex<()>,
    pub(crate) confirmations: Confirmations,
}

impl InternalTopic {
    /// A topic that may not exist yet.
    pub(crate) fn new(config: InternalTopicConfig, controller: ControllerClient) -> Self {
        Self { config, controller, creating: Mutex::new(()), confirmations: Confirmations::default() }
    }

    pub(crate) fn name(&self) -> &TopicName {
        &self.config.name
    }

    /// The topic's settings, and the client of the controller.
    pub(crate) fn parts(&self) -> (InternalTopicConfig, ControllerClient) {
        (self.config.clone(), self.controller.clone())
    }

    /// Creates the topic if it does not exist in `metadata`. This broker may apply the change a little later.
    pub(crate) async fn create(
        &self,
        metadata: &MetadataCache,
        deadline: Deadline,
    ) -> Result<(), CoordinatorError> {
        let creating = tokio::time::timeout_at(deadline.instant(), self.creating.lock()).await;
        let _creating = creating.map_err(|_| CoordinatorError::NotAvailable)?;
        let image = metadata.image();
        if image.topics.topic_by_name(&self.config.name).is_some() {
            return Ok(());
        }
        let topic = new_topic(&self.config, &image);
        let (name, replicas) = (topic.name.clone(), topic.replication_factor);
        let change = Change::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        let refused = match self.controller.submit(change, deadline.remaining()).await {
            Ok(submitted) => error_of(submitted),
            Err(error) => {
                tracing::warn!(topic = %name, %error, "cannot create the internal topic");
                return Err(CoordinatorError::NotAvailable);
            }
        };
        match refused {
            None => {
                tracing::info!(topic = %name, partitions = self.config.partitions, replicas, "created the internal topic");
                Ok(())
            }
            // Another broker was faster.
            Some(error) if error.code == i32::from(ErrorCode::TopicAlreadyExists) => Ok(()),
            Some(error) => {
                let error = ControllerError::from(error);
                tracing::warn!(topic = %name, %error, "cannot create the internal topic");
                Err(CoordinatorError::NotAvailable)
            }
        }
    }
}

/// Why the controller has refused to create a topic.
pub(crate) fn error_of(submitted: Submitted) -> Option<RequestError> {
    match submitted.outcome {
        Outcome::CreateTopics(outcome) => {
            outcome.topics.into_iter().next()?.refusal.filter(|refusal| refusal.code != 0)
        }
        _ => None,
    }
}

fn new_topic(config: &InternalTopicConfig, image: &MetadataImage) -> NewTopic {
    // Brokers that are down count too, or a restart would lower the replicas and `min.insync.replicas`.
    let brokers = image.cluster.brokers().filter(|broker| image.takes_replicas(broker.id)).count();
    let brokers = i32::try_from(brokers).unwrap_or(i32::MAX).max(1);
    let entry = |key: &str, value: String| ConfigEntry { key: key.to_owned(), value };
    let replication_factor = config.replication_factor.min(brokers);
    let mut configs = vec![
        entry("cleanup.policy", if config.is_compacted { "compact" } else { "delete" }.to_owned()),
        entry("compression.type", "producer".to_owned()),
        entry("segment.bytes", config.segment_bytes.to_string()),
    ];
    if !config.is_compacted {
        configs.push(entry("retention.ms", "-1".to_owned()));
        configs.push(entry("retention.bytes", "-1".to_owned()));
    }
    if let Some(least) = config.min_insync_replicas {
        configs.push(entry(MIN_INSYNC_REPLICAS, least.min(replication_factor).to_string()));
    }
    NewTopic {
        name: config.name.to_string(),
        partitions: config.partitions,
        replication_factor,
        configs,
        ..NewTopic::default()
    }
}
