//! Writes a dead letter for each record that a share group has given up (KIP-1191).
//!
//! Kafka archives a record after five failed attempts, without a dead letter. Klamm retries until the letter
//! is committed, and raises an alarm meanwhile. A letter may be written twice after a failure, but is never
//! missing.

mod letters;
mod target;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use klamm_broker::StartingBroker;
use klamm_broker::clock::Clock;
use klamm_broker::controller::client::{ControllerApi as _, ControllerClient, ControllerError};
use klamm_broker::metrics::Counter;
use klamm_broker::partition::{Acks, AppendFailure, AppendOptions, AppendOrigin};
use klamm_broker::peers::BrokerPeers;
use klamm_broker::replica_manager::ReplicaManager;
use klamm_config::dead_letters::{TOPIC_ENABLE, TopicProblem};
use klamm_coordinator::share::{DeadLetterRange, ShareKey};
use klamm_log::{AppendError, ReadError};
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::{ConfigEntry, CreateTopics, NewTopic};
use klamm_pb::share::v1 as pb;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{
    Alarm, AlarmCode, AlarmFields, Backoff, ErrorCode, PartitionId, TopicId, TopicName, TopicPartition,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::letters::{LetterBatch, Originals, PendingLetters};
use self::target::Target;
use crate::forwarding::call_broker;
use crate::internal_topic::error_of;

pub use target::{DeadLetterConfig, dead_letter_topic};

/// How long an append, or the creation of the topic, may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest pause after a failure.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
/// How long a write may fail before the alarm is raised. An election takes less.
const ALARM_AFTER: Duration = Duration::from_secs(5);
/// The size limit of a batch of letters, until the leader of the dead-letter partition responds with a lower
/// one.
const BATCH_BYTES_MAX: usize = 32 << 20;

/// Why dead letters were not written.
#[derive(Debug, thiserror::Error)]
enum DeadLetterError {
    #[error(transparent)]
    Topic(#[from] TopicProblem),
    #[error("the topic {topic} cannot be created: {error}")]
    NotCreated { topic: TopicName, error: ControllerError },
    #[error("{topic}-{partition} has no leader")]
    NoLeader { topic: TopicName, partition: PartitionId },
    #[error("the append to {topic}-{partition} has failed: {reason}")]
    Append { topic: TopicName, partition: PartitionId, reason: String },
    #[error("the records cannot be read: {0}")]
    Read(#[from] ReadError),
    #[error("the records cannot be read: {0}")]
    Remote(#[from] klamm_broker::partition::ReadFailure),
    #[error("the records cannot be read: {0}")]
    Damaged(#[from] klamm_record::BatchError),
    #[error("cannot encode the dead letters: {0}")]
    Build(#[from] klamm_record::BuildError),
    #[error("this broker no longer has the partition")]
    SourceUnavailable,
}

impl DeadLetterError {
    /// Whether the error lasts until an operator changes a setting or creates the topic.
    fn needs_operator(&self) -> bool {
        matches!(self, Self::Topic(_))
    }

    fn alarm(&self, group: &str, partition: &TopicPartition) -> Alarm {
        let message = format!("dead letters of share group {group:?} for {partition} are waiting: {self}");
        let fields = AlarmFields {
            partition: Some(partition.clone()),
            offsets: None,
            group: Some(group.to_owned()),
            command: if let Self::Topic(problem) = self { problem.command() } else { None },
        };
        Alarm { code: AlarmCode::DeadLettersFailing, message, fields }
    }
}

/// A write that has failed and is being repeated.
struct Failure {
    key: ShareKey,
    since: Instant,
    /// There is no alarm until the failure has lasted for [`ALARM_AFTER`], or needs an operator.
    alarm: Option<Alarm>,
}

struct Shared {
    config: DeadLetterConfig,
    replicas: Arc<ReplicaManager>,
    peers: BrokerPeers,
    controller: ControllerClient,
    clock: Clock,
    /// The writes that are failing now. The key is the number of the write, so the oldest comes first.
    failures: Mutex<BTreeMap<u64, Failure>>,
    writes: AtomicU64,
    written: Counter,
}

/// The writer of dead letters. Clones share it.
#[derive(Clone, derive_more::Debug)]
#[debug("DeadLetters({:?})", _0.config)]
pub struct DeadLetters(Arc<Shared>);

/// One write's entry in the map of failures. Dropping it removes the entry, also when the write is cancelled.
struct FailureSlot<'a> {
    failures: &'a Mutex<BTreeMap<u64, Failure>>,
    write: u64,
    key: &'a ShareKey,
}

impl FailureSlot<'_> {
    /// Records a failure. Returns whether it raises the alarm or changes the alarm's text, and so should be
    /// logged.
    fn set(&self, alarm: Alarm, needs_operator: bool) -> bool {
        let mut failures = self.failures.lock();
        let new = || Failure { key: self.key.clone(), since: Instant::now(), alarm: None };
        let failure = failures.entry(self.write).or_insert_with(new);
        let is_lasting = needs_operator || failure.since.elapsed() >= ALARM_AFTER;
        let has_new_cause = is_lasting && failure.alarm.as_ref() != Some(&alarm);
        if has_new_cause {
            failure.alarm = Some(alarm);
        }
        has_new_cause
    }

    fn clear(&self) {
        self.failures.lock().remove(&self.write);
    }
}

impl Drop for FailureSlot<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

impl DeadLetters {
    pub(crate) fn new(broker: &StartingBroker, config: DeadLetterConfig) -> Self {
        Self(Arc::new(Shared {
            config,
            replicas: Arc::clone(broker.replicas()),
            peers: broker.peers(),
            controller: broker.controller().clone(),
            clock: broker.clock(),
            failures: Mutex::default(),
            writes: AtomicU64::new(0),
            written: Counter::default(),
        }))
    }

    /// Returns once each offset of `ranges` has a committed dead letter, or needs none any more because the
    /// group has no dead-letter topic or the partition is erased. Until then it retries, each time with the
    /// current settings. The caller drops the future when it stops leading the partition.
    pub async fn write(&self, key: &ShareKey, ranges: &[DeadLetterRange]) {
        let write = self.0.writes.fetch_add(1, Ordering::Relaxed);
        let slot = FailureSlot { failures: &self.0.failures, write, key };
        let mut pending = PendingLetters::new(ranges);
        let mut pauses = klamm_rpc::jittered(Backoff::new(PAUSES.0, PAUSES.1));
        let mut bytes_max = BATCH_BYTES_MAX;
        while !pending.is_empty() {
            let applied_offset = self.0.peers.metadata.applied_offset();
            let image = self.0.peers.metadata.image();
            let Some(source) = image.live_or_trashed_topic(key.topic_id).map(|topic| topic.name.clone())
            else {
                return;
            };
            let written = match Target::resolve(&image, &self.0.config, self.0.replicas.node_id(), key) {
                Ok(None) => return,
                Ok(Some(target)) => {
                    Box::pin(self.write_batch(key, &source, &target, &pending, &mut bytes_max)).await
                }
                Err(DeadLetterError::Topic(TopicProblem::Missing { topic }))
                    if self.0.config.creates_topics(&image, self.0.replicas.node_id()) =>
                {
                    Box::pin(self.create_topic(topic)).await.map(|()| 0)
                }
                Err(error) => Err(error),
            };
            match written {
                Ok(0) => {}
                Ok(count) => {
                    pending.advance(count);
                    self.0.written.add(count);
                    slot.clear();
                    pauses.reset();
                }
                Err(error) => {
                    let group = &*key.group;
                    let partition = TopicPartition::new(source, key.partition);
                    if slot.set(error.alarm(group, &partition), error.needs_operator()) {
                        let partition = partition.to_string();
                        tracing::warn!(group, partition, %error, "cannot write dead letters; retrying");
                    }
                    // The topic's limit may have been raised.
                    bytes_max = BATCH_BYTES_MAX;
                    let changed = self.0.peers.metadata.applied_past(applied_offset);
                    // New metadata may remove the cause of the failure, so it ends the pause early.
                    let _ = tokio::time::timeout(pauses.next_pause(), changed).await;
                }
            }
        }
    }

    /// How many dead letters this broker has written since its start.
    pub fn written(&self) -> u64 {
        self.0.written.get()
    }

    /// An alarm for each group and topic, about its oldest write that keeps failing.
    pub fn alarms(&self) -> Vec<Alarm> {
        let failures = self.0.failures.lock();
        let mut oldest = BTreeMap::new();
        for Failure { key, alarm, .. } in failures.values() {
            let Some(alarm) = alarm else { continue };
            oldest.entry((&key.group, key.topic_id)).or_insert((alarm, 0)).1 += 1;
        }
        let counted = |(alarm, count): (&Alarm, usize)| match count {
            1 => alarm.clone(),
            _ => Alarm {
                message: format!("{} ({count} writes for this topic are failing)", alarm.message),
                ..alarm.clone()
            },
        };
        oldest.into_values().map(counted).collect()
    }

    /// Writes the first pending letters, and returns their number. If the topic's leader names a lower limit
    /// for batches, that limit is stored in `bytes_max` and nothing is written.
    async fn write_batch(
        &self,
        key: &ShareKey,
        source: &TopicName,
        target: &Target,
        pending: &PendingLetters,
        bytes_max: &mut usize,
    ) -> Result<u64, DeadLetterError> {
        let originals = match target.copies_records {
            true => Some(Originals::load(&self.0.replicas, key, pending).await?),
            false => None,
        };
        let batch = LetterBatch::new(key, source, self.0.clock.wall(), *bytes_max);
        let pending = pending.clone();
        let building = move || batch.build(&pending, originals.as_ref());
        let built = tokio::task::spawn_blocking(building).await;
        let (batch, count) = built.map_err(|_| DeadLetterError::SourceUnavailable)??;
        let letters = pb::DeadLetters {
            topic_id: Bytes::copy_from_slice(&target.topic_id.0),
            partition: target.partition.0,
            batch: batch.into(),
        };
        let Err(failure) = self.append(target, letters).await else { return Ok(count) };
        match failure.batch_bytes_max.and_then(|limit| usize::try_from(limit).ok()) {
            Some(limit) if limit < *bytes_max => {
                *bytes_max = limit;
                Ok(0)
            }
            _ => {
                let topic = target.topic.clone();
                Err(DeadLetterError::Append { topic, partition: target.partition, reason: failure.reason })
            }
        }
    }

    async fn append(&self, target: &Target, letters: pb::DeadLetters) -> Result<(), pb::DeadLetterFailure> {
        let peers = &self.0.peers;
        if target.leader == peers.identity.node_id() {
            return self.append_here(letters).await;
        }
        let deadline = Deadline::after(2 * ATTEMPT_TIMEOUT);
        let call = pb::call_request::Call::DeadLetters(letters);
        let response = tokio::select! {
            biased;
            response = call_broker(peers, target.leader, call, TrafficClass::Bulk, deadline) => response,
            Ok(_) = peers.metadata.wait_until(|image| target.has_other_leader(image), deadline) => {
                return Err(failure("the partition has another leader"));
            }
        };
        response.map_err(failure)?.dead_letter_failure.map_or(Ok(()), Err)
    }

    /// Appends to a partition that this broker leads, and waits for the commit.
    pub(super) async fn append_here(&self, letters: pb::DeadLetters) -> Result<(), pb::DeadLetterFailure> {
        let topic_id = TopicId(letters.topic_id[..].try_into().map_err(failure)?);
        let replica = self.0.replicas.partition(topic_id, PartitionId(letters.partition)).map_err(failure)?;
        let options = AppendOptions {
            acks: Acks::All,
            timeout: ATTEMPT_TIMEOUT,
            leader_epoch: None,
            origin: AppendOrigin::Client,
            first_sequence: None,
        };
        match replica.append(letters.batch, &options).done().await {
            Ok(_) => Ok(()),
            Err(AppendFailure::Log(error @ AppendError::TooLarge { max, .. })) => {
                Err(pb::DeadLetterFailure { batch_bytes_max: Some(max as u64), ..failure(error) })
            }
            Err(error) => Err(failure(error)),
        }
    }

    /// Creates the topic with the cluster's defaults, and waits until this broker's metadata has it.
    async fn create_topic(&self, topic: TopicName) -> Result<(), DeadLetterError> {
        let new = NewTopic {
            name: topic.to_string(),
            partitions: -1,
            replication_factor: -1,
            configs: vec![ConfigEntry { key: TOPIC_ENABLE.to_owned(), value: "true".to_owned() }],
            ..NewTopic::default()
        };
        let change = Change::CreateTopics(CreateTopics { topics: vec![new], validate_only: false });
        let refusal = match self.0.controller.submit(change, ATTEMPT_TIMEOUT).await {
            Ok(submitted) => error_of(submitted)
                .filter(|error| error.code != i32::from(ErrorCode::TopicAlreadyExists))
                .map(ControllerError::from),
            Err(error) => Some(error),
        };
        if let Some(error) = refusal {
            return Err(DeadLetterError::NotCreated { topic, error });
        }
        let deadline = Deadline::after(ATTEMPT_TIMEOUT);
        let known =
            self.0.peers.metadata.wait_until(|image| image.topics.topic_by_name(&topic).is_some(), deadline);
        known.await.map(drop).map_err(|_| TopicProblem::Missing { topic }.into())
    }
}

fn failure(reason: impl fmt::Display) -> pb::DeadLetterFailure {
    pb::DeadLetterFailure { reason: reason.to_string(), batch_bytes_max: None }
}
