//! The transaction coordinator: a [`CoordinatorRuntime`] with its state in `__transaction_state`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::clock::Clock;
use klamm_broker::controller::client::ControllerClient;
use klamm_broker::metadata::MetadataCache;
use klamm_broker::replica_manager::ReplicaManager;
use klamm_coordinator::transaction::{
    PendingMarkers, TransactionConfig, TransactionQuery, TransactionRequest, TransactionResponse,
    TransactionShard,
};
use klamm_metadata::MetadataImage;
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, CoordinatorEpoch, TopicName};

use crate::error::CoordinatorError;
use crate::finding::Finder;
use crate::internal_topic::{InternalTopic, InternalTopicConfig, keep_replicated};
use crate::metrics::CoordinatorMetrics;
use crate::runtime::{CoordinatorConfig, CoordinatorRuntime, PendingReply};

/// The topic with the state of all transactions.
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Settings of a broker's transaction coordinator.
#[derive(Clone, Debug)]
pub struct TransactionCoordinatorConfig {
    pub transactions: TransactionConfig,
    /// The settings with which `__transaction_state` is created.
    pub topic: InternalTopicConfig,
}

impl Default for TransactionCoordinatorConfig {
    fn default() -> Self {
        let topic = InternalTopicConfig {
            name: TopicName::new(TRANSACTIONS_TOPIC).expect("a legal name"),
            partitions: 50,
            replication_factor: 3,
            segment_bytes: 100 << 20,
            min_insync_replicas: Some(2),
            is_compacted: true,
        };
        Self { transactions: TransactionConfig::default(), topic }
    }
}

/// The transaction coordinator of this broker. Clones share it.
#[derive(Clone, derive_more::Debug)]
#[debug("TransactionCoordinator({runtime:?})")]
pub struct TransactionCoordinator {
    runtime: CoordinatorRuntime<TransactionShard>,
    topic: Arc<InternalTopic>,
    metadata: Arc<MetadataCache>,
    clock: Clock,
    timeout_max: Duration,
}

impl TransactionCoordinator {
    /// A coordinator for the partitions of `__transaction_state` in `replicas`. Its tasks run on the caller's
    /// tokio runtime.
    pub(crate) fn new(
        config: TransactionCoordinatorConfig,
        replicas: Arc<ReplicaManager>,
        clock: Clock,
        (controller, metadata): (ControllerClient, Arc<MetadataCache>),
    ) -> Self {
        let TransactionCoordinatorConfig { transactions, topic } = config;
        let runtime = CoordinatorConfig::new(topic.name.clone());
        let empty = TransactionShard::new(transactions);
        Self {
            runtime: CoordinatorRuntime::new(runtime, empty, replicas, clock),
            topic: Arc::new(InternalTopic::new(topic, controller)),
            metadata,
            clock,
            timeout_max: Duration::from_millis(transactions.timeout_max_ms.unsigned_abs().into()),
        }
    }

    /// The runtime of the shards, which must be notified of new metadata.
    pub(crate) fn runtime(&self) -> &CoordinatorRuntime<TransactionShard> {
        &self.runtime
    }

    pub fn metrics(&self) -> &Arc<CoordinatorMetrics> {
        self.runtime.metrics()
    }

    /// Adds replicas whenever the topic has fewer than configured and other brokers can take them. Never
    /// completes.
    pub(crate) fn maintain_topic(&self) -> impl Future<Output = ()> + Send + 'static {
        let (config, controller) = self.topic.parts();
        keep_replicated(config, self.runtime.replicas().node_id(), controller, Arc::clone(&self.metadata))
    }

    /// Stops the coordinator: later requests are rejected.
    pub async fn stop(&self) {
        self.runtime.stop().await;
    }

    /// The broker that coordinates the transactional id `id`. Creates `__transaction_state` if it does not
    /// exist yet.
    pub async fn find(&self, id: &str, deadline: Deadline) -> Result<BrokerId, CoordinatorError> {
        self.finder().find(id, deadline).await
    }

    pub(crate) fn finder(&self) -> Finder<'_, TransactionShard> {
        Finder { runtime: &self.runtime, topic: &self.topic, metadata: &self.metadata }
    }

    /// Queues a request for the transactional id `id`, which fails if another broker coordinates it.
    pub fn request(&self, id: &str, request: TransactionRequest) -> PendingReply<TransactionResponse> {
        if let TransactionRequest::InitProducerId { .. } | TransactionRequest::End { committed: false, .. } =
            request
        {
            tracing::debug!(?request, "request aborts the open transaction, if any");
        }
        self.runtime.request(id, request, None)
    }

    /// Reads the committed state of the transactional id `id`.
    pub fn query(
        &self,
        id: &str,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<TransactionResponse, CoordinatorError>> {
        let (runtime, id) = (self.runtime.clone(), id.to_owned());
        Box::pin(async move { runtime.query(&id, query).await })
    }

    /// Reads the committed state of every partition of `__transaction_state` that this broker leads.
    pub fn query_all(
        &self,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<Vec<TransactionResponse>, CoordinatorError>> {
        let runtime = self.runtime.clone();
        Box::pin(async move { runtime.query_all(|| query.clone()).await })
    }

    /// Waits until a decision to commit or abort may be new: it was committed, or loaded after an election.
    /// Returns at once if there was one since the last wait.
    pub(crate) async fn decided(&self) {
        self.runtime.work_committed().await;
    }

    /// `transaction.max.timeout.ms`.
    pub fn timeout_max(&self) -> Duration {
        self.timeout_max
    }

    /// How many transactions have exceeded their timeout by more than `grace`, and have not ended.
    pub async fn overdue(&self, grace: Duration) -> usize {
        let grace_ms = i64::try_from(grace.as_millis()).unwrap_or(i64::MAX);
        let wall = self.clock.wall();
        let shards = self.runtime.committed_shards().await;
        shards.iter().map(|(_, shard)| shard.overdue(wall, grace_ms)).sum()
    }

    /// The markers that must still be written, with the epoch of the coordinator that writes them.
    pub(crate) async fn pending_markers(
        &self,
        image: &MetadataImage,
    ) -> Vec<(CoordinatorEpoch, PendingMarkers)> {
        let shards = self.runtime.shards_with_pending_work().await;
        let pending = shards.iter().flat_map(|(epoch, shard)| {
            shard.pending_markers(image).into_iter().map(|pending| (CoordinatorEpoch(epoch.0), pending))
        });
        pending.collect()
    }
}
