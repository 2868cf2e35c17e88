//! Deletes offsets that have not been used for `offsets.retention.minutes`.
//!
//! | group | offsets expire that long after |
//! | --- | --- |
//! | has members | the commit, unless a member subscribes to the topic; never during a rebalance |
//! | all members left | the last member left, or a later commit |
//! | never had members | the commit |
//!
//! If brokers have different values of the setting, the longest one applies. Nothing expires while the nodes
//! do not agree on the time, or while its topic is in the trash.

use std::sync::Arc;

use klamm_types::TopicId;

use super::deletion::{BatchRoom, Subscriptions};
use super::placement::is_suspended;
use super::step::OffsetStep;
use super::store::{Partition, StoredOffset};
use crate::Context;
use crate::group::GroupId;
use crate::group::classic::State;
use crate::group::shard::{Group, Membership};
use crate::group::timer::TimerKey;

/// How many offsets one step may check, so that it does not delay other requests too long.
const OFFSETS_PER_STEP: usize = 100_000;

/// Offsets of an unknown topic are deleted at this age. Until then, this broker's metadata may be too old to
/// have the topic. Such offsets remain if the coordinator changes while a topic is deleted.
const UNKNOWN_TOPIC_MS: i64 = 3_600_000;

impl OffsetStep<'_, '_> {
    /// Schedules the next search for expired offsets.
    pub(in crate::group) fn schedule_offset_expiry(&mut self) {
        let at = self.step.context.now.plus_millis(self.shard.config.offsets_retention_check_interval_ms);
        self.shard.timers.set(TimerKey::OffsetExpiry, at);
    }

    /// Deletes expired offsets, and groups that have neither members nor offsets.
    pub(in crate::group) fn expire_offsets(&mut self) {
        let start = self.shard.sweeps.next_expiry.take().unwrap_or_default();
        let retention_ms =
            self.step.context.image.offsets_retention_ms(self.shard.config.offsets_retention_ms);
        let (mut room, mut looked_at) = (BatchRoom::default(), 0);
        let ids: Vec<GroupId> = self.shard.groups.iter_from(&start).map(|(id, _)| Arc::clone(id)).collect();
        for id in ids {
            if looked_at > OFFSETS_PER_STEP {
                return self.continue_expiry_at(id);
            }
            if self.maybe_schedule_moves(&id) {
                continue;
            }
            let Some(group) = self.shard.group(&id) else { continue };
            let expired = expired_partitions(group, self.step.context, retention_ms);
            looked_at += 1 + group.offsets.iter().count();
            self.delete_partitions(&id, expired, &mut room);
            if room.is_full() {
                return self.continue_expiry_at(id);
            }
            if self.shard.group(&id).is_some_and(is_abandoned) {
                self.shard.delete_membership(self.step, &id);
            }
        }
        self.schedule_offset_expiry();
    }

    fn continue_expiry_at(&mut self, next: GroupId) {
        self.shard.sweeps.next_expiry = Some(next);
        self.shard.timers.set(TimerKey::OffsetExpiry, self.step.context.now);
    }
}

/// Whether the group has no members and no offsets. A member id that a client has received but not yet used
/// counts as a member.
fn is_abandoned(group: &Group) -> bool {
    let has_no_members = match &group.membership {
        Membership::Simple => true,
        Membership::Classic(classic) => classic.state() == State::Empty && !classic.has_pending_members(),
        Membership::Consumer(group) => group.is_empty(),
        Membership::Streams(group) => group.is_empty(),
        // A share group never expires.
        Membership::Share(_) => false,
    };
    has_no_members && group.offsets.is_empty()
}

/// The partitions whose offsets have expired. An offset with a pending change does not expire.
fn expired_partitions(group: &Group, context: &Context, retention_ms: i64) -> Vec<Partition> {
    let Some(wall) = context.agreed else { return Vec::new() };
    let empty_since = match &group.membership {
        Membership::Simple | Membership::Share(_) => None,
        Membership::Classic(classic) => match classic.state() {
            State::Empty => classic.empty_since(),
            State::PreparingRebalance { .. } | State::CompletingRebalance => return Vec::new(),
            State::Stable => None,
        },
        Membership::Consumer(group) => group.empty_since(),
        Membership::Streams(group) => group.empty_since(),
    };
    let has_expired = |offset: &StoredOffset| match offset.value.expire_time {
        Some(at) => wall >= at,
        None => {
            let unused_since =
                empty_since.map_or(offset.value.commit_time, |at| at.max(offset.value.commit_time));
            wall.millis_since(unused_since) >= retention_ms
        }
    };
    let is_orphan = |offset: &StoredOffset| {
        let topic = offset.value.topic_id;
        topic != TopicId::ZERO
            && context.image.topics.topic(topic).is_none()
            && !context.keeps_positions(topic)
            && wall.millis_since(offset.value.commit_time) >= UNKNOWN_TOPIC_MS
    };
    let expired = group.offsets.iter().filter(|(name, _, offset)| {
        (has_expired(offset) && !is_suspended(name, offset)) || is_orphan(offset)
    });
    let mut expired = expired.peekable();
    if expired.peek().is_none() {
        return Vec::new();
    }
    let subscriptions = Subscriptions::of(group);
    expired
        .filter(|(topic, partition, offset)| {
            let is_used = subscriptions.contain(topic) && !is_orphan(offset);
            !is_used && !group.offsets.is_pending(topic, *partition)
        })
        .map(|(topic, partition, _)| (topic.clone(), partition))
        .collect()
}
