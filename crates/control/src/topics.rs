//! Creates and deletes topics, and adds partitions.

use std::collections::BTreeSet;

use klamm_metadata::{ConfigResource, MetadataRecord, PartitionRegistration, TopicImage};
use klamm_types::{
    BrokerId, ErrorCode, LeaderEpoch, MIRROR_STATE, PartitionId, Timestamp, TopicId, TopicName,
    TopicNameError,
};

use crate::configuration_control::ConfigValueError;
use crate::decision::draft::Draft;
use crate::partitions::placement::{PlacementError, ReplicaPlacer};
use crate::{ConfigSchema, ControlResult, HasErrorCode, Randomness, ReplicationControl, mirrors};

/// The maximum number of records per request; the rest of the request is rejected. As in Kafka.
pub const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewTopic {
    /// Not validated yet.
    pub name: String,
    /// The number of partitions; `None` for the cluster's default, and with `assignments`.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the cluster's default, and with `assignments`.
    pub replication_factor: Option<i32>,
    /// The replicas of every partition; empty if the controller should place them.
    pub assignments: Vec<(PartitionId, Vec<BrokerId>)>,
    /// Settings that differ from the defaults.
    pub configs: Vec<(String, String)>,
    /// A random number that is the same in all attempts of one request. It becomes the second half of the
    /// topic's id. The first half is drawn anew, so an attempt after a deletion never reuses an id.
    pub token: Option<u64>,
    /// The requesting broker's `num.partitions`; 0 if unknown. It replaces a default of 1.
    pub broker_partitions: u32,
    /// The same for `default.replication.factor`; 0 also if it is not set.
    pub broker_replication_factor: u32,
}

/// A topic that was created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    pub id: TopicId,
    pub partitions: usize,
    pub replication_factor: usize,
}

/// A topic by name or id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicReference {
    Name(TopicName),
    Id(TopicId),
}

/// A topic that was deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    pub id: TopicId,
    pub name: TopicName,
}

/// A request to add partitions to a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrowTopic {
    pub name: TopicName,
    /// The new total number of partitions.
    pub partitions: i32,
    /// The replicas of the new partitions, in order; empty if the controller should place them.
    pub assignments: Vec<Vec<BrokerId>>,
}

/// Why a topic was not created, extended or deleted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicError {
    /// `INVALID_TOPIC_EXCEPTION`.
    #[error("invalid topic name")]
    InvalidName(#[source] TopicNameError),
    /// `INVALID_TOPIC_EXCEPTION`: the name differs from an existing one only in `.` and `_`.
    #[error("the name collides with topic {other}")]
    NameCollision {
        /// The existing topic.
        other: TopicName,
    },
    /// `TOPIC_ALREADY_EXISTS`.
    #[error("topic {name} exists")]
    Exists { name: TopicName },
    /// `INVALID_REQUEST`: named twice in one request.
    #[error("the topic is named twice")]
    NamedTwice,
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("the topic does not exist")]
    UnknownName,
    /// `UNKNOWN_TOPIC_ID`.
    #[error("topic {id} does not exist")]
    UnknownId { id: TopicId },
    /// `TOPIC_DELETION_DISABLED`.
    #[error("delete.topic.enable is false")]
    DeletionDisabled,
    /// `INVALID_PARTITIONS`: not positive, or not more than the current number.
    #[error("the number of partitions must be greater than {current}, but is {partitions}")]
    InvalidPartitions {
        /// The requested number.
        partitions: i32,
        /// The current number; 0 for a new topic.
        current: usize,
    },
    /// `INVALID_REPLICATION_FACTOR`: not positive, or more than the available brokers.
    #[error("a replication factor of {replication_factor} is not possible")]
    InvalidReplicationFactor {
        /// The requested replication factor.
        replication_factor: i32,
    },
    /// `INVALID_REPLICATION_FACTOR`.
    #[error(transparent)]
    Placement(#[from] PlacementError),
    /// `INVALID_REQUEST`: both assignments and numbers are given.
    #[error("replica assignments cannot be combined with a number of partitions or a replication factor")]
    AssignedTwice,
    /// `INVALID_REPLICA_ASSIGNMENT`: the assigned partition numbers must continue the existing ones without
    /// gaps.
    #[error("assignments must be consecutive: expected partition {expected}")]
    AssignmentGap {
        /// The first missing number.
        expected: usize,
    },
    /// `INVALID_REPLICA_ASSIGNMENT`: no replicas, or another number of them than the other partitions.
    #[error("partition {partition} has {replicas} replicas instead of {expected}")]
    AssignmentSize {
        partition: usize,
        /// The assigned number.
        replicas: usize,
        /// The expected number; at least 1.
        expected: usize,
    },
    /// `INVALID_REPLICA_ASSIGNMENT`: a replica is listed twice, not registered, or cordoned.
    #[error("partition {partition} cannot be assigned to broker {broker}")]
    BadReplica { partition: usize, broker: BrokerId },
    /// `INVALID_REPLICA_ASSIGNMENT`.
    #[error("all replicas of partition {partition} are fenced or shutting down")]
    NoActiveReplica { partition: usize },
    /// `INVALID_CONFIG`.
    #[error("invalid setting")]
    Config(#[source] ConfigValueError),
    /// `POLICY_VIOLATION`: the request would create too many records.
    #[error("the request would create more than {RECORDS_PER_REQUEST_MAX} metadata records")]
    TooLarge,
}

impl HasErrorCode for TopicError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::InvalidName(_) | Self::NameCollision { .. } => ErrorCode::InvalidTopicException,
            Self::Exists { .. } => ErrorCode::TopicAlreadyExists,
            Self::NamedTwice | Self::AssignedTwice => ErrorCode::InvalidRequest,
            Self::UnknownName => ErrorCode::UnknownTopicOrPartition,
            Self::UnknownId { .. } => ErrorCode::UnknownTopicId,
            Self::DeletionDisabled => ErrorCode::TopicDeletionDisabled,
            Self::InvalidPartitions { .. } => ErrorCode::InvalidPartitions,
            Self::InvalidReplicationFactor { .. } | Self::Placement(_) => ErrorCode::InvalidReplicationFactor,
            Self::AssignmentGap { .. }
            | Self::AssignmentSize { .. }
            | Self::BadReplica { .. }
            | Self::NoActiveReplica { .. } => ErrorCode::InvalidReplicaAssignment,
            Self::Config(_) => ErrorCode::InvalidConfig,
            Self::TooLarge => ErrorCode::PolicyViolation,
        }
    }
}

type Outcome<T> = Result<T, TopicError>;

impl ReplicationControl<'_> {
    /// Creates topics. Each succeeds or fails independently, and all new topics appear at once. `schema`
    /// defines the settings. For a validation-only request, the caller drops the records.
    pub fn create_topics(
        &self,
        wanted: &[NewTopic],
        schema: &dyn ConfigSchema,
        randomness: &mut dyn Randomness,
    ) -> ControlResult<Vec<Outcome<CreatedTopic>>> {
        let mut draft = Draft::new(self.image);
        let mut placer = ReplicaPlacer::of_image(self.image, randomness);
        let mut named = BTreeSet::new();
        let twice: BTreeSet<_> = wanted.iter().map(|t| &t.name).filter(|name| !named.insert(*name)).collect();
        let mut outcomes = Vec::with_capacity(wanted.len());
        for topic in wanted {
            if twice.contains(&topic.name) {
                outcomes.push(Err(TopicError::NamedTwice));
                continue;
            }
            outcomes.push(self.create_topic(&mut draft, topic, &mut placer, schema, randomness));
        }
        ControlResult::atomic(draft.records, outcomes)
    }

    fn create_topic(
        &self,
        draft: &mut Draft,
        topic: &NewTopic,
        placer: &mut ReplicaPlacer,
        schema: &dyn ConfigSchema,
        randomness: &mut dyn Randomness,
    ) -> Outcome<CreatedTopic> {
        let name = TopicName::new(&topic.name).map_err(TopicError::InvalidName)?;
        match draft.image().topics.topic_like(&name) {
            Some(own)
                if own.name == name
                    && topic.token.is_some_and(|token| own.id.0.ends_with(&token.to_be_bytes())) =>
            {
                let partitions = own.partition_count();
                return Ok(CreatedTopic {
                    id: own.id,
                    partitions,
                    replication_factor: replication_factor(own),
                });
            }
            Some(other) if other.name == name => return Err(TopicError::Exists { name }),
            Some(other) => return Err(TopicError::NameCollision { other: other.name.clone() }),
            None => {}
        }
        let resource = ConfigResource::Topic(name.clone());
        let mut keys = BTreeSet::new();
        for (key, value) in &topic.configs {
            let known = schema.validate(&resource, key, value);
            let once = if keys.insert(key) {
                Ok(())
            } else {
                Err(ConfigValueError::NamedTwice { key: key.clone() })
            };
            known.and(once).map_err(TopicError::Config)?;
        }
        let together = topic.configs.iter().cloned().collect();
        schema.validate_together(&resource, &together).map_err(TopicError::Config)?;
        schema.validate_change(draft.image(), &resource, &together).map_err(TopicError::Config)?;
        crate::tier_control::check_settings(draft.image(), &name, &together).map_err(TopicError::Config)?;
        mirrors::check_new(&name, &together).map_err(TopicError::Config)?;
        let room = RECORDS_PER_REQUEST_MAX.saturating_sub(draft.records.len() + 1 + topic.configs.len());
        let partitions = self.new_partitions(topic, placer, room)?;
        let replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len());
        let id = draw_topic_id(draft, topic.token, randomness);
        let created = CreatedTopic { id, partitions: partitions.len(), replication_factor };
        if together.contains_key(MIRROR_STATE) {
            mirrors::leave_foreign_producer_ids(draft, randomness);
        }
        draft.push(MetadataRecord::TopicCreated { id, name: name.clone() });
        push_partitions(draft, id, &name, 0, partitions);
        for (key, value) in &topic.configs {
            let (key, value) = (key.clone(), Some(value.clone()));
            draft.push(MetadataRecord::ConfigChanged { resource: resource.clone(), key, value });
        }
        crate::trash::protect_recovery(draft, self.image, &name);
        Ok(created)
    }

    fn new_partitions(
        &self,
        topic: &NewTopic,
        placer: &mut ReplicaPlacer,
        room: usize,
    ) -> Outcome<Vec<PartitionRegistration>> {
        if topic.assignments.is_empty() {
            let default = |own, of_broker: u32| saturated(if own == 1 { of_broker.max(1) } else { own });
            let partitions = default(self.config.num_partitions, topic.broker_partitions);
            let partitions = topic.partitions.unwrap_or(partitions);
            let factor = topic.replication_factor.unwrap_or_else(|| self.default_replication_factor(topic));
            // If both are wrong, Kafka reports the replication factor.
            let rejected = TopicError::InvalidReplicationFactor { replication_factor: factor };
            let factor = usize::try_from(factor).ok().filter(|factor| *factor > 0).ok_or(rejected)?;
            let count = usize::try_from(partitions).ok().filter(|count| *count > 0);
            let count = count.ok_or(TopicError::InvalidPartitions { partitions, current: 0 })?;
            return self.place(placer, None, count, factor, room);
        }
        if topic.partitions.is_some() || topic.replication_factor.is_some() {
            return Err(TopicError::AssignedTwice);
        }
        let mut assignments: Vec<_> = topic.assignments.iter().collect();
        assignments.sort_by_key(|(partition, _)| *partition);
        let misplaced =
            |(i, (partition, _)): &(usize, &&(PartitionId, _))| usize::try_from(partition.0) != Ok(*i);
        if let Some((expected, _)) = assignments.iter().enumerate().find(misplaced) {
            return Err(TopicError::AssignmentGap { expected });
        }
        let assignments: Vec<_> = assignments.into_iter().map(|(_, replicas)| replicas.clone()).collect();
        let factor = assignments.first().map_or(0, Vec::len);
        self.assign(0, assignments, factor, room)
    }

    /// A configured factor is never lowered to fit the cluster, because the topic would keep too few replicas.
    fn default_replication_factor(&self, topic: &NewTopic) -> i32 {
        match (self.config.default_replication_factor, topic.broker_replication_factor) {
            (None, 0) => i32::try_from(self.image.safe_replication_factor()).unwrap_or(i32::MAX),
            // Sample files spell out Kafka's default of 1, which leaves the choice to the broker.
            (None | Some(1), of_broker @ 1..) => saturated(of_broker),
            (Some(own), _) => own.into(),
        }
    }

    fn place(
        &self,
        placer: &mut ReplicaPlacer,
        existing: Option<&TopicImage>,
        count: usize,
        factor: usize,
        room: usize,
    ) -> Outcome<Vec<PartitionRegistration>> {
        if count > room {
            return Err(TopicError::TooLarge);
        }
        let mut partitions = Vec::with_capacity(count);
        for replicas in placer.place(existing, count, factor)? {
            let isr = self.active(&replicas);
            partitions.push(PartitionRegistration::new(replicas, isr));
        }
        Ok(partitions)
    }

    /// Checks assignments given by the client. The first of them is for partition `first`.
    fn assign(
        &self,
        first: usize,
        assignments: Vec<Vec<BrokerId>>,
        factor: usize,
        room: usize,
    ) -> Outcome<Vec<PartitionRegistration>> {
        if assignments.len() > room {
            return Err(TopicError::TooLarge);
        }
        let mut partitions = Vec::with_capacity(assignments.len());
        for (i, replicas) in assignments.into_iter().enumerate() {
            let partition = first + i;
            let expected = factor.max(1);
            if replicas.len() != expected {
                return Err(TopicError::AssignmentSize { partition, replicas: replicas.len(), expected });
            }
            if let Some(broker) = self.first_bad_replica(&replicas) {
                return Err(TopicError::BadReplica { partition, broker });
            }
            let isr = self.active(&replicas);
            if isr.is_empty() {
                return Err(TopicError::NoActiveReplica { partition });
            }
            partitions.push(PartitionRegistration {
                planner_flags: crate::goals::PINNED,
                ..PartitionRegistration::new(replicas, isr)
            });
        }
        Ok(partitions)
    }

    /// A broker that is listed twice, or takes no replicas.
    pub(crate) fn first_bad_replica(&self, replicas: &[BrokerId]) -> Option<BrokerId> {
        let mut seen = BTreeSet::new();
        replicas.iter().copied().find(|broker| !self.image.takes_replicas(*broker) || !seen.insert(*broker))
    }

    fn active(&self, replicas: &[BrokerId]) -> Vec<BrokerId> {
        replicas.iter().copied().filter(|broker| self.image.cluster.is_active(*broker)).collect()
    }

    /// Adds partitions to topics. Each topic succeeds or fails independently.
    pub fn create_partitions(
        &self,
        wanted: &[GrowTopic],
        randomness: &mut dyn Randomness,
    ) -> ControlResult<Vec<Outcome<()>>> {
        let mut draft = Draft::new(self.image);
        let mut placer = ReplicaPlacer::of_image(self.image, randomness);
        let mut named = BTreeSet::new();
        let twice: BTreeSet<_> = wanted.iter().map(|t| &t.name).filter(|name| !named.insert(*name)).collect();
        let mut outcomes = Vec::with_capacity(wanted.len());
        for topic in wanted {
            let outcome = if twice.contains(&topic.name) {
                Err(TopicError::NamedTwice)
            } else {
                self.grow_topic(&mut draft, topic, &mut placer)
            };
            outcomes.push(outcome);
        }
        ControlResult::atomic(draft.records, outcomes)
    }

    fn grow_topic(&self, draft: &mut Draft, wanted: &GrowTopic, placer: &mut ReplicaPlacer) -> Outcome<()> {
        let topic = self.image.topics.topic_by_name(&wanted.name).ok_or(TopicError::UnknownName)?;
        let current = topic.partition_count();
        let rejected = TopicError::InvalidPartitions { partitions: wanted.partitions, current };
        let count = usize::try_from(wanted.partitions).ok().and_then(|count| count.checked_sub(current));
        let count = count.filter(|count| *count > 0).ok_or(rejected)?;
        let room = RECORDS_PER_REQUEST_MAX.saturating_sub(draft.records.len());
        let factor = replication_factor(topic);
        let partitions = if wanted.assignments.is_empty() {
            self.place(placer, Some(topic), count, factor, room)?
        } else if wanted.assignments.len() != count {
            return Err(TopicError::AssignmentGap {
                expected: current + wanted.assignments.len().min(count),
            });
        } else {
            self.assign(current, wanted.assignments.clone(), factor, room)?
        };
        push_partitions(draft, topic.id, &topic.name, current, partitions);
        Ok(())
    }

    /// Deletes topics. Each succeeds or fails independently. Their grace in the trash begins at `now`, which is
    /// `None` while the cluster's clock is in doubt.
    pub fn delete_topics(
        &self,
        wanted: &[TopicReference],
        now: Option<Timestamp>,
    ) -> ControlResult<Vec<Outcome<DeletedTopic>>> {
        let mut deleted = BTreeSet::new();
        let mut outcomes = Vec::with_capacity(wanted.len());
        for reference in wanted {
            let outcome = self.find_to_delete(reference).and_then(|found| {
                if deleted.insert(found.id) { Ok(found) } else { Err(TopicError::NamedTwice) }
            });
            outcomes.push(outcome);
        }
        let ids: Vec<_> = outcomes.iter().flatten().map(|found| found.id).collect();
        let mut draft = Draft::new(self.image);
        crate::trash::delete(&mut draft, &ids, now);
        ControlResult::atomic(draft.records, outcomes)
    }

    fn find_to_delete(&self, reference: &TopicReference) -> Outcome<DeletedTopic> {
        let topic = match reference {
            TopicReference::Name(name) => {
                self.image.topics.topic_by_name(name).ok_or(TopicError::UnknownName)?
            }
            TopicReference::Id(id) => {
                self.image.topics.topic(*id).ok_or(TopicError::UnknownId { id: *id })?
            }
        };
        if !self.config.delete_topic_enable {
            return Err(TopicError::DeletionDisabled);
        }
        Ok(DeletedTopic { id: topic.id, name: topic.name.clone() })
    }
}

/// New partitions have as many replicas as the first one has without a reassignment.
fn replication_factor(topic: &TopicImage) -> usize {
    topic.partition(PartitionId(0)).map_or(1, |first| first.target_replicas().len())
}

/// The partitions begin above the leader epochs of the topics with this name in the trash. A consumer that still has a
/// position in one of those then detects a truncation to offset 0 (KIP-320), and skips no record.
fn push_partitions(
    draft: &mut Draft,
    topic: TopicId,
    name: &TopicName,
    first: usize,
    partitions: Vec<PartitionRegistration>,
) {
    let namesakes = draft.image().trash.topics().filter(|trashed| trashed.topic.name == *name);
    let earlier = namesakes.flat_map(|trashed| trashed.topic.partitions());
    let highest = earlier.map(|(_, partition)| partition.leader_epoch).max();
    for (i, mut registration) in partitions.into_iter().enumerate() {
        registration.leader_epoch = highest.and_then(LeaderEpoch::next).unwrap_or(registration.leader_epoch);
        let partition =
            PartitionId(i32::try_from(first + i).expect("a request adds at most 10,000 partitions"));
        draft.push(MetadataRecord::PartitionCreated { topic, partition, registration });
    }
}

/// A random unused id that ends with `token`, and whose text does not look like a command-line option.
fn draw_topic_id(draft: &Draft, token: Option<u64>, randomness: &mut dyn Randomness) -> TopicId {
    let mut high = randomness.next_u64();
    let low = token.unwrap_or_else(|| randomness.next_u64());
    // If the drawn id cannot be used, a generator that visits all 2^64 values (an LCG with odd increment,
    // after Knuth) continues from it, so that the loop ends even if the source of randomness repeats itself.
    loop {
        let id = TopicId((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
        // Ids below 2^64 are reserved: they include the zero id and Kafka's well-known ones.
        let reserved = high == 0 || id.to_string().starts_with('-');
        if !reserved && draft.image().live_or_trashed_topic(id).is_none() {
            return id;
        }
        high = high.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    }
}

fn saturated(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
