//! Moves offsets to [their places](super::placement) after a topic was deleted or has come back.
//!
//! Every move leads through the suspended name, so two topics can exchange their names. It writes the copy
//! before the tombstone, so a failover between two batches loses nothing (`positions-follow-their-topic`).

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, TopicImage};
use klamm_types::{Offset, PartitionId, TopicId, TopicName};

use super::deletion::Subscriptions;
use super::placement::{Misplaced, is_suspended, suspended_name};
use super::step::OffsetStep;
use super::store::GroupOffsets;
use crate::TopicChanges;
use crate::group::shard::{Group, Membership};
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

    /// Schedules the offset 0 for the group in all partitions of `new`, if it has read the deleted topic `old` of that
    /// name and may still want it. Returns whether it also subscribes to it. A reset to the end would skip the
    /// records that arrive before the members get the new partitions.
    pub(in crate::group) fn maybe_begin_at_zero(
        &mut self,
        id: &GroupId,
        old: &TopicImage,
        new: &TopicImage,
    ) -> bool {
        let Some(group) = self.shard.group(id) else { return false };
        if !group.offsets.has_topic(old.id) || group.offsets.has_topic(new.id) {
            return false;
        }
        let subscribes = Subscriptions::of(group).will_contain(&new.name);
        if subscribes || may_wait_for_name(group, old.id) {
            self.shard.timers.set(TimerKey::NewTopic(Arc::clone(id), new.id), self.step.context.now);
        }
        subscribes
    }

    pub(in crate::group) fn begin_at_zero(&mut self, id: &GroupId, topic: TopicId) {
        let context = self.step.context;
        let Some(new) = context.image.topics.topic(topic) else { return };
        if self.shard.group(id).is_none_or(|group| group.offsets.has_topic(topic)) {
            return;
        }
        let value = CommittedOffset {
            offset: Offset::ZERO,
            leader_epoch: None,
            metadata: Arc::default(),
            commit_time: self.step.context.wall,
            expire_time: None,
            topic_id: new.id,
        };
        // The offsets of the deleted topic may still be under the name, so these wait for a move.
        let name = suspended_name(new.id);
        for (partition, _) in new.partitions() {
            self.write_offset(id, &name, partition, Some(value.clone()));
        }
        self.schedule_moves(id, 0);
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

    /// Whether the members of the group have to be fenced before its offsets move. They subscribe to a topic
    /// that has come back, and may have a position from another topic of that name, or from a reset.
    pub(in crate::group) fn has_stale_members(&self, id: &GroupId) -> bool {
        let Some(group) = self.shard.group(id) else { return false };
        let image = &self.step.context.image;
        let has_come_back = |name: &TopicName| {
            image.topics.topic_by_name(name).is_some_and(|topic| image.undeletion(topic.id).is_some())
        };
        let mut names = BTreeSet::new();
        for from in group.offsets.movable(image) {
            names.extend([from.name.clone(), from.place.name]);
        }
        let subscriptions = Subscriptions::of(group);
        names.iter().any(|name| has_come_back(name) && subscriptions.will_contain(name))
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
                    value.commit_time = from.place.commit_time(context.wall);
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

/// Whether this is a classic group that has run since its offsets in `deleted` were suspended. Its subscription
/// may not show the name: librdkafka joins only with topics that exist, and not at all without one
/// (`rd_kafka_cgrp_join`), and fenced members may not be back yet.
fn may_wait_for_name(group: &Group, deleted: TopicId) -> bool {
    let Membership::Classic(classic) = &group.membership else { return false };
    let Some(empty_since) = classic.empty_since() else { return !group.membership.is_empty() };
    let suspended = group.offsets.committed.get(&suspended_name(deleted));
    suspended.is_some_and(|offsets| offsets.iter().any(|(_, offset)| offset.value.commit_time < empty_since))
}

impl GroupOffsets {
    /// The misplaced offsets that can make their next move. The others wait for a transaction, because a
    /// record with the key of a pending offset would cancel that offset.
    fn movable<'a>(&'a self, image: &'a MetadataImage) -> impl Iterator<Item = Misplaced<'a>> {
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
