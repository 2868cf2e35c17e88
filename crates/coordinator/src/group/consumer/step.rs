//! A step that changes one consumer group: access to the group, its settings, timers and records.

use std::sync::Arc;

use super::group::ConsumerGroup;
use super::settings::ConsumerSettings;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::{ConsumerTimer, TimerKey};
use crate::group::{GroupId, GroupRecord, MemberId};

/// A step for the group `id`. The group may not exist yet, and may be a classic group before or after the step.
pub(in crate::group) struct ConsumerStep<'s, 'c> {
    pub(super) shard: &'s mut GroupShard,
    pub(super) step: &'s mut Step<'c>,
    pub(super) id: &'s GroupId,
}

impl<'s, 'c> ConsumerStep<'s, 'c> {
    pub(in crate::group) fn new(shard: &'s mut GroupShard, step: &'s mut Step<'c>, id: &'s GroupId) -> Self {
        Self { shard, step, id }
    }

    /// Returns `None` if the group does not exist or has another type.
    pub(super) fn group(&self) -> Option<&ConsumerGroup> {
        self.shard.consumer_group(self.id)
    }

    pub(super) fn group_mut(&mut self) -> Option<&mut ConsumerGroup> {
        match &mut self.shard.group_mut(self.id)?.membership {
            Membership::Consumer(group) => Some(group),
            _ => None,
        }
    }

    pub(super) fn write(&mut self, record: GroupRecord) {
        self.shard.write(self.step, record);
    }

    pub(super) fn settings(&self) -> ConsumerSettings {
        ConsumerSettings::of_group(self.id, &self.shard.config, &self.step.context.image)
    }

    /// Restarts the session timeout of a member after a request from it.
    pub(super) fn start_session(&mut self, member: &MemberId) {
        let subscription = self.group().and_then(|group| group.members.get(member));
        let classic = subscription.and_then(|subscription| subscription.classic.as_ref());
        let timeout = match classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.settings().session_timeout_ms,
        };
        self.set_timer(ConsumerTimer::Session(Arc::clone(member)), timeout);
    }

    pub(super) fn set_timer(&mut self, timer: ConsumerTimer, timeout_ms: i32) {
        let deadline = self.step.context.now.plus_millis(i64::from(timeout_ms.max(0)));
        self.shard.timers.set(TimerKey::Consumer(Arc::clone(self.id), timer), deadline);
    }

    pub(super) fn cancel_timers(&mut self, member: &MemberId) {
        let timers = [
            ConsumerTimer::Session,
            ConsumerTimer::Revocation,
            ConsumerTimer::Join,
            ConsumerTimer::Sync,
            ConsumerTimer::Confirmation,
        ];
        for timer in timers {
            self.shard.timers.cancel(&TimerKey::Consumer(Arc::clone(self.id), timer(Arc::clone(member))));
        }
    }
}

/// The timer for the revocation of partitions by `member`.
pub(super) fn revocation_timer(id: &GroupId, member: &MemberId) -> TimerKey {
    TimerKey::Consumer(Arc::clone(id), ConsumerTimer::Revocation(Arc::clone(member)))
}
