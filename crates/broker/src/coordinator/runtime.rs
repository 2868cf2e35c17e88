//! The shards of a coordinator's topic on this broker.

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_coordinator::{Context, Shard, TopicChanges};
use klamm_metadata::{MetadataDelta, MetadataImage, TopicImage};
use klamm_types::{
    BrokerId, CoordinatorEpoch, LeaderEpoch, Offset, PartitionId, ProducerId, TopicName, mutant,
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::active::Responder;
use super::error::CoordinatorError;
use super::metrics::CoordinatorMetrics;
use super::outgoing::OutgoingBatches;
use super::partitioning::partition_for_key;
use super::shard_task::ShardTask;
use crate::clock::Clock;
use crate::metadata::MetadataPublisher;
use crate::partition::{PartitionHandle, PartitionWakeUp};
use crate::replica_manager::ReplicaManager;

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The topic that it keeps its state in.
    pub topic: TopicName,
    /// How long records may take to be committed before the request fails.
    pub append_timeout: Duration,
    /// The maximum number of waiting requests per partition; more are rejected.
    pub queued_requests_max: usize,
    /// How many partitions are replayed from their start at the same time.
    pub loads_max: usize,
}

impl CoordinatorConfig {
    /// Kafka's defaults for a coordinator on `topic`.
    #[must_use]
    pub fn new(topic: TopicName) -> Self {
        Self { topic, append_timeout: Duration::from_secs(5), queued_requests_max: 10_000, loads_max: 8 }
    }
}

/// Dropped once the request that it came with has been handled, which may be long before its response.
pub type RequestGuard = Box<dyn Any + Send>;

/// The end of a transaction, as written to a coordinator's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionEnd {
    /// The producer and the epoch of the marker.
    pub producer: (ProducerId, i16),
    /// The transaction coordinator's epoch.
    pub coordinator_epoch: CoordinatorEpoch,
    /// Whether its records take effect.
    pub committed: bool,
    /// The producer gets a new epoch with each transaction, and the marker carries that of the next one (KIP-890).
    pub bumps_epoch: bool,
}

/// A message to the task of a partition.
pub(super) enum ShardEvent<S: Shard> {
    Request {
        request: S::Request,
        responder: Responder<S::Response>,
        guard: Option<RequestGuard>,
    },
    /// Requests the committed state.
    Snapshot(Responder<(LeaderEpoch, S)>),
    EndTransaction(TransactionEnd, Responder<()>),
}

/// The environment of a partition's task.
pub(super) struct ShardHost<S: Shard> {
    pub(super) partition: PartitionHandle,
    pub(super) config: CoordinatorConfig,
    pub(super) clock: Clock,
    pub(super) metrics: Arc<CoordinatorMetrics>,
    pub(super) loads: Arc<Semaphore>,
    /// An empty shard.
    pub(super) empty: S,
    /// Woken when the partition or the topics have changed.
    pub(super) changes: PartitionWakeUp,
    /// Changes of topics that the shard has not seen.
    pub(super) topics: Mutex<TopicChanges>,
    /// Whether the shard is active and [has pending work](Shard::has_pending_work), committed or not.
    pub(super) has_pending_work: AtomicBool,
    /// Notified when a shard has a new committed state with pending work. All shards of the topic share it.
    pub(super) work_committed: Arc<Notify>,
    random: RandomNumbers,
    replicas: Arc<ReplicaManager>,
}

impl<S: Shard> ShardHost<S> {
    /// The context of a step that starts now.
    pub(super) fn context(&self, next_offset: Offset) -> Context {
        Context {
            now: self.clock.now(),
            wall: self.clock.wall(),
            random: self.random.uuid(),
            next_offset,
            image: self.replicas.image(),
        }
    }

    /// Room for records, within the topic's limit.
    pub(super) fn batches(&self, producer: Option<(ProducerId, i16)>) -> OutgoingBatches {
        let bytes_max = self.partition.log().config().max_message_bytes;
        OutgoingBatches::new(usize::try_from(bytes_max).unwrap_or(usize::MAX), producer)
    }

    /// The changes of topics since the last call.
    pub(super) fn take_topic_changes(&self) -> Option<TopicChanges> {
        let mut changes = self.topics.lock();
        let is_empty = changes.changed.is_empty() && changes.deleted.is_empty();
        (!is_empty).then(|| std::mem::take(&mut *changes))
    }
}

/// Random numbers without a system call for each: the hashes of a counter, with a random key.
#[derive(Default)]
struct RandomNumbers {
    key: RandomState,
    counter: AtomicU64,
}

impl RandomNumbers {
    fn uuid(&self) -> u128 {
        let half = || u128::from(self.key.hash_one(self.counter.fetch_add(1, Ordering::Relaxed)));
        let bits = (half() << u64::BITS) | half();
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().as_u128()
    }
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
pub struct CoordinatorRuntime<S: Shard>(Arc<Shared<S>>);

impl<S: Shard> Clone for CoordinatorRuntime<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Shard> fmt::Debug for CoordinatorRuntime<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoordinatorRuntime").field("topic", &self.0.config.topic).finish_non_exhaustive()
    }
}

/// A pending response. It may wait for its records to be committed, or for other members of a group.
#[must_use = "the response comes from `done`"]
#[derive(Debug)]
pub struct PendingReply<R>(Result<oneshot::Receiver<Result<R, CoordinatorError>>, CoordinatorError>);

impl<R> PendingReply<R> {
    /// A response that is there already.
    pub fn ready(response: Result<R, CoordinatorError>) -> Self {
        Self(response.map(|response| {
            let (responder, received) = oneshot::channel();
            // The receiver is there.
            let _ = responder.send(Ok(response));
            received
        }))
    }

    /// Waits for the response.
    ///
    /// # Errors
    /// [`CoordinatorError`].
    pub async fn done(self) -> Result<R, CoordinatorError> {
        // The task ended without a response and was restarted.
        self.0?.await.unwrap_or(Err(CoordinatorError::NotCoordinator))
    }
}

impl<S: Shard> CoordinatorRuntime<S> {
    /// A coordinator whose shards start as `empty`, for the partitions in `replicas`. Its tasks run on the caller's
    /// runtime.
    #[must_use]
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

    #[must_use]
    pub fn metrics(&self) -> &Arc<CoordinatorMetrics> {
        &self.0.metrics
    }

    pub(super) fn replicas(&self) -> &ReplicaManager {
        &self.0.replicas
    }

    /// The partition that `key` belongs to.
    ///
    /// # Errors
    /// [`CoordinatorError::NotCoordinator`] if there is no such topic yet.
    pub fn partition_of(&self, key: &str) -> Result<PartitionId, CoordinatorError> {
        let image = self.0.replicas.image();
        // Use the real number of partitions: the topic may have been created with other settings.
        let topic = image.topics.topic_by_name(&self.0.config.topic);
        let count = topic.map(|topic| if mutant!("G20") { 50 } else { topic.partition_count() });
        let partition = count.and_then(|count| partition_for_key(key, count));
        partition.ok_or(CoordinatorError::NotCoordinator)
    }

    /// Hands a request to the shard of `key`. Requests for the same key are handled in the order of these calls.
    /// `guard` is dropped as soon as the request has been handled.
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
    ///
    /// # Errors
    /// [`CoordinatorError`].
    pub async fn query(&self, key: &str, query: S::Query) -> Result<S::Response, CoordinatorError> {
        let partition = self.partition_of(key)?;
        let (_, state) = self.snapshot(partition)?.done().await?;
        Ok(state.query(&self.context(), query))
    }

    /// Reads the committed state of every shard that this broker leads.
    ///
    /// # Errors
    /// [`CoordinatorError::Loading`] if one of them is loading.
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

    /// The same for the shards that [have pending work](Shard::has_pending_work). The tasks of the others are not woken.
    pub(super) async fn shards_with_pending_work(&self) -> Vec<(LeaderEpoch, S)> {
        self.committed_shards_where(|host| host.has_pending_work.load(Ordering::Acquire)).await
    }

    /// Waits until a shard has a new committed state with pending work. Returns at once if one had since the last wait.
    pub(super) async fn work_committed(&self) {
        self.0.work_committed.notified().await;
    }

    /// Waits for room in full mailboxes: the marker sender takes a transaction that is missing here for complete.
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
        if changes.changed.is_empty() && changes.deleted.is_empty() {
            return;
        }
        for shard in self.shards().values() {
            let mut pending = shard.host.topics.lock();
            pending.changed.extend(changes.changed.iter().cloned());
            pending.deleted.extend(changes.deleted.iter().cloned());
            drop(pending);
            shard.host.changes.wake();
        }
    }

    /// Starts and stops tasks so that each local replica of the topic has exactly one.
    fn host_partitions(&self, topic: Option<&Arc<TopicImage>>) {
        let replicas = topic.into_iter().flat_map(|topic| {
            let hosted = |(id, _)| Some((id, self.0.replicas.partition(topic.id, id).ok()?));
            topic.partitions().filter_map(hosted)
        });
        let mut replicas: HashMap<PartitionId, PartitionHandle> = replicas.collect();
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
        tasks.spawn_on(ShardTask::supervise(Arc::clone(&host), events), &shared.runtime);
        ShardHandle { host, mailbox }
    }

    /// The leader of the partition of `key`, as far as this broker knows; `None` if there is none.
    ///
    /// # Errors
    /// As for [`partition_of`](Self::partition_of).
    pub fn coordinator_of(&self, key: &str) -> Result<Option<BrokerId>, CoordinatorError> {
        let partition = self.partition_of(key)?;
        let image = self.0.replicas.image();
        let topic = image.topics.topic_by_name(&self.0.config.topic);
        Ok(topic.and_then(|topic| topic.partition(partition)?.leader))
    }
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
