//! Metadata (3): the brokers, topics and partition leaders, with the addresses for the client's listener.
//!
//! A topic that does not exist is created if the client and `auto.create.topics.enable` allow it. Kafka responds
//! before the topic exists. Here the response waits for it for a short time, so that most clients need only one
//! request.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::keys;
use klamm_metadata::{PartitionRegistration, TopicImage};
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::{CreateTopics, NewTopic};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::messages::{MetadataRequest, MetadataResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};
use klamm_types::{BrokerId, PartitionId, TopicId, TopicName};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::dispatch::context::RequestContext;
use crate::dispatch::quirks::Quirk;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::controller_request::submit;
use crate::handlers::cluster::{
    CLUSTER_OPERATIONS, Cluster, ClusterView, OPERATIONS_NOT_ASKED, TOPIC_OPERATIONS, ids, is_internal,
};

/// How long a response waits for a topic to be created.
const CREATION_WAIT_MAX: Duration = Duration::from_secs(1);
/// The most topics that are auto-created at the same time. Beyond that, clients have to request a topic again.
const CREATIONS_MAX: usize = 1_000;

pub(crate) struct MetadataHandler {
    cluster: Arc<Cluster>,
    auto_create: bool,
    creations: Arc<Creations>,
}

impl MetadataHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        let auto_create = cluster.settings.get(keys::AUTO_CREATE_TOPICS_ENABLE);
        Self { cluster, auto_create, creations: Arc::default() }
    }

    /// The requested topics that do not exist and may be created.
    fn missing(&self, request: &MetadataRequest, context: &RequestContext) -> Vec<TopicName> {
        // Before version 4, a request cannot disable the creation of topics.
        let allowed = context.version < 4 || request.allow_auto_topic_creation;
        let Some(topics) = request.topics.as_ref().filter(|_| allowed && self.auto_create) else {
            return Vec::new();
        };
        let view = self.cluster.view(&context.listener);
        let names =
            topics.iter().filter(|topic| topic.topic_id.is_zero()).filter_map(|topic| topic.name.as_deref());
        let names: BTreeSet<_> = names.filter_map(|name| TopicName::new(name).ok()).collect();
        let exists = |name: &TopicName| view.image.topics.topic_by_name(name).is_some();
        names.into_iter().filter(|name| !exists(name) && !is_internal(name.as_str())).collect()
    }
}

impl Handler for MetadataHandler {
    type Request = MetadataRequest;

    const VERSIONS: VersionRange = MetadataRequest::VERSIONS;

    fn handle(&self, context: RequestContext, request: MetadataRequest) -> PendingResponse<MetadataResponse> {
        if let Some(response) = reject(context.version, &request) {
            return PendingResponse::ready(Response::Message(response));
        }
        let missing = self.missing(&request, &context);
        let cluster = self.cluster.clone();
        let view = cluster.view(&context.listener);
        let includes_leaders = includes_leaders(&cluster, &view, &request, context.version);
        if missing.is_empty() && !includes_leaders {
            return PendingResponse::ready(Response::Message(describe(&cluster, &view, &request, &context)));
        }
        let creations = self.creations.clone();
        let creates = !missing.is_empty();
        let response = async move {
            if includes_leaders {
                cluster.metadata.failures_noticed().await;
                let view = cluster.view(&context.listener);
                for suspect in suspected_leaders(&cluster, &view, &request, context.version) {
                    cluster.metadata.suspicion_resolved(suspect).await;
                }
            }
            if let Some(creation) = Creations::begin(&creations, missing) {
                create(&cluster, creation).await;
            }
            let view = cluster.view(&context.listener);
            Response::Message(describe(&cluster, &view, &request, &context))
        };
        if !creates {
            return PendingResponse::later(response);
        }
        // The connection's next request waits, or its response could lack a topic that this one has. librdkafka 2.16
        // takes that for a deletion, and then refuses records until its periodic refresh (`rd_kafka_topic_set_exists`).
        let described = CancellationToken::new();
        PendingResponse::staged(described.clone().cancelled_owned(), async move {
            let _guard = described.drop_guard();
            response.await
        })
    }
}

/// Whether the response may name another node as a leader.
fn includes_leaders(cluster: &Cluster, view: &ClusterView, request: &MetadataRequest, version: i16) -> bool {
    let names_topics = version == 0 || request.topics.as_ref().is_none_or(|topics| !topics.is_empty());
    names_topics && view.usable_nodes().any(|node| node.id != cluster.broker)
}

/// Brokers that may be dead, and that the response would name as leaders of requested partitions. A client that gets
/// a dead leader retries it again and again, and requests metadata again only after a second. librdkafka 2.16 sends
/// the first request as soon as a connection closes. So the response should wait for the election.
fn suspected_leaders(
    cluster: &Cluster,
    view: &ClusterView,
    request: &MetadataRequest,
    version: i16,
) -> BTreeSet<BrokerId> {
    let mut suspected_brokers = cluster.metadata.suspected_brokers();
    // In version 0, an empty list means all topics.
    if let Some(wanted) = request.topics.as_ref().filter(|wanted| version > 0 || !wanted.is_empty())
        && !suspected_brokers.is_empty()
    {
        let topic = |wanted: &MetadataRequestTopic| match wanted.name.as_deref() {
            Some(name) => view.topic(name),
            None => view.image.topic_by_public_id(TopicId::from(wanted.topic_id)),
        };
        let partitions =
            wanted.iter().filter_map(topic).flat_map(|topic| topic.partitions().map(|(_, at)| at));
        let leaders: BTreeSet<_> = partitions.filter_map(|partition| view.leader(partition)).collect();
        suspected_brokers.retain(|suspect| leaders.contains(suspect));
    }
    suspected_brokers
}

/// Creates the topics with the cluster's defaults. The response then takes the result from the metadata.
async fn create(cluster: &Arc<Cluster>, creation: Creation) {
    // As in Kafka, this broker's settings come before the controller's (KAFKA-19655). Sample files spell out
    // Kafka's default of 1, which leaves the choice to the controller.
    let own = |key| {
        let given = cluster.settings.given(key).and_then(|_| i32::try_from(cluster.settings.get(key)).ok());
        given.filter(|count| *count > 1).unwrap_or(-1)
    };
    let topics = creation.names.iter().map(|name| NewTopic {
        name: name.to_string(),
        partitions: own(keys::NUM_PARTITIONS),
        replication_factor: own(keys::DEFAULT_REPLICATION_FACTOR),
        ..NewTopic::default()
    });
    let change = CreateTopics { topics: topics.collect(), validate_only: false };
    if let Err(rejected) = submit(cluster, Change::CreateTopics(change), CREATION_WAIT_MAX).await {
        tracing::debug!(
            code = rejected.code.name(),
            message = rejected.message,
            "topic auto-creation rejected"
        );
    }
}

/// The topics that are being created, so that many clients at once create a topic only once.
#[derive(Debug, Default)]
struct Creations(Mutex<BTreeSet<TopicName>>);

/// The topics that one request creates. When it is dropped, other requests may create them again.
struct Creation {
    creations: Arc<Creations>,
    names: Vec<TopicName>,
}

impl Creations {
    /// Reserves the topics of `wanted` that no other request is creating; `None` if there are none.
    fn begin(this: &Arc<Self>, wanted: Vec<TopicName>) -> Option<Creation> {
        let mut current = this.0.lock();
        let room = CREATIONS_MAX.saturating_sub(current.len());
        let names: Vec<_> = wanted.into_iter().filter(|name| !current.contains(name)).take(room).collect();
        current.extend(names.iter().cloned());
        (!names.is_empty()).then(|| Creation { creations: this.clone(), names })
    }
}

impl Drop for Creation {
    fn drop(&mut self) {
        let mut current = self.creations.0.lock();
        current.retain(|name| !self.names.contains(name));
    }
}

/// The error response if topics are requested in a way that the version does not support: without a name, or by id in
/// versions 10 and 11, where Kafka has the field but has never served it.
fn reject(version: i16, request: &MetadataRequest) -> Option<MetadataResponse> {
    let is_bad = |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_zero();
    let topics = request.topics.as_ref().filter(|topics| version < 12 && topics.iter().any(is_bad))?;
    let code = ErrorCode::InvalidRequest.code();
    let rejected = |topic: &MetadataRequestTopic| MetadataResponseTopic {
        error_code: code,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    };
    Some(MetadataResponse { topics: topics.iter().map(rejected).collect(), ..MetadataResponse::default() })
}

fn describe(
    cluster: &Cluster,
    view: &ClusterView,
    request: &MetadataRequest,
    context: &RequestContext,
) -> MetadataResponse {
    let version = context.version;
    let recently_fenced = if context.software.has(Quirk::SticksToListedBroker) {
        BTreeSet::new()
    } else {
        cluster.metadata.recently_fenced()
    };
    let asked = request.include_cluster_authorized_operations && (8..=10).contains(&version);
    MetadataResponse {
        throttle_time_ms: 0,
        brokers: view
            .advertised_nodes(&recently_fenced)
            .into_iter()
            .map(|node| MetadataResponseBroker {
                node_id: node.id.0,
                host: node.host,
                port: node.port,
                rack: node.rack,
            })
            .collect(),
        cluster_id: Some(cluster.cluster_id.to_string()),
        controller_id: view.controller().map_or(-1, |id| id.0),
        topics: TopicsResponse {
            view,
            version,
            operations: request.include_topic_authorized_operations && version >= 8,
        }
        .topics(request.topics.as_deref()),
        cluster_authorized_operations: if asked { CLUSTER_OPERATIONS } else { OPERATIONS_NOT_ASKED },
        error_code: ErrorCode::None.code(),
    }
}

struct TopicsResponse<'a> {
    view: &'a ClusterView,
    version: i16,
    operations: bool,
}

impl TopicsResponse<'_> {
    fn topics(&self, wanted: Option<&[MetadataRequestTopic]>) -> Vec<MetadataResponseTopic> {
        // Version 0 has no null: an empty list means all topics.
        let wanted = wanted.filter(|wanted| self.version > 0 || !wanted.is_empty());
        let Some(wanted) = wanted else {
            return self.view.topics_by_name().into_iter().map(|topic| self.topic(topic)).collect();
        };
        let mut seen = BTreeSet::new();
        // If any topic is requested by its id, those without an id are ignored.
        let by_id = wanted.iter().any(|topic| !topic.topic_id.is_zero());
        let mut topics = Vec::with_capacity(wanted.len());
        for topic in wanted {
            if by_id {
                if !topic.topic_id.is_zero() && seen.insert((topic.topic_id, "")) {
                    topics.push(self.by_id(topic.topic_id));
                }
            } else if let Some(name) = topic.name.as_deref()
                && seen.insert((Uuid::ZERO, name))
            {
                topics.push(self.by_name(name));
            }
        }
        topics
    }

    fn by_id(&self, id: Uuid) -> MetadataResponseTopic {
        match self.view.image.topic_by_public_id(TopicId::from(id)) {
            Some(topic) => self.topic(topic),
            None => MetadataResponseTopic {
                error_code: ErrorCode::UnknownTopicId.code(),
                name: None,
                topic_id: id,
                ..MetadataResponseTopic::default()
            },
        }
    }

    fn by_name(&self, name: &str) -> MetadataResponseTopic {
        let code = match TopicName::new(name) {
            Err(_) => ErrorCode::InvalidTopicException,
            Ok(known) => match self.view.image.topics.topic_by_name(&known) {
                Some(topic) => return self.topic(topic),
                None => ErrorCode::UnknownTopicOrPartition,
            },
        };
        MetadataResponseTopic {
            error_code: code.code(),
            name: Some(name.to_owned()),
            is_internal: is_internal(name),
            // As in Kafka, a client learns what it may do with a topic before that exists.
            topic_authorized_operations: self.authorized_operations(),
            ..MetadataResponseTopic::default()
        }
    }

    const fn authorized_operations(&self) -> i32 {
        if self.operations { TOPIC_OPERATIONS } else { OPERATIONS_NOT_ASKED }
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let partitions = topic.partitions().map(|(id, partition)| self.partition(topic.id, id, partition));
        MetadataResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(topic.name.to_string()),
            topic_id: self.view.image.public_id(topic.id).into(),
            is_internal: is_internal(topic.name.as_str()),
            partitions: partitions.collect(),
            topic_authorized_operations: self.authorized_operations(),
        }
    }

    fn partition(
        &self,
        topic: TopicId,
        id: PartitionId,
        partition: &PartitionRegistration,
    ) -> MetadataResponsePartition {
        let view = self.view;
        let mut replicas = partition.replicas.clone();
        let mut isr = partition.isr.clone();
        if self.version == 0 {
            // Clients of version 0 fail if a partition names a broker that is not in the response.
            replicas.retain(|broker| view.has_endpoint(*broker));
            isr.retain(|broker| view.has_endpoint(*broker));
        }
        let leader = view.leader(partition);
        let is_complete = replicas.len() == partition.replicas.len() && isr.len() == partition.isr.len();
        let code = match leader {
            Some(_) if is_complete => ErrorCode::None,
            Some(_) => ErrorCode::ReplicaNotAvailable,
            None if self.version >= 6
                && partition.leader.is_some_and(|leader| view.is_registered(leader)) =>
            {
                ErrorCode::ListenerNotFound
            }
            None => ErrorCode::LeaderNotAvailable,
        };
        MetadataResponsePartition {
            error_code: code.code(),
            partition_index: id.0,
            leader_id: leader.map_or(-1, |leader| leader.0),
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: ids(&replicas),
            isr_nodes: ids(&isr),
            offline_replicas: view.offline_replicas(topic, id, partition),
        }
    }
}

#[cfg(test)]
#[path = "metadata_test.rs"]
mod tests;
