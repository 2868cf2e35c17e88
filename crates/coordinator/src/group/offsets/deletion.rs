//! OffsetDelete, and the deletion of offsets with their topic or group.
//!
//! Each step writes one batch of limited size, so deleting many offsets takes several steps. The remaining
//! work is kept in the shard, with a timer that is already due.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use klamm_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use klamm_types::{PartitionId, TopicId, TopicName};

use super::placement::suspended_name;
use super::step::OffsetStep;
use super::store::{GroupOffsets, Partition, StoredOffset};
use crate::group::classic::State;
use crate::group::consumer::ConsumerGroup;
use crate::group::shard::{Group, GroupShard, Membership};
use crate::group::streams::StreamsGroup;
use crate::group::timer::TimerKey;
use crate::group::{GroupId, GroupRecord, GroupResponse};
use crate::{RequestId, TopicChanges};

/// How many more bytes of tombstones fit into the batch of this step.
pub(super) struct BatchRoom(usize);

impl Default for BatchRoom {
    fn default() -> Self {
        Self(256 * 1024)
    }
}

impl BatchRoom {
    /// The maximum size of a tombstone without the names in its key.
    const RECORD_OVERHEAD: usize = 40;

    /// Reserves space for a tombstone, and returns whether there is any. The first one always fits.
    fn take(&mut self, group: &str, topic: &str) -> bool {
        let has_room = self.0 > 0;
        self.0 = self.0.saturating_sub(group.len() + topic.len() + Self::RECORD_OVERHEAD);
        has_room
    }

    /// An upper bound on the number of tombstones that still fit.
    fn tombstones_max(&self) -> usize {
        self.0 / Self::RECORD_OVERHEAD + 1
    }

    pub(super) fn is_full(&self) -> bool {
        self.0 == 0
    }
}

/// The topics that the members of a group subscribe to.
pub(super) enum Subscriptions<'a> {
    Topics(BTreeSet<TopicName>),
    Consumers(&'a ConsumerGroup),
    Streams(&'a StreamsGroup),
    /// The subscriptions cannot be decoded, so any topic may be subscribed.
    Unknown,
}

impl Subscriptions<'_> {
    pub(super) fn of(group: &Group) -> Subscriptions<'_> {
        match &group.membership {
            Membership::Simple | Membership::Share(_) => Subscriptions::Topics(BTreeSet::new()),
            Membership::Classic(classic) if classic.state() == State::Empty => {
                Subscriptions::Topics(BTreeSet::new())
            }
            Membership::Classic(classic) => {
                classic.subscribed_topics().map_or(Subscriptions::Unknown, Subscriptions::Topics)
            }
            Membership::Consumer(group) => Subscriptions::Consumers(group),
            Membership::Streams(group) => Subscriptions::Streams(group),
        }
    }

    pub(super) fn contain(&self, topic: &TopicName) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(topic),
            Self::Consumers(group) => group.subscribes_to(topic),
            Self::Streams(group) => group.subscribes_to(topic),
            Self::Unknown => true,
        }
    }

    /// Like [`Self::contain`], for a topic that has just got its name. It compiles regular expressions.
    pub(super) fn will_contain(&self, topic: &TopicName) -> bool {
        self.contain(topic) || matches!(self, Self::Consumers(group) if group.has_regex_for(topic))
    }
}

impl GroupOffsets {
    /// All partitions with an offset, committed or pending.
    fn partitions(&self) -> impl Iterator<Item = Partition> {
        let committed = self.iter().map(|(topic, partition, _)| (topic.clone(), partition));
        let only_pending = |partition: &&Partition| self.get(&partition.0, partition.1).is_none();
        committed.chain(self.pending.keys().filter(only_pending).cloned())
    }

    /// The partitions of `topic` whose offsets were committed for the topic id `id`, or without a topic id.
    fn partitions_of(&self, topic: &TopicName, id: TopicId) -> Vec<Partition> {
        let belongs = |offset: &StoredOffset| [id, TopicId::ZERO].contains(&offset.value.topic_id);
        let committed = self.committed.get(topic).into_iter().flat_map(PersistentMap::iter);
        let committed = committed.filter(|(_, offset)| belongs(offset)).map(|(partition, _)| *partition);
        let pending = self.pending.iter_from(&(topic.clone(), PartitionId(i32::MIN)));
        let pending = pending
            .take_while(|((name, _), _)| name == topic)
            .filter(|(_, by_producer)| by_producer.values().any(belongs))
            .map(|((_, partition), _)| *partition);
        let partitions: BTreeSet<PartitionId> = committed.chain(pending).collect();
        partitions.into_iter().map(|partition| (topic.clone(), partition)).collect()
    }
}

impl OffsetStep<'_, '_> {
    pub(in crate::group) fn delete_offsets(&mut self, id: RequestId, request: &OffsetDeleteRequest) {
        let response = match self.check_offset_delete(&request.group_id) {
            Ok(group) => OffsetDeleteResponse {
                topics: self.delete_unsubscribed(&group, request),
                ..Default::default()
            },
            Err(error) => OffsetDeleteResponse { error_code: error.code(), ..Default::default() },
        };
        self.step.respond(id, GroupResponse::DeleteOffsets(response));
    }

    /// The group must be empty, unless it is a group of consumers, whose subscriptions are known.
    fn check_offset_delete(&self, group: &str) -> Result<GroupId, ErrorCode> {
        let (id, group) = self.shard.groups.get_key_value(group).ok_or(ErrorCode::GroupIdNotFound)?;
        match &group.membership {
            Membership::Classic(classic) if classic.state() != State::Empty && !classic.has_consumers() => {
                Err(ErrorCode::NonEmptyGroup)
            }
            Membership::Share(_) => Err(ErrorCode::GroupIdNotFound),
            _ => Ok(Arc::clone(id)),
        }
    }

    fn delete_unsubscribed(
        &mut self,
        id: &GroupId,
        request: &OffsetDeleteRequest,
    ) -> Vec<OffsetDeleteResponseTopic> {
        let names: Vec<Option<TopicName>> =
            request.topics.iter().map(|topic| TopicName::new(&topic.name).ok()).collect();
        let subscriptions = self.shard.group(id).map(Subscriptions::of);
        let is_subscribed = |name: &Option<TopicName>| {
            name.as_ref().zip(subscriptions.as_ref()).is_some_and(|(name, topics)| topics.contain(name))
        };
        let subscribed: Vec<bool> = names.iter().map(is_subscribed).collect();
        let mut topics = Vec::with_capacity(request.topics.len());
        for ((topic, name), is_subscribed) in request.topics.iter().zip(names).zip(subscribed) {
            let error = if is_subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                partitions
                    .push(OffsetDeleteResponsePartition { partition_index: index, error_code: error.code() });
                if let Some(name) = name.clone().filter(|_| !is_subscribed) {
                    self.delete_offset(id, (name, PartitionId(index)));
                }
            }
            topics.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
        topics
    }

    /// Writes a tombstone if there is a committed or pending offset.
    fn delete_offset(&mut self, id: &GroupId, (topic, partition): Partition) {
        let exists = |group: &Group| {
            group.offsets.get(&topic, partition).is_some() || group.offsets.is_pending(&topic, partition)
        };
        if self.shard.group(id).is_some_and(exists) {
            self.write(GroupRecord::Offset { group: Arc::clone(id), topic, partition, value: None });
        }
    }

    /// Writes tombstones for as many of `partitions` as fit into the batch.
    pub(super) fn delete_partitions(
        &mut self,
        id: &GroupId,
        partitions: Vec<Partition>,
        room: &mut BatchRoom,
    ) {
        for partition in partitions {
            if !room.take(id, partition.0.as_str()) {
                return;
            }
            self.delete_offset(id, partition);
        }
    }

    /// Deletes as many offsets of the group `id` as fit into one batch. Returns whether none is left.
    pub(in crate::group) fn delete_all_offsets(&mut self, id: &GroupId) -> bool {
        let mut room = BatchRoom::default();
        let count = room.tombstones_max();
        let partitions = self.shard.group(id).map(|group| group.offsets.partitions().take(count).collect());
        self.delete_partitions(id, partitions.unwrap_or_default(), &mut room);
        self.shard.group(id).is_none_or(|group| group.offsets.is_empty())
    }

    /// Deletes the offsets of the topics that cannot come back.
    pub(in crate::group) fn delete_offsets_of_topics(&mut self, changes: &TopicChanges) {
        let context = self.step.context;
        let named = changes.deleted.iter().filter(|(_, id)| !context.keeps_positions(*id)).cloned();
        let suspended = changes.erased(context).into_iter().map(|id| (suspended_name(id), id));
        for topic in named.chain(suspended) {
            self.shard.sweeps.deleted_topics.insert(topic, ());
        }
        self.sweep_deleted_topics();
    }

    /// Deletes as many offsets of deleted topics as fit into one batch.
    pub(in crate::group) fn sweep_deleted_topics(&mut self) {
        let mut room = BatchRoom::default();
        let topics: Vec<(TopicName, TopicId)> = self.shard.sweeps.deleted_topics.keys().cloned().collect();
        for (topic, id) in topics {
            for (group, partitions) in offsets_of_topic(self.shard, (&topic, id), room.tombstones_max()) {
                self.delete_partitions(&group, partitions, &mut room);
            }
            if room.is_full() {
                self.shard.timers.set(TimerKey::TopicDeletion, self.step.context.now);
                return;
            }
            self.shard.sweeps.deleted_topics.remove(&(topic, id));
        }
    }
}

/// The partitions of a topic that have offsets, by group. Stops once it has `enough` of them, so that a step
/// does not collect the offsets that later steps delete.
fn offsets_of_topic(
    shard: &GroupShard,
    (topic, id): (&TopicName, TopicId),
    enough: usize,
) -> Vec<(GroupId, Vec<Partition>)> {
    let (mut found, mut count) = (Vec::new(), 0);
    for (group, state) in shard.groups.iter() {
        let partitions = state.offsets.partitions_of(topic, id);
        count += partitions.len();
        if !partitions.is_empty() {
            found.push((Arc::clone(group), partitions));
        }
        if count >= enough {
            break;
        }
    }
    found
}
