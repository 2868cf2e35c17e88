//! What the runtime gives to the task of a partition: settings, messages, and access to the broker.

use std::any::Any;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use klamm_broker::clock::Clock;
use klamm_broker::partition::{PartitionHandle, PartitionWakeUp};
use klamm_broker::replica_manager::ReplicaManager;
use klamm_coordinator::{Context, Shard, TopicChanges};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerId, TopicName};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};

use super::outgoing::OutgoingBatches;
use crate::error::CoordinatorError;
use crate::metrics::CoordinatorMetrics;

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The topic in which the coordinator keeps its state.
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
    pub fn new(topic: TopicName) -> Self {
        Self { topic, append_timeout: Duration::from_secs(5), queued_requests_max: 10_000, loads_max: 8 }
    }
}

/// A value that is dropped once the request that it came with has been handled, which may be long before its
/// response.
pub type RequestGuard = Box<dyn Any + Send>;

/// The end of a transaction, as written to a coordinator's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionEnd {
    /// The producer and the epoch of the marker.
    pub producer: (ProducerId, i16),
    /// The transaction coordinator's epoch.
    pub coordinator_epoch: CoordinatorEpoch,
    /// Whether the transaction's records take effect.
    pub committed: bool,
    /// Whether the producer gets a new epoch with each transaction, so that the marker carries the epoch of
    /// the next one (KIP-890).
    pub bumps_epoch: bool,
}

/// Sends the response to a request.
pub(super) type Responder<R> = oneshot::Sender<Result<R, CoordinatorError>>;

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
    pub(super) random: RandomNumbers,
    pub(super) replicas: Arc<ReplicaManager>,
}

impl<S: Shard> ShardHost<S> {
    /// The context of a step that starts now.
    pub(super) fn context(&self, next_offset: Offset) -> Context {
        Context {
            now: self.clock.now(),
            wall: self.clock.wall(),
            agreed: self.clock.agreed(),
            random: self.random.uuid(),
            next_offset,
            image: self.replicas.image(),
        }
    }

    /// Empty batches that accept records up to the topic's `max.message.bytes`.
    pub(super) fn batches(&self, producer: Option<(ProducerId, i16)>) -> OutgoingBatches {
        let bytes_max = self.partition.log().config().max_message_bytes;
        OutgoingBatches::new(usize::try_from(bytes_max).unwrap_or(usize::MAX), producer)
    }

    /// The changes of topics since the last call.
    pub(super) fn take_topic_changes(&self) -> Option<TopicChanges> {
        let mut changes = self.topics.lock();
        (!changes.is_empty()).then(|| std::mem::take(&mut *changes))
    }
}

/// Random numbers without a system call for each: the hashes of a counter, with a random key.
#[derive(Default)]
pub(super) struct RandomNumbers {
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
