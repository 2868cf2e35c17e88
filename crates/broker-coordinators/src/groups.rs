//! The group coordinator: a [`CoordinatorRuntime`] with its state in `__consumer_offsets`.

mod lag;
mod read_pauses;
mod share;
mod verifications;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::clock::Clock;
use klamm_broker::controller::client::ControllerClient;
use klamm_broker::peers::BrokerPeers;
use klamm_broker::replica_manager::ReplicaManager;
use klamm_coordinator::group::{
    GroupConfig, GroupQuery, GroupRequest, GroupResponse, GroupShard, PartitionsByTopic,
};
use klamm_protocol::messages::list_groups_response::ListedGroup;
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, TopicName};

use crate::error::CoordinatorError;
use crate::finding::Finder;
use crate::internal_topic::{InternalTopic, InternalTopicConfig, keep_replicated};
use crate::metrics::CoordinatorMetrics;
use crate::runtime::{CoordinatorConfig, CoordinatorRuntime, PendingReply, RequestGuard};
use crate::share::ShareStateClient;

pub use lag::{PartitionLag, TopicLag};
pub use read_pauses::ReadPauses;
pub use share::{ShareOffset, ShareOffsets};
pub use verifications::{VerificationGuard, Verifications};

/// The topic with the state of all groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Settings of a broker's group coordinator.
#[derive(Clone, Debug)]
pub struct GroupCoordinatorConfig {
    pub groups: GroupConfig,
    /// The settings with which `__consumer_offsets` is created.
    pub topic: InternalTopicConfig,
    /// `offsets.commit.timeout.ms`: how long records may take to be committed before the request fails.
    pub commit_timeout: Duration,
}

impl Default for GroupCoordinatorConfig {
    fn default() -> Self {
        let topic = InternalTopicConfig {
            name: TopicName::new(OFFSETS_TOPIC).expect("a legal name"),
            partitions: 50,
            replication_factor: 3,
            segment_bytes: 100 << 20,
            min_insync_replicas: None,
            is_compacted: true,
        };
        Self { groups: GroupConfig::default(), topic, commit_timeout: Duration::from_secs(5) }
    }
}

/// The interface of the group coordinator for request handlers.
pub trait Groups: Send + Sync + fmt::Debug {
    /// The broker that serves `group`. Creates `__consumer_offsets` if it does not exist yet. Fails if there
    /// is no coordinator by `deadline`.
    fn find<'a>(
        &'a self,
        group: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<BrokerId, CoordinatorError>>;

    /// Creates `__consumer_offsets` if it does not exist yet, and waits until this broker's metadata has it.
    fn create_topic(&self, deadline: Deadline) -> BoxFuture<'_, Result<(), CoordinatorError>>;

    /// Queues a request for `group`, which fails if another broker coordinates it. Requests for one group are
    /// handled in the order of these calls. `guard` is dropped as soon as the request has been handled, which
    /// may be long before its response. If the request changes state in the share coordinator, the response
    /// waits for that change.
    fn request(
        &self,
        group: &str,
        request: GroupRequest,
        guard: Option<RequestGuard>,
    ) -> PendingReply<GroupResponse>;

    /// The transactional commits that wait for the transaction coordinator.
    fn verifications(&self) -> &Verifications;

    /// Reads the committed state of `group`.
    fn query(
        &self,
        group: &str,
        query: GroupQuery,
    ) -> BoxFuture<'static, Result<GroupResponse, CoordinatorError>>;

    /// The offsets and lags of a share group in the partitions of `asked`, or in all its partitions if that
    /// is `None`.
    fn share_offsets<'a>(
        &'a self,
        group: &'a str,
        asked: Option<PartitionsByTopic>,
    ) -> BoxFuture<'a, Result<ShareOffsets, CoordinatorError>>;

    /// The groups that this broker coordinates, and that `query` lists.
    fn list(&self, query: GroupQuery) -> BoxFuture<'static, Result<Vec<ListedGroup>, CoordinatorError>>;
}

/// The services that the group coordinator calls.
pub(crate) struct GroupClients {
    pub(crate) controller: ControllerClient,
    pub(crate) share_state: ShareStateClient,
    pub(crate) peers: BrokerPeers,
}

/// The group coordinator of this broker. Clones share it.
#[derive(Clone, Debug)]
pub struct GroupCoordinator {
    runtime: CoordinatorRuntime<GroupShard>,
    topic: Arc<InternalTopic>,
    share_state: ShareStateClient,
    pub(crate) peers: BrokerPeers,
    pub(crate) verifications: Verifications,
}

impl GroupCoordinator {
    /// A coordinator for the partitions of `__consumer_offsets` in `replicas`. Its tasks run on the caller's
    /// tokio runtime.
    pub(crate) fn new(
        config: GroupCoordinatorConfig,
        replicas: Arc<ReplicaManager>,
        clock: Clock,
        clients: GroupClients,
    ) -> Self {
        let GroupClients { controller, share_state, peers } = clients;
        let GroupCoordinatorConfig { groups, topic, commit_timeout } = config;
        let runtime = CoordinatorConfig {
            append_timeout: commit_timeout,
            ..CoordinatorConfig::new(topic.name.clone())
        };
        let empty = GroupShard::new(Arc::new(groups));
        Self {
            runtime: CoordinatorRuntime::new(runtime, empty, replicas, clock),
            topic: Arc::new(InternalTopic::new(topic, controller)),
            share_state,
            peers,
            verifications: Verifications::default(),
        }
    }

    /// The runtime of the shards, which must be notified of new metadata.
    pub(crate) fn runtime(&self) -> &CoordinatorRuntime<GroupShard> {
        &self.runtime
    }

    pub(crate) fn topic_name(&self) -> &TopicName {
        self.topic.name()
    }

    pub fn metrics(&self) -> &Arc<CoordinatorMetrics> {
        self.runtime.metrics()
    }

    pub(crate) fn replicas(&self) -> &ReplicaManager {
        self.runtime.replicas()
    }

    /// Adds replicas whenever the topic has fewer than configured and other brokers can take them. Never
    /// completes.
    pub(crate) fn maintain_topic(&self) -> impl Future<Output = ()> + Send + 'static {
        let (config, controller) = self.topic.parts();
        keep_replicated(config, self.replicas().node_id(), controller, Arc::clone(&self.peers.metadata))
    }

    /// Stops the coordinator: waiting members get a response, and later requests are rejected.
    pub async fn stop(&self) {
        self.runtime.stop().await;
    }

    fn finder(&self) -> Finder<'_, GroupShard> {
        Finder { runtime: &self.runtime, topic: &self.topic, metadata: &self.peers.metadata }
    }
}

impl Groups for GroupCoordinator {
    fn find<'a>(
        &'a self,
        group: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<BrokerId, CoordinatorError>> {
        Box::pin(self.finder().find_serving(&self.peers, group, deadline))
    }

    fn create_topic(&self, deadline: Deadline) -> BoxFuture<'_, Result<(), CoordinatorError>> {
        Box::pin(async move {
            let metadata = &self.peers.metadata;
            self.topic.create(metadata, deadline).await?;
            let known = metadata
                .wait_until(|image| image.topics.topic_by_name(self.topic.name()).is_some(), deadline);
            known.await.map(drop).map_err(|_| CoordinatorError::NotAvailable)
        })
    }

    fn request(
        &self,
        group: &str,
        request: GroupRequest,
        guard: Option<RequestGuard>,
    ) -> PendingReply<GroupResponse> {
        match request {
            GroupRequest::Share(..) | GroupRequest::DeleteGroup(_) => {
                self.request_with_state_change(group, request, guard)
            }
            _ => self.runtime.request(group, request, guard),
        }
    }

    fn share_offsets<'a>(
        &'a self,
        group: &'a str,
        asked: Option<PartitionsByTopic>,
    ) -> BoxFuture<'a, Result<ShareOffsets, CoordinatorError>> {
        Box::pin(async move {
            let mut offsets = self.stored_share_offsets(&group.into(), asked.as_ref()).await?;
            self.add_share_lags(&mut offsets).await;
            Ok(offsets)
        })
    }

    fn verifications(&self) -> &Verifications {
        &self.verifications
    }

    fn query(
        &self,
        group: &str,
        query: GroupQuery,
    ) -> BoxFuture<'static, Result<GroupResponse, CoordinatorError>> {
        let (runtime, group) = (self.runtime.clone(), group.to_owned());
        Box::pin(async move { runtime.query(&group, query).await })
    }

    fn list(&self, query: GroupQuery) -> BoxFuture<'static, Result<Vec<ListedGroup>, CoordinatorError>> {
        let runtime = self.runtime.clone();
        Box::pin(async move {
            let lists = runtime.query_all(|| query.clone()).await?;
            let lists = lists.into_iter().map(|response| match response {
                GroupResponse::List(groups) => groups,
                _ => Vec::new(),
            });
            Ok(lists.flatten().collect())
        })
    }
}
