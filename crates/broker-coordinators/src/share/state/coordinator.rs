//! The share coordinator: a [`CoordinatorRuntime`] with its state in `__share_group_state`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_broker::StartingBroker;
use klamm_broker::peers::BrokerPeers;
use klamm_coordinator::share::state::{ShareShard, StateConfig, StateOperation, StateOutcome};
use klamm_coordinator::share::{ShareKey, StateError};
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, TopicName};

use crate::error::CoordinatorError;
use crate::finding::Finder;
use crate::internal_topic::{InternalTopic, InternalTopicConfig, keep_replicated};
use crate::metrics::CoordinatorMetrics;
use crate::runtime::{CoordinatorConfig, CoordinatorRuntime};

/// The topic with the state of all share partitions.
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// Settings of a broker's share coordinator.
#[derive(Clone, Debug)]
pub struct ShareCoordinatorConfig {
    pub state: StateConfig,
    /// The settings with which `__share_group_state` is created.
    pub topic: InternalTopicConfig,
    /// `share.coordinator.write.timeout.ms`: how long an operation may take.
    pub write_timeout: Duration,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval: Duration,
}

impl Default for ShareCoordinatorConfig {
    fn default() -> Self {
        let topic = InternalTopicConfig {
            name: TopicName::new(SHARE_STATE_TOPIC).expect("a legal name"),
            partitions: 50,
            replication_factor: 3,
            segment_bytes: 100 << 20,
            min_insync_replicas: Some(2),
            is_compacted: false,
        };
        Self {
            state: StateConfig::default(),
            topic,
            write_timeout: Duration::from_secs(5),
            prune_interval: Duration::from_secs(300),
        }
    }
}

/// The interface of the share coordinator for request handlers.
pub trait ShareStateApi: Send + Sync + fmt::Debug {
    /// The broker that serves `key`. Creates `__share_group_state` if it does not exist yet.
    fn find(&self, key: &ShareKey, deadline: Deadline) -> BoxFuture<'_, Result<BrokerId, CoordinatorError>>;

    /// Carries out an operation, which fails if another broker coordinates `key`.
    fn execute(
        &self,
        key: ShareKey,
        operation: StateOperation,
    ) -> BoxFuture<'_, Result<Result<StateOutcome, StateError>, CoordinatorError>>;
}

/// The share coordinator of this broker. Clones share it.
#[derive(Clone, Debug)]
pub struct ShareCoordinator {
    runtime: CoordinatorRuntime<ShareShard>,
    topic: Arc<InternalTopic>,
    pub(in crate::share) peers: BrokerPeers,
    pub(super) write_timeout: Duration,
}

impl ShareCoordinator {
    /// Makes `broker` pass its metadata to the coordinator and supervise its tasks.
    pub(crate) fn start(broker: &mut StartingBroker, config: ShareCoordinatorConfig) -> Self {
        let ShareCoordinatorConfig { state, topic, write_timeout, prune_interval } = config;
        let runtime =
            CoordinatorConfig { append_timeout: write_timeout, ..CoordinatorConfig::new(topic.name.clone()) };
        let replicas = Arc::clone(broker.replicas());
        let controller = broker.controller().clone();
        let this = Self {
            runtime: CoordinatorRuntime::new(runtime, ShareShard::new(state), replicas, broker.clock()),
            topic: Arc::new(InternalTopic::new(topic.clone(), controller.clone())),
            peers: broker.peers(),
            write_timeout,
        };
        broker.add_publisher(this.runtime.clone());
        let node = this.peers.identity.node_id();
        let growing = keep_replicated(topic, node, controller, Arc::clone(&this.peers.metadata));
        broker.spawn_on_control("the maintenance of the share state", growing);
        broker.spawn("the pruning of the share state", this.clone().keep_pruned(prune_interval));
        this
    }

    pub(crate) fn runtime(&self) -> &CoordinatorRuntime<ShareShard> {
        &self.runtime
    }

    pub fn metrics(&self) -> &Arc<CoordinatorMetrics> {
        self.runtime.metrics()
    }

    /// Stops the coordinator: later operations are rejected.
    pub async fn stop(&self) {
        self.runtime.stop().await;
    }

    pub(super) fn finder(&self) -> Finder<'_, ShareShard> {
        Finder { runtime: &self.runtime, topic: &self.topic, metadata: &self.peers.metadata }
    }

    /// Like [`ShareStateApi::execute`]. If this broker is not the coordinator now, the error is
    /// [`StateError::Unavailable`].
    pub(in crate::share) async fn execute_here(
        &self,
        key: ShareKey,
        operation: StateOperation,
    ) -> Result<StateOutcome, StateError> {
        self.execute(key, operation).await.unwrap_or(Err(StateError::Unavailable))
    }

    /// Deletes the records that newer snapshots have replaced, in the partitions that this broker leads.
    /// Never completes.
    async fn keep_pruned(self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            let mut deletions = Vec::new();
            for (replica, shard) in self.runtime.led_shards().await {
                let offset = shard.prunable_to();
                if offset > replica.log().log_start_offset() {
                    deletions.push(async move {
                        if let Err(error) =
                            replica.delete_records(Some(offset), self.write_timeout).done().await
                        {
                            let partition = replica.partition();
                            tracing::info!(%partition, %offset, %error, "cannot prune the share state now");
                        }
                    });
                }
            }
            join_all(deletions).await;
        }
    }
}

impl ShareStateApi for ShareCoordinator {
    fn find(&self, key: &ShareKey, deadline: Deadline) -> BoxFuture<'_, Result<BrokerId, CoordinatorError>> {
        let key = key.to_string();
        Box::pin(async move { self.finder().find_serving(&self.peers, &key, deadline).await })
    }

    fn execute(
        &self,
        key: ShareKey,
        operation: StateOperation,
    ) -> BoxFuture<'_, Result<Result<StateOutcome, StateError>, CoordinatorError>> {
        let text = key.to_string();
        if operation == StateOperation::Summarize {
            return Box::pin(async move { self.runtime.query(&text, key).await });
        }
        Box::pin(self.runtime.request(&text, (key, operation), None).done())
    }
}
