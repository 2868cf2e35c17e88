//! A step that changes one classic group: access to the group, its timers and its record.

use std::sync::Arc;

use klamm_types::RebalanceCause;

use super::group::ClassicGroup;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::{ClassicTimer, TimerKey};
use crate::group::{GroupId, GroupRecord};

/// A classic group during a step that changes it.
pub(super) struct ClassicStep<'s, 'c> {
    pub(super) shard: &'s mut GroupShard,
    pub(super) step: &'s mut Step<'c>,
    pub(super) id: GroupId,
}

impl GroupShard {
    /// The classic group `id`, for a step that changes it. `None` if it does not exist or has another type.
    pub(super) fn classic_step<'s, 'c>(
        &'s mut self,
        step: &'s mut Step<'c>,
        id: &str,
    ) -> Option<ClassicStep<'s, 'c>> {
        self.classic_group(id)?;
        // Use the map's own key, so that deadlines and records share its memory.
        let (id, _) = self.groups.get_key_value(id)?;
        Some(ClassicStep { id: Arc::clone(id), shard: self, step })
    }

    /// Handles a deadline of the group `id`, which may no longer exist or may have another type now.
    pub(in crate::group) fn on_classic_timer(
        &mut self,
        step: &mut Step<'_>,
        id: &GroupId,
        timer: ClassicTimer,
    ) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        match timer {
            ClassicTimer::Join => group.on_join_timeout(),
            ClassicTimer::Sync => group.on_sync_timeout(),
            ClassicTimer::Handshake(member) => group.on_handshake_timeout(&member),
            ClassicTimer::Session(member) => group.on_session_timeout(&member),
        }
    }

    /// Called when this broker has become the coordinator. Every member gets a full session timeout.
    pub(in crate::group) fn on_classic_group_loaded(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        group.group_mut().restore();
        if group.group().awaits_fenced_members() {
            return group.await_fenced_members();
        }
        group.watch_all_members();
        let size_max = group.shard.config.classic_size_max;
        let live = group.group();
        // Rebalance if there is no leader, since only the leader detects topic changes.
        let has_leader = live.leader.as_deref().is_some_and(|leader| live.members.get(leader).is_some());
        if live.members.len() > size_max || !live.members.is_empty() && !has_leader {
            group.shard.note_rebalance(group.step, id, RebalanceCause::NewCoordinator, None);
            group.rebalance();
        }
    }
}

impl ClassicStep<'_, '_> {
    pub(super) fn group(&self) -> &ClassicGroup {
        self.shard.classic_group(&self.id).expect("the group stays classic during its step")
    }

    pub(super) fn group_mut(&mut self) -> &mut ClassicGroup {
        match self.shard.group_mut(&self.id).map(|group| &mut group.membership) {
            Some(Membership::Classic(group)) => group,
            _ => panic!("the group stays classic during its step"),
        }
    }

    /// Notes that `member` causes a rebalance.
    pub(super) fn blame(&mut self, member: &str, cause: RebalanceCause, reason: Option<&str>) {
        self.shard.note_rebalance(self.step, &self.id, cause, Some((member, reason)));
    }

    pub(super) fn set_timer(&mut self, timer: ClassicTimer, after_ms: i32) {
        let at = self.step.context.now.plus_millis(i64::from(after_ms));
        self.shard.timers.set(TimerKey::Classic(Arc::clone(&self.id), timer), at);
    }

    pub(super) fn cancel_timer(&mut self, timer: ClassicTimer) {
        self.shard.timers.cancel(&TimerKey::Classic(Arc::clone(&self.id), timer));
    }

    /// Writes the live part to the log, so that it becomes the stored part.
    pub(super) fn store(&mut self) {
        let value = Some(Arc::new(self.group().to_value()));
        let record = GroupRecord::ClassicGroup { group: Arc::clone(&self.id), value };
        self.shard.write(self.step, record);
    }
}
