//! Runs the shards of one coordinator: state machines whose log is a partition of an internal topic.
//!
//! ```text
//!   handler ──▶ CoordinatorRuntime ──▶ mailbox of one partition ──▶ ShardTask
//!                     │ query                                          │
//!                     ▼                              Replay ──▶ ActiveShard ──▶ PartitionHandle::append
//!              committed copy ◀──────────────────────────────────────┘ responses, once committed
//! ```
//!
//! Every replica of the topic has a task, also on followers. They replay committed records, so that a new
//! leader only has to replay the last few. A leader serves once its whole log is replayed and committed.
//!
//! # Invariants
//! - A response is sent only after everything appended before it is committed.
//! - If an append is rejected, the shard is restored from its copy from before the append, and the requests
//!   handled in it fail.
//! - Queries see committed state only, and only of the leader in its own epoch.

mod active;
mod host;
mod outgoing;
mod rebalance_log;
mod replay;
mod shard_task;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use klamm_broker::clock::Clock;
use klamm_broker::metadata::MetadataPublisher;
use klamm_broker::partition::{PartitionHandle, PartitionWakeUp};
use klamm_broker::replica_manager::ReplicaManager;
use klamm_coordinator::{Context, Shard, TopicChanges};
use klamm_metadata::{MetadataDelta, MetadataImage, TopicImage};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, partition_for_key};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::host::{RandomNumbers, ShardEvent, ShardHost};
use self::shard_task::ShardTask;
use crate::error::CoordinatorError;
use crate::metrics::CoordinatorMetrics;
use crate::tasks::spawn;

pub use host::{CoordinatorConfig, RequestGuard, TransactionEnd};

/// The leader of a partition of a coordinator's topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) partition: PartitionId,
    pub(crate) leader: BrokerId,
    pub(crate) epoch: LeaderEpoch,
}

/// The handle of a partition's task. The task ends when this is dropped.
struct ShardHandle<S: Shard> {
    host: Arc<ShardHost<S>>,
    mailbox: mpsc::Sender<ShardEvent<S>>,
}

struct Shared<S: Shard> {
    config: CoordinatorConfig,
    empty: S,
    replicas: Arc<ReplicaManager>,
    clock: Clock,
    metrics: Arc<CoordinatorMetrics>,
    loads: Arc<Semaphore>,
    work_committed: Arc<Notify>,
    shards: RwLock<HashMap<PartitionId, ShardHandle<S>, foldhash::fast::FixedState>>,
    tasks: Mutex<JoinSet<()>>,
    /// The runtime for the tasks.
    runtime: Handle,
    shutdown: CancellationToken,
}

/// The coordinator of one internal topic on this broker. Clones share it.
#[derive(derive_more::Debug)]
#[debug("CoordinatorRuntime({:?})", _0.config.topic)]
pub struct CoordinatorRuntime<S: Shard>(Arc<Shared<S>>);

impl<S: Shard> Clone for CoordinatorRuntime<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A pending response. It may wait for its records to be committed, or for other members of a group.
#[must_use = "the response comes from `done`"]
#[derive(Debug)]
pub struct PendingReply<R>(Result<oneshot::Receiver<Result<R, CoordinatorError>>, CoordinatorError>);

impl<R> PendingReply<R> {
    /// A response that needs no waiting.
    pub fn ready(response: Result<R, CoordinatorError>) -> Self {
        Self(response.map(|response| {
            let (responder, received) = oneshot::channel();
            // The send cannot fail, since the receiver is still in scope.
            let _ = responder.send(Ok(response));
            received
        }))
    }

    /// Starts a task that produces the response. The task runs to its end even if the reply is dropped.
    pub(crate) fn spawn(task: impl Future<Output = Result<R, CoordinatorError>> + Send + 'static) -> Self
    where
        R: Send + 'static,
    {
        let (responder, received) = oneshot::channel();
        spawn(Box::pin(async move { drop(responder.send(task.await)) }));
        Self(Ok(received))
    }

    /// Waits for the response.
    pub async fn done(self) -> Result<R, CoordinatorError> {
        // The task ended without a response and was restarted.
        self.0?.await.unwrap_or(Err(CoordinatorError::NotCoordinator))
    }
}

impl<S: Shard> CoordinatorRuntime<S> {
    /// A coordinator whose shards start as `empty`, for the partitions in `replicas`. Its tasks run on the
    /// caller's runtime.
    pub fn new(config: CoordinatorConfig, empty: S, replicas: Arc<ReplicaManager>, clock: Clock) -> Self {
        Self(Arc::new(Shared {
            loads: Arc::new(Semaphore::new(config.loads_max.max(1))),
            config,
            empty,
            replicas,
            clock,
            metrics: Arc::default(),
            work_committed: Arc::default(),
            shards: RwLock::default(),
            tasks: Mutex::default(),
            runtime: Handle::current(),
            shutdown: CancellationToken::new(),
        }))
    }

    pub fn metrics(&self) -> &Arc<CoordinatorMetrics> {
        &self.0.metrics
    }

    pub(crate) fn replicas(&self) -> &ReplicaManager {
        &self.0.replicas
    }

    /// The partition that `key` belongs to.
    pub fn partition_of(&self, key: &str) -> Result<PartitionId, CoordinatorError> {
        let image = self.0.replicas.image();
        // Use the real number of partitions: the topic may have been created with other settings.
        let topic = image.topics.topic_by_name(&self.0.config.topic);
        let partition = topic.and_then(|topic| partition_for_key(key, topic.partition_count()));
        partition.ok_or(CoordinatorError::NotCoordinator)
    }

    /// Hands a request to the shard of `key`. Requests for the same key are handled in the order of these
    /// calls. `guard` is dropped as soon as the request has been handled.
    pub fn request(
        &self,
        key: &str,
        request: S::Request,
        guard: Option<RequestGuard>,
    ) -> PendingReply<S::Response> {
        let (responder, response) = oneshot::channel();
        let event = ShardEvent::Request { request, responder, guard };
        PendingReply(
            self.partition_of(key).and_then(|partition| self.send(partition, event)).map(|()| response),
        )
    }

    /// Writes the marker of a transaction to `partition`, and applies its end there.
    pub fn end_transaction(&self, partition: PartitionId, end: TransactionEnd) -> PendingReply<()> {
        let (responder, response) = oneshot::channel();
        PendingReply(self.send(partition, ShardEvent::EndTransaction(end, responder)).map(|()| response))
    }

    /// Reads the committed state of the shard of `key`.
    pub async fn query(&self, key: &str, query: S::Query) -> Result<S::Response, CoordinatorError> {
        let partition = self.partition_of(key)?;
        let (_, state) = self.snapshot(partition)?.done().await?;
        Ok(state.query(&self.context(), query))
    }

    /// Reads the committed state of every shard that this broker leads.
    pub async fn query_all(
        &self,
        query: impl Fn() -> S::Query,
    ) -> Result<Vec<S::Response>, CoordinatorError> {
        if self.0.shutdown.is_cancelled() {
            return Err(CoordinatorError::NotAvailable);
        }
        let partitions: Vec<_> = self.shards().keys().copied().collect();
        let pending: Vec<_> =
            partitions.into_iter().filter_map(|partition| self.snapshot(partition).ok()).collect();
        let mut responses = Vec::new();
        for pending in pending {
            match pending.done().await {
                Ok((_, state)) => responses.push(state.query(&self.context(), query())),
                Err(CoordinatorError::Loading) => return Err(CoordinatorError::Loading),
                Err(_) => {}
            }
        }
        Ok(responses)
    }

    /// The committed state of every active shard, with its leader epoch.
    pub async fn committed_shards(&self) -> Vec<(LeaderEpoch, S)> {
        self.committed_shards_where(|_| true).await
    }

    /// The committed state of every active shard, with its replica.
    pub(crate) async fn led_shards(&self) -> Vec<(PartitionHandle, S)> {
        let hosted: Vec<_> =
            self.shards().iter().map(|(id, shard)| (*id, shard.host.partition.clone())).collect();
        let mut shards = Vec::new();
        for (id, replica) in hosted.into_iter().filter(|(_, replica)| replica.role().is_leader) {
            if let Ok(pending) = self.snapshot(id)
                && let Ok((_, state)) = pending.done().await
            {
                shards.push((replica, state));
            }
        }
        shards
    }

    /// Like [`committed_shards`](Self::committed_shards), for the shards that [have pending
    /// work](Shard::has_pending_work). The tasks of the others are not woken.
    pub(crate) async fn shards_with_pending_work(&self) -> Vec<(LeaderEpoch, S)> {
        self.committed_shards_where(|host| host.has_pending_work.load(Ordering::Acquire)).await
    }

    /// Waits until a shard has a new committed state with pending work. Returns at once if that has happened
    /// since the last wait.
    pub(crate) async fn work_committed(&self) {
        self.0.work_committed.notified().await;
    }

    /// This waits for room in full mailboxes, because the marker sender treats a transaction that is missing
    /// here as complete.
    async fn committed_shards_where(&self, is_wanted: fn(&ShardHost<S>) -> bool) -> Vec<(LeaderEpoch, S)> {
        let mailbox = |shard: &ShardHandle<S>| is_wanted(&shard.host).then(|| shard.mailbox.clone());
        let mailboxes: Vec<_> = self.shards().values().filter_map(mailbox).collect();
        let mut pending = Vec::new();
        for mailbox in mailboxes {
            let (responder, response) = oneshot::channel();
            if mailbox.send(ShardEvent::Snapshot(responder)).await.is_ok() {
                pending.push(PendingReply(Ok(response)));
            }
        }
        let mut shards = Vec::new();
        for pending in pending {
            shards.extend(pending.done().await);
        }
        shards
    }

    fn snapshot(&self, partition: PartitionId) -> Result<PendingReply<(LeaderEpoch, S)>, CoordinatorError> {
        let (responder, response) = oneshot::channel();
        self.send(partition, ShardEvent::Snapshot(responder))?;
        Ok(PendingReply(Ok(response)))
    }

    fn context(&self) -> Context {
        Context {
            now: self.0.clock.now(),
            wall: self.0.clock.wall(),
            agreed: self.0.clock.agreed(),
            random: 0,
            next_offset: Offset(-1),
            image: self.0.replicas.image(),
        }
    }

    fn send(&self, partition: PartitionId, event: ShardEvent<S>) -> Result<(), CoordinatorError> {
        if self.0.shutdown.is_cancelled() {
            return Err(CoordinatorError::NotAvailable);
        }
        let shards = self.shards();
        let shard = shards.get(&partition).ok_or(CoordinatorError::NotCoordinator)?;
        shard.mailbox.try_send(event).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CoordinatorError::NotAvailable,
            mpsc::error::TrySendError::Closed(_) => CoordinatorError::NotCoordinator,
        })
    }

    fn shards(
        &self,
    ) -> RwLockReadGuard<'_, HashMap<PartitionId, ShardHandle<S>, foldhash::fast::FixedState>> {
        self.0.shards.read()
    }

    /// Stops the coordinator: waiting requests fail, and new ones are rejected.
    pub async fn stop(&self) {
        self.0.shutdown.cancel();
        self.0.shards.write().clear();
        let mut tasks = std::mem::take(&mut *self.0.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }

    /// Handles new metadata that the replica manager has applied.
    pub fn on_metadata(&self, delta: &MetadataDelta, image: &MetadataImage) {
        if self.0.shutdown.is_cancelled() {
            return;
        }
        self.host_partitions(image.topics.topic_by_name(&self.0.config.topic));
        let changes = topic_changes(delta);
        if changes.is_empty() {
            return;
        }
        for shard in self.shards().values() {
            let mut pending = shard.host.topics.lock();
            pending.changed.extend(changes.changed.iter().cloned());
            pending.deleted.extend(changes.deleted.iter().cloned());
            pending.purged.extend(&changes.purged);
            drop(pending);
            shard.host.changes.wake();
        }
    }

    /// Starts and stops tasks so that each local replica of the topic has exactly one.
    fn host_partitions(&self, topic: Option<&Arc<TopicImage>>) {
        let mut replicas = local_replicas(&self.0.replicas, topic);
        let is_same = |id: &PartitionId, shard: &mut ShardHandle<S>| {
            replicas.get(id).is_some_and(|replica| replica.is_same(&shard.host.partition))
        };
        let mut shards = self.0.shards.write();
        shards.retain(is_same);
        replicas.retain(|id, _| !shards.contains_key(id));
        shards.extend(replicas.into_iter().map(|(id, partition)| (id, self.start(partition))));
    }

    fn start(&self, partition: PartitionHandle) -> ShardHandle<S> {
        let shared = &self.0;
        let host = Arc::new(ShardHost {
            partition,
            config: shared.config.clone(),
            clock: shared.clock,
            metrics: Arc::clone(&shared.metrics),
            loads: Arc::clone(&shared.loads),
            empty: shared.empty.clone(),
            changes: PartitionWakeUp::new(),
            topics: Mutex::default(),
            has_pending_work: AtomicBool::new(false),
            work_committed: Arc::clone(&shared.work_committed),
            random: RandomNumbers::default(),
            replicas: Arc::clone(&shared.replicas),
        });
        let (mailbox, events) = mpsc::channel(shared.config.queued_requests_max.max(1));
        let mut tasks = shared.tasks.lock();
        while tasks.try_join_next().is_some() {}
        let task: BoxFuture<'static, ()> = Box::pin(ShardTask::supervise(Arc::clone(&host), events));
        tasks.spawn_on(task, &shared.runtime);
        ShardHandle { host, mailbox }
    }

    /// The leader of the partition of `key`, as far as this broker knows; `None` if there is none.
    pub(crate) fn leadership_of(&self, key: &str) -> Result<Option<Leadership>, CoordinatorError> {
        let partition = self.partition_of(key)?;
        let image = self.0.replicas.image();
        let topic = image.topics.topic_by_name(&self.0.config.topic);
        Ok(topic.and_then(|topic| {
            let known = topic.partition(partition)?;
            Some(Leadership { partition, leader: known.leader?, epoch: known.leader_epoch })
        }))
    }

    /// Whether this broker serves `partition`, as its leader in `epoch` or a later one.
    pub(crate) async fn serves(&self, partition: PartitionId, epoch: LeaderEpoch) -> bool {
        let Ok(pending) = self.snapshot(partition) else { return false };
        pending.done().await.is_ok_and(|(serving_in, _)| serving_in >= epoch)
    }
}

/// The replicas of `topic` that this broker has.
fn local_replicas(
    replicas: &ReplicaManager,
    topic: Option<&Arc<TopicImage>>,
) -> HashMap<PartitionId, PartitionHandle> {
    let Some(topic) = topic else { return HashMap::new() };
    topic.partitions().filter_map(|(id, _)| Some((id, replicas.partition(topic.id, id).ok()?))).collect()
}

/// Topics whose partitions or replicas have changed.
fn topic_changes(delta: &MetadataDelta) -> TopicChanges {
    let mut changes = TopicChanges::default();
    changes.changed.extend(delta.created_topics().map(|topic| topic.name.clone()));
    for step in delta.changed_partitions() {
        if step.old.is_none_or(|old| old.replicas != step.new.replicas) {
            changes.changed.insert(step.topic.name.clone());
        }
    }
    changes.deleted.extend(delta.deleted_topics().map(|topic| (topic.name.clone(), topic.id)));
    if !delta.base().trash.is_same_copy(&delta.image().trash) {
        let trashed = delta.base().trash.topics().map(|trashed| trashed.topic.id);
        changes.purged.extend(trashed.filter(|id| delta.image().live_or_trashed_topic(*id).is_none()));
    }
    changes
}

impl<S: Shard> MetadataPublisher for CoordinatorRuntime<S> {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        image: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        self.on_metadata(delta, image);
        Box::pin(std::future::ready(()))
    }
}
