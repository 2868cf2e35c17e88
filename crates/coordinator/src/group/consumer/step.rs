//! A step that changes one consumer group: access to the group, its settings, timers and records.

use std::sync::Arc;

use klamm_metadata::MetadataImage;

use super::group::ConsumerGroup;
use super::settings::ConsumerSettings;
use crate::group::modern::{GroupType, ModernStep};
use crate::group::shard::Membership;
use crate::group::timer::{ConsumerTimer, TimerKey};
use crate::group::{GroupConfig, GroupId, GroupRecord, MemberId, TargetEpochValue};

/// A step that handles one request or timer of a consumer group.
pub(in crate::group) type ConsumerStep<'s, 'c> = ModernStep<'s, 'c, ConsumerGroup>;

impl GroupType for ConsumerGroup {
    type Settings = ConsumerSettings;
    type Timer = ConsumerTimer;

    fn settings(id: &str, config: &GroupConfig, image: &MetadataImage) -> ConsumerSettings {
        ConsumerSettings::of_group(id, config, image)
    }

    fn timer_key(id: GroupId, timer: ConsumerTimer) -> TimerKey {
        TimerKey::Consumer(id, timer)
    }

    fn new_membership() -> Membership {
        Membership::Consumer(Box::default())
    }

    fn in_membership(membership: &mut Membership) -> Option<&mut Self> {
        if let Membership::Consumer(group) = membership { Some(group) } else { None }
    }

    fn is_forgotten(&self) -> bool {
        !self.has_records() && self.regexes.is_empty()
    }

    fn member_tombstones(id: &GroupId, member: &MemberId) -> [GroupRecord; 3] {
        let group = || Arc::clone(id);
        let key = || Arc::clone(member);
        [
            GroupRecord::CurrentAssignment { group: group(), member: key(), value: None },
            GroupRecord::TargetAssignment { group: group(), member: key(), value: None },
            GroupRecord::ConsumerMember { group: group(), member: key(), value: None },
        ]
    }

    fn target_epoch_record(group: GroupId, value: TargetEpochValue) -> GroupRecord {
        GroupRecord::TargetEpoch { group, value: Some(value) }
    }
}

impl ConsumerStep<'_, '_> {
    /// Returns `None` if the group does not exist or has another type.
    pub(super) fn group(&self) -> Option<&ConsumerGroup> {
        self.shard.consumer_group(self.id)
    }

    pub(super) fn write(&mut self, record: GroupRecord) {
        self.shard.write(self.step, record);
    }

    /// Restarts the session timeout of a member after a request from it.
    pub(super) fn start_session(&mut self, member: &MemberId) {
        let subscription = self.group().and_then(|group| group.members.get(member));
        let classic = subscription.and_then(|subscription| subscription.classic.as_ref());
        let timeout = match classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.settings.session_timeout_ms,
        };
        self.set_timer(ConsumerTimer::Session(Arc::clone(member)), timeout);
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
            self.cancel_timer(timer(Arc::clone(member)));
        }
    }
}
