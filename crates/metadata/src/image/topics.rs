//! The part of the image that holds topics and partitions, with the number of replicas and leaders on each
//! broker.

use std::cmp::Ordering;
use std::sync::Arc;

use klamm_types::{BrokerId, PartitionId, TopicId, TopicName};

use crate::replay_error::ReplayError;
use crate::{PartitionChanged, PartitionRegistration, PersistentMap};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: TopicName,
    partitions: PersistentMap<PartitionId, Arc<PartitionRegistration>>,
}

impl TopicImage {
    /// The partition numbered `partition`.
    pub fn partition(&self, partition: PartitionId) -> Option<&Arc<PartitionRegistration>> {
        self.partitions.get(&partition)
    }

    /// All partitions, in order, from 0 without gaps.
    pub fn partitions(&self) -> impl DoubleEndedIterator<Item = (PartitionId, &Arc<PartitionRegistration>)> {
        self.partitions.iter().map(|(id, registration)| (*id, registration))
    }

    /// The number of partitions; also the number of the next one.
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }
}

/// How much one broker carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerLoad {
    /// The number of partitions of which the broker has a replica.
    pub replicas: u32,
    /// The number of partitions that the broker leads. One that is being transferred counts for its successor.
    pub leaders: u32,
    /// The number of partitions whose preferred leader is the broker.
    pub preferred: u32,
}

/// How many partitions are in each unusual state, so that a search for them is needed only if there are any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartitionCounts {
    pub leaderless: usize,
    /// These include the leaderless ones.
    pub not_led_by_preferred: usize,
    pub reassigning: usize,
}

impl PartitionCounts {
    fn add(&mut self, partition: &PartitionRegistration, sign: isize) {
        let add =
            |count: &mut usize, applies| *count = count.saturating_add_signed(sign * isize::from(applies));
        add(&mut self.leaderless, partition.leader.is_none());
        add(&mut self.not_led_by_preferred, partition.leader != partition.preferred_leader());
        add(&mut self.reassigning, partition.is_reassigning());
    }
}

/// All topics, found by id and by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicsImage {
    by_id: PersistentMap<TopicId, Arc<TopicImage>>,
    ids_by_name: PersistentMap<FoldedName, TopicId>,
    loads: PersistentMap<BrokerId, BrokerLoad>,
    partition_count: usize,
    counts: PartitionCounts,
}

/// A name ordered as if `.` and `_` were the same character. Kafka does not allow two names that differ
/// only in these, since their metrics would have the same names. Such names are one key, so that one lookup finds
/// both the topic and a collision.
#[derive(Clone, Debug)]
struct FoldedName(TopicName);

impl TopicsImage {
    /// The topic with this identity.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    pub fn topic_by_name(&self, name: &TopicName) -> Option<&Arc<TopicImage>> {
        self.topic_like(name).filter(|topic| topic.name == *name)
    }

    /// The topic with this name, or one whose name differs only in `.` and `_`. At most one exists.
    pub fn topic_like(&self, name: &TopicName) -> Option<&Arc<TopicImage>> {
        self.topic(*self.ids_by_name.get(&FoldedName(name.clone()))?)
    }

    pub fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<&Arc<PartitionRegistration>> {
        self.topic(topic)?.partition(partition)
    }

    /// All topics, ordered by id.
    pub fn topics(&self) -> impl DoubleEndedIterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// All topics, ordered by name (with `.` and `_` as one character).
    pub fn topics_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.ids_by_name.values().filter_map(|id| self.topic(*id))
    }

    /// All partitions, ordered by topic id and number.
    pub fn partitions(
        &self,
    ) -> impl Iterator<Item = (&Arc<TopicImage>, PartitionId, &Arc<PartitionRegistration>)> {
        self.topics().flat_map(|topic| topic.partitions().map(move |(id, partition)| (topic, id, partition)))
    }

    /// The number of topics.
    pub fn topic_count(&self) -> usize {
        self.by_id.len()
    }

    /// The number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    pub fn counts(&self) -> PartitionCounts {
        self.counts
    }

    /// The load of `broker`.
    pub fn load(&self, broker: BrokerId) -> BrokerLoad {
        self.loads.get(&broker).copied().unwrap_or_default()
    }

    /// The brokers that have replicas, whether they are registered or not.
    pub fn loaded_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.loads.keys().copied()
    }

    pub(crate) fn create_topic(&mut self, id: TopicId, name: &TopicName) -> Result<(), ReplayError> {
        if self.by_id.contains_key(&id) || id == TopicId::ZERO {
            return Err(ReplayError::TopicIdTaken { topic: id });
        }
        if let Some(other) = self.topic_like(name) {
            return Err(ReplayError::TopicNameTaken { name: name.clone(), topic: other.id });
        }
        let topic = TopicImage { id, name: name.clone(), partitions: PersistentMap::new() };
        self.by_id.insert(id, Arc::new(topic));
        self.ids_by_name.insert(FoldedName(name.clone()), id);
        Ok(())
    }

    pub(crate) fn delete_topic(&mut self, id: TopicId) -> Result<Arc<TopicImage>, ReplayError> {
        let topic = self.by_id.remove(&id).ok_or(ReplayError::UnknownTopic { topic: id })?;
        self.ids_by_name.remove(&FoldedName(topic.name.clone()));
        self.partition_count -= topic.partition_count();
        for (_, partition) in topic.partitions() {
            self.account(Some(partition), None);
        }
        Ok(topic)
    }

    pub(crate) fn create_partition(
        &mut self,
        topic: TopicId,
        partition: PartitionId,
        registration: &PartitionRegistration,
    ) -> Result<(), ReplayError> {
        let refused = |source| ReplayError::BadPartition { topic, partition, source };
        registration.check().map_err(refused)?;
        let image = self.topic_mut(topic)?;
        let next = image.partition_count();
        if usize::try_from(partition.0) != Ok(next) {
            return Err(ReplayError::PartitionGap { topic, partition, next });
        }
        image.partitions.insert(partition, Arc::new(registration.clone()));
        self.partition_count += 1;
        self.account(None, Some(registration));
        Ok(())
    }

    /// `epochs-only-grow` is enforced here: the partition epoch grows by one, the leader epoch never falls,
    /// and a change of leader or a removal of a replica raises it.
    pub(crate) fn change_partition(&mut self, change: &PartitionChanged) -> Result<(), ReplayError> {
        let &PartitionChanged { topic, partition, partition_epoch, leader_epoch, .. } = change;
        let image = self.topic_mut(topic)?;
        let slot = image.partitions.get_mut(&partition);
        let slot = slot.ok_or(ReplayError::UnknownPartition { topic, partition })?;
        let new = change.merge_into(slot);
        new.check().map_err(|source| ReplayError::BadPartition { topic, partition, source })?;
        let loses_replica = slot.replicas.iter().any(|replica| !new.replicas.contains(replica));
        let raised = slot.leader != new.leader || loses_replica;
        let follows =
            if raised { leader_epoch > slot.leader_epoch } else { leader_epoch == slot.leader_epoch };
        if slot.partition_epoch.next() != Some(partition_epoch) || !follows {
            let known = (slot.leader_epoch, slot.partition_epoch);
            return Err(ReplayError::PartitionEpochs {
                topic,
                partition,
                found: (leader_epoch, partition_epoch),
                known,
            });
        }
        let new = Arc::new(new);
        let old = std::mem::replace(slot, Arc::clone(&new));
        self.account(Some(&old), Some(&new));
        Ok(())
    }

    fn topic_mut(&mut self, topic: TopicId) -> Result<&mut TopicImage, ReplayError> {
        self.by_id.get_mut(&topic).map(Arc::make_mut).ok_or(ReplayError::UnknownTopic { topic })
    }

    /// Keeps the loads and counts in step with one partition's change.
    fn account(&mut self, old: Option<&PartitionRegistration>, new: Option<&PartitionRegistration>) {
        old.into_iter().for_each(|old| self.counts.add(old, -1));
        new.into_iter().for_each(|new| self.counts.add(new, 1));
        let replicas = |r: Option<&PartitionRegistration>| r.map(|r| r.replicas.clone()).unwrap_or_default();
        if old.map(|r| &r.replicas) != new.map(|r| &r.replicas) {
            self.step_loads(replicas(old), replicas(new), |load| &mut load.replicas);
            let preferred =
                |r: Option<&PartitionRegistration>| r.and_then(PartitionRegistration::preferred_leader);
            self.step_loads(preferred(old), preferred(new), |load| &mut load.preferred);
        }
        let leader = |r: Option<&PartitionRegistration>| r.and_then(PartitionRegistration::target_leader);
        if leader(old) != leader(new) {
            self.step_loads(leader(old), leader(new), |load| &mut load.leaders);
        }
    }

    /// Decrements the load of all brokers in `old`, and increments that of all in `new`.
    fn step_loads(
        &mut self,
        old: impl IntoIterator<Item = BrokerId>,
        new: impl IntoIterator<Item = BrokerId>,
        field: fn(&mut BrokerLoad) -> &mut u32,
    ) {
        old.into_iter().for_each(|broker| self.add_load(broker, -1, field));
        new.into_iter().for_each(|broker| self.add_load(broker, 1, field));
    }

    fn add_load(&mut self, broker: BrokerId, step: i32, field: fn(&mut BrokerLoad) -> &mut u32) {
        let mut load = self.load(broker);
        let counter = field(&mut load);
        *counter = counter.checked_add_signed(step).expect("a broker's load is counted in pairs");
        if load == BrokerLoad::default() {
            self.loads.remove(&broker);
        } else {
            self.loads.insert(broker, load);
        }
    }
}

fn fold(name: &str) -> impl Iterator<Item = u8> + '_ {
    name.bytes().map(|b| if b == b'.' { b'_' } else { b })
}

impl Ord for FoldedName {
    fn cmp(&self, other: &Self) -> Ordering {
        fold(self.0.as_str()).cmp(fold(other.0.as_str()))
    }
}

impl PartialOrd for FoldedName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for FoldedName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for FoldedName {}
