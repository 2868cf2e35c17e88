//! The classic protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup), in which one member assigns the partitions.
//!
//! ```text
//!            a member joins                    all have joined, or timeout
//!   Empty ─────────────────▶ PreparingRebalance ─────────────────▶ CompletingRebalance
//!     ▲                        │        ▲   ▲                        │            │
//!     └── no member is left ───┘        │   └─ join, leave, timeout ─┘            │ the leader sends
//!                                       │                                         ▼ the assignments
//!                                       └──── join, leave, timeout ──────────── Stable
//! ```
//!
//! A group has two parts. The *stored* part is the last record in the log; only replay changes it. The *live* part is
//! known only to the current coordinator: deferred requests, joining members, the protocols they support. It is written
//! to the log when the group becomes stable or empty. If the coordinator changes during a rebalance, the new one
//! starts from the stored part.
//!
//! **Every wait ends** (G-9): a deferred JoinGroup at the deadline [`ClassicTimer::Join`], and a deferred SyncGroup at
//! [`ClassicTimer::Sync`]. A member without a deferred request has a [`ClassicTimer::Session`].

mod conversion;
mod group;
#[cfg(test)]
mod invariants;
mod join;
mod members;
mod rebalance;
mod session;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

pub use group::ClassicGroup;
pub(super) use group::State;

use std::sync::Arc;

use super::shard::{GroupShard, Membership, Step, TimerKey};
use super::{ClassicGroupValue, GroupId, GroupRecord, MemberId};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ClassicTimer {
    /// The group stops waiting for members to join.
    Join,
    /// Members that have not sent SyncGroup are removed.
    Sync,
    /// The group stops waiting for a client to join with the member id that it received. The id stays valid.
    Handshake(MemberId),
    /// The member is removed, or the member id if no member uses it yet.
    Session(MemberId),
}

/// A classic group during a step that changes it.
struct ClassicStep<'s, 'c> {
    shard: &'s mut GroupShard,
    step: &'s mut Step<'c>,
    id: GroupId,
}

impl GroupShard {
    /// The classic group `id`, for a step that changes it. `None` if it does not exist or has another type.
    fn classic_step<'s, 'c>(&'s mut self, step: &'s mut Step<'c>, id: &str) -> Option<ClassicStep<'s, 'c>> {
        self.classic_group(id)?;
        // Use the map's own key, so that deadlines and records share its memory.
        let (id, _) = self.groups.get_key_value(id)?;
        Some(ClassicStep { id: Arc::clone(id), shard: self, step })
    }

    /// Handles a deadline of the group `id`, which may no longer exist or may have another type now.
    pub(super) fn on_classic_timer(&mut self, step: &mut Step<'_>, id: &GroupId, timer: ClassicTimer) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        match timer {
            ClassicTimer::Join => group.on_join_timeout(),
            ClassicTimer::Sync => group.on_sync_timeout(),
            ClassicTimer::Handshake(member) => group.on_handshake_timeout(&member),
            ClassicTimer::Session(member) => group.on_session_timeout(&member),
        }
    }

    /// Called when this broker has become the coordinator. Every member gets a full session timeout.
    pub(super) fn on_classic_group_loaded(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        group.group_mut().restore();
        group.watch_all_members();
        let size_max = group.shard.config.classic_size_max;
        let live = group.group();
        // Rebalance if there is no leader, since only the leader detects topic changes.
        let has_leader = live.leader.as_deref().is_some_and(|leader| live.members.get(leader).is_some());
        if live.members.len() > size_max || !live.members.is_empty() && !has_leader {
            group.rebalance();
        }
    }

    /// Applies a record of type 2.
    pub(super) fn replay_classic_group(&mut self, id: &GroupId, value: Option<&Arc<ClassicGroupValue>>) {
        let Some(value) = value else {
            if let Some(group) = self.group_mut(id)
                && matches!(group.membership, Membership::Classic(_))
            {
                group.membership = Membership::Simple;
            }
            return self.remove_group_if_unused(id);
        };
        match &mut self.group_or_create(id).membership {
            Membership::Classic(group) => group.stored = Arc::clone(value),
            membership => *membership = Membership::Classic(ClassicGroup::new(Arc::clone(value))),
        }
    }
}

impl ClassicStep<'_, '_> {
    fn group(&self) -> &ClassicGroup {
        self.shard.classic_group(&self.id).expect("the group stays classic during its step")
    }

    fn group_mut(&mut self) -> &mut ClassicGroup {
        match self.shard.group_mut(&self.id).map(|group| &mut group.membership) {
            Some(Membership::Classic(group)) => group,
            _ => panic!("the group stays classic during its step"),
        }
    }

    fn set_timer(&mut self, timer: ClassicTimer, after_ms: i32) {
        let at = self.step.context.now.plus_millis(i64::from(after_ms));
        self.shard.timers.set(TimerKey::Classic(Arc::clone(&self.id), timer), at);
    }

    fn cancel_timer(&mut self, timer: ClassicTimer) {
        self.shard.timers.cancel(&TimerKey::Classic(Arc::clone(&self.id), timer));
    }

    /// Writes the live part to the log, so that it becomes the stored part.
    fn store(&mut self) {
        let value = Some(Arc::new(self.group().to_value()));
        let record = GroupRecord::ClassicGroup { group: Arc::clone(&self.id), value };
        self.shard.write(self.step, record);
    }
}
