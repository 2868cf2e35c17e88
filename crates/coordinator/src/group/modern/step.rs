//! The part of a step that is the same for consumer, share and Streams groups: settings, timers, the removal
//! of a member, and the creation and deletion of a group by its records.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{RebalanceCause, Timestamp};

use super::TargetEpochValue;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::TimerKey;
use crate::group::{GroupConfig, GroupId, GroupRecord, MemberId};

/// How a type of modern group is kept in the shard and in the log.
pub(in crate::group) trait GroupType {
    type Settings;
    type Timer;

    /// The effective settings of the group `id`.
    fn settings(id: &str, config: &GroupConfig, image: &MetadataImage) -> Self::Settings;

    fn timer_key(id: GroupId, timer: Self::Timer) -> TimerKey;

    /// The membership of a group of this type that has no records yet.
    fn new_membership() -> Membership;

    /// Returns `None` for a group of another type.
    fn in_membership(membership: &mut Membership) -> Option<&mut Self>;

    /// Whether the group has no records left.
    fn is_forgotten(&self) -> bool;

    /// The tombstones of a member's current assignment, target assignment and subscription. Kafka requires
    /// this order when it reads the log.
    fn member_tombstones(id: &GroupId, member: &MemberId) -> [GroupRecord; 3];

    fn target_epoch_record(id: GroupId, value: TargetEpochValue) -> GroupRecord;
}

/// A step that handles one request or timer for the group `id`. The group may not exist yet, and may have
/// another type than `G` before or after the step.
pub(in crate::group) struct ModernStep<'s, 'c, G: GroupType> {
    pub(in crate::group) shard: &'s mut GroupShard,
    pub(in crate::group) step: &'s mut Step<'c>,
    pub(in crate::group) id: &'s GroupId,
    pub(in crate::group) settings: G::Settings,
}

impl<'s, 'c, G: GroupType> ModernStep<'s, 'c, G> {
    pub(in crate::group) fn new(shard: &'s mut GroupShard, step: &'s mut Step<'c>, id: &'s GroupId) -> Self {
        let settings = G::settings(id, &shard.config, &step.context.image);
        Self { shard, step, id, settings }
    }

    /// Changes a part of the group that is not stored. Does nothing unless the group exists with the type
    /// `G`.
    pub(in crate::group) fn update(&mut self, change: impl FnOnce(&mut G)) {
        let group = self.shard.group_mut(self.id);
        if let Some(group) = group.and_then(|group| G::in_membership(&mut group.membership)) {
            change(group);
        }
    }

    /// Notes that `member` causes a rebalance.
    pub(in crate::group) fn blame(&mut self, member: &str, cause: RebalanceCause) {
        self.shard.note_rebalance(self.step, self.id, cause, Some((member, None)));
    }

    /// Notes a new group epoch, which the topics have caused unless a member `is_new` or has changed.
    pub(in crate::group) fn note_epoch(&mut self, changed: Option<&str>, is_new: bool) {
        match changed {
            Some(member) if is_new => self.blame(member, RebalanceCause::Joined),
            Some(member) => self.blame(member, RebalanceCause::Rejoined),
            None => self.shard.note_rebalance(self.step, self.id, RebalanceCause::TopicsChanged, None),
        }
    }

    pub(in crate::group) fn set_timer(&mut self, timer: G::Timer, timeout_ms: i32) {
        let deadline = self.step.context.now.plus_millis(i64::from(timeout_ms.max(0)));
        self.shard.timers.set(G::timer_key(Arc::clone(self.id), timer), deadline);
    }

    pub(in crate::group) fn cancel_timer(&mut self, timer: G::Timer) {
        self.shard.timers.cancel(&G::timer_key(Arc::clone(self.id), timer));
    }

    pub(in crate::group) fn deadline(&self, timer: G::Timer) -> Option<Timestamp> {
        self.shard.timers.deadline(&G::timer_key(Arc::clone(self.id), timer))
    }

    pub(in crate::group) fn write_member_tombstones(&mut self, member: &MemberId) {
        for tombstone in G::member_tombstones(self.id, member) {
            self.shard.write(self.step, tombstone);
        }
    }

    /// Stores that the target assignment is now the one for the group epoch `epoch`.
    pub(in crate::group) fn write_target_epoch(&mut self, epoch: i32) {
        let value = TargetEpochValue { epoch, time: self.step.context.wall.0 };
        self.shard.write(self.step, G::target_epoch_record(Arc::clone(self.id), value));
    }
}

impl GroupShard {
    /// Applies a record to the group `id` with `replay`. After compaction any record may be the group's
    /// first, so each one creates the group, unless it is a tombstone. The group ends with its last record.
    pub(in crate::group) fn replay_modern_group<G: GroupType>(
        &mut self,
        id: &GroupId,
        is_tombstone: bool,
        replay: impl FnOnce(&mut G),
    ) {
        if is_tombstone && self.group(id).is_none() {
            return;
        }
        let membership = &mut self.group_or_create(id).membership;
        if !is_tombstone && G::in_membership(membership).is_none() {
            // The group is simple if its offsets were replayed first. A group of another type was deleted by
            // an earlier record.
            *membership = G::new_membership();
        }
        let Some(group) = G::in_membership(membership) else { return };
        replay(group);
        if group.is_forgotten() {
            *membership = Membership::Simple;
            self.remove_group_if_unused(id);
        }
    }
}
