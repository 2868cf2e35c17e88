//! Moves offsets to [their places](super::placement) after a topic was deleted or has come back.
//!
//! Every move leads through the suspended name, so two topics can exchange their names. It writes the copy
//! before the tombstone, so a failover between two batches loses nothing (`positions-follow-their-topic`).

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{PartitionId, TopicId, TopicName};

use super::deletion::Subscriptions;
use super::placement::{Misplaced, is_suspended, suspended_name};
use super::step::OffsetStep;
use super::store::GroupOffsets;
use crate::TopicChanges;
use crate::group::shard::Group;
use crate::group::timer::TimerKey;
use crate::group::{CommittedOffset, GroupId, GroupRecord};

/// A step begins no further move once it has this many records.
pub(in crate::group) const MOVE_RECORDS_MAX: usize = 1_000;
/// How often a move checks whether the transaction that it waits for has ended.
const TRANSACTION_CHECK_MS: i64 = 100;

impl OffsetStep<'_, '_> {
    /// Schedules the moves of the groups with offsets of topics that were deleted or have come back.
    pub(in crate::group) fn follow_topics(&mut self, changes: &TopicChanges) {
        let context = self.step.context;
        let changed = changes.changed.iter().filter_map(|name| context.image.topics.topic_by_name(name));
        let mut names: BTreeSet<TopicName> = changed.map(|topic| suspended_name(topic.id)).collect();
        for (name, topic) in changes.deleted.iter().filter(|(_, topic)| context.keeps_positions(*topic)) {
            self.identify_offsets(name, *topic);
            names.insert(name.clone());
        }
        let groups = self.shard.groups.clone();
        for (id, group) in groups.iter() {
            let pending = group.offsets.pending.keys().map(|(name, _)| name);
            if group.offsets.committed.keys().chain(pending).any(|name| names.contains(name)) {
                self.maybe_schedule_moves(id);
            }
        }
    }

    /// Gives the id `topic` to the offsets under `name` that have none, as in older formats of the record.
    fn identify_offsets(&mut self, name: &TopicName, topic: TopicId) {
        let groups = self.shard.groups.clone();
        for (id, group) in groups.iter() {
            let Some(partitions) = group.offsets.committed.get(name) else { continue };
            for (partition, offset) in partitions.iter() {
                if offset.value.topic_id == TopicId::ZERO && !group.offsets.is_pending(name, *partition) {
                    let value =
                        CommittedOffset { topic_id: topic, expire_time: None, ..offset.value.clone() };
                    self.write_offset(id, name, *partition, Some(value));
                }
            }
        }
    }

    /// Returns whether the group has misplaced offsets.
    pub(in crate::group) fn maybe_schedule_moves(&mut self, id: &GroupId) -> bool {
        let is_needed = self.offsets(id).misplaced(&self.step.context.image).next().is_some();
        if is_needed {
            self.schedule_moves(id, 0);
        }
        is_needed
    }

    pub(super) fn schedule_moves(&mut self, id: &GroupId, after_ms: i64) {
        let at = self.step.context.now.plus_millis(after_ms);
        self.shard.timers.set(TimerKey::OffsetMoves(Arc::clone(id)), at);
    }

    /// Moves as many offsets of the group as fit into this step, and schedules the rest.
    pub(in crate::group) fn move_offsets(&mut self, id: &GroupId) {
        let context = self.step.context;
        // The first round suspends offsets, which frees their names for the second.
        for resumes in [false, true] {
            let offsets = self.offsets(id);
            for from in offsets.movable(&context.image) {
                if self.step.effects.records.len() >= MOVE_RECORDS_MAX {
                    return self.schedule_moves(id, 0);
                }
                if is_suspended(from.name, from.offset) != resumes {
                    continue;
                }
                // The format with an expiry time has no topic id.
                let mut value = CommittedOffset { expire_time: None, ..from.offset.value.clone() };
                let at_place = offsets.get(&from.place.name, from.partition);
                if !resumes {
                    value.commit_time = context.wall;
                    self.write_offset(id, &suspended_name(value.topic_id), from.partition, Some(value));
                } else if at_place.is_none_or(|offset| offset.value.topic_id != value.topic_id) {
                    // The offset's retention begins again.
                    value.commit_time = from.place.undeleted_at.unwrap_or(context.wall);
                    self.write_offset(id, &from.place.name, from.partition, Some(value));
                }
                self.write_offset(id, from.name, from.partition, None);
            }
        }
        if self.offsets(id).misplaced(&context.image).next().is_some() {
            self.schedule_moves(id, TRANSACTION_CHECK_MS);
        }
    }

    /// A cheap copy of the group's offsets.
    fn offsets(&self, id: &str) -> GroupOffsets {
        self.shard.group(id).map(|group| group.offsets.clone()).unwrap_or_default()
    }

    fn write_offset(
        &mut self,
        id: &GroupId,
        topic: &TopicName,
        partition: PartitionId,
        value: Option<CommittedOffset>,
    ) {
        self.write(GroupRecord::Offset { group: Arc::clone(id), topic: topic.clone(), partition, value });
    }
}

impl Group {
    /// The undeleted topics to which the group subscribes, and whose names these offsets leave or take. Members may
    /// have a position from another topic of that name, or from a reset.
    pub(in crate::group) fn stale_topics<'a>(
        &self,
        image: &MetadataImage,
        offsets: impl Iterator<Item = Misplaced<'a>>,
    ) -> BTreeSet<TopicId> {
        let names: BTreeSet<_> = offsets.flat_map(|from| [from.name.clone(), from.place.name]).collect();
        let topics = names.iter().filter_map(|name| image.topics.topic_by_name(name));
        let undeleted = topics.filter(|topic| image.undeletion(topic.id).is_some());
        undeleted
            .filter(|topic| Subscriptions::of(self).will_contain(&topic.name))
            .map(|topic| topic.id)
            .collect()
    }
}

impl GroupOffsets {
    /// The misplaced offsets that can make their next move. The others wait for a transaction, because a
    /// record with the key of a pending offset would cancel that offset.
    pub(in crate::group) fn movable<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = Misplaced<'a>> {
        let key = |from: &Misplaced<'_>| (from.offset.value.topic_id, from.partition);
        let pending = self.misplaced(image).filter(|from| self.is_pending(from.name, from.partition));
        let waiting: BTreeSet<(TopicId, PartitionId)> = pending.map(|from| key(&from)).collect();
        self.misplaced(image).filter(move |from| {
            let is_taken =
                is_suspended(from.name, from.offset) && self.is_pending(&from.place.name, from.partition);
            !is_taken && !waiting.contains(&key(from))
        })
    }
}
