//! Dispatches the requests and timers of a share group. A *step* is the handling of one of them, and gives
//! the handler access to the group, its settings, timers and records.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_types::RebalanceCause;

use super::config::ShareGroupConfig;
use super::group::ShareGroup;
use super::record::ShareRecord;
use super::request::{ShareRequest, ShareResponse};
use crate::RequestId;
use crate::group::modern::{GroupType, ModernStep};
use crate::group::shard::{GroupShard, Membership};
use crate::group::timer::{ShareTimer, TimerKey};
use crate::group::{ApiError, GroupConfig, GroupId, GroupRecord, GroupResponse, MemberId, TargetEpochValue};

/// A step that handles one request or timer of a share group.
pub(in crate::group) type ShareStep<'s, 'c> = ModernStep<'s, 'c, ShareGroup>;

impl GroupType for ShareGroup {
    type Settings = ShareGroupConfig;
    type Timer = ShareTimer;

    fn settings(id: &str, config: &GroupConfig, image: &MetadataImage) -> ShareGroupConfig {
        config.share.for_group(id, image)
    }

    fn timer_key(id: GroupId, timer: ShareTimer) -> TimerKey {
        TimerKey::Share(id, timer)
    }

    fn new_membership() -> Membership {
        Membership::Share(Box::default())
    }

    fn in_membership(membership: &mut Membership) -> Option<&mut Self> {
        if let Membership::Share(group) = membership { Some(group) } else { None }
    }

    fn is_forgotten(&self) -> bool {
        !self.has_records() && self.topics.is_none()
    }

    fn member_tombstones(id: &GroupId, member: &MemberId) -> [GroupRecord; 3] {
        let key = || Arc::clone(member);
        [
            ShareRecord::Assignment(key(), None),
            ShareRecord::Target(key(), None),
            ShareRecord::Member(key(), None),
        ]
        .map(|record| GroupRecord::Share { group: Arc::clone(id), record })
    }

    fn target_epoch_record(group: GroupId, value: TargetEpochValue) -> GroupRecord {
        GroupRecord::Share { group, record: ShareRecord::TargetEpoch(Some(value)) }
    }
}

impl ShareStep<'_, '_> {
    pub(in crate::group) fn on_request(&mut self, id: RequestId, request: ShareRequest) {
        let response = match request {
            ShareRequest::Heartbeat(caller, heartbeat) => self.heartbeat(&caller, &heartbeat),
            ShareRequest::AlterOffsets(offsets) => ShareResponse::Begun(self.begin_reset(offsets)),
            ShareRequest::DeleteOffsets(topics) => ShareResponse::Begun(self.begin_topic_deletion(&topics)),
            ShareRequest::StateChanged(outcome) => ShareResponse::Finished(self.finish_change(&outcome)),
        };
        self.step.respond(id, GroupResponse::Share(response));
    }

    /// Handles a deadline of the group, which may no longer exist.
    pub(in crate::group) fn on_timer(&mut self, timer: ShareTimer) {
        match timer {
            ShareTimer::Session(member) if self.group().members.contains_key(&member) => {
                self.blame(&member, RebalanceCause::SessionTimeout);
                self.remove_member(&member);
            }
            ShareTimer::Session(_) => {}
            ShareTimer::StateChange => self.update(|group| group.pending = None),
        }
    }

    /// Called when this broker has become the coordinator. All members get their full timeouts.
    pub(in crate::group) fn on_loaded(&mut self) {
        self.update(|group| group.pending = None);
        for member in self.group().members.keys() {
            self.start_session(member);
        }
    }

    /// Returns a cheap copy of the group. A group that does not exist is empty.
    pub(super) fn group(&self) -> ShareGroup {
        self.shard.share_group(self.id).ok().flatten().cloned().unwrap_or_default()
    }

    pub(super) fn write(&mut self, record: ShareRecord) {
        self.shard.write(self.step, GroupRecord::Share { group: Arc::clone(self.id), record });
    }

    /// Restarts the session timeout of a member.
    pub(super) fn start_session(&mut self, member: &MemberId) {
        self.set_timer(ShareTimer::Session(Arc::clone(member)), self.settings.session_timeout_ms);
    }
}

impl GroupShard {
    /// Returns `Ok(None)` if no group has this id, and an error if the group has another type.
    pub(super) fn share_group(&self, id: &str) -> Result<Option<&ShareGroup>, ApiError> {
        match self.group(id).map(|group| &group.membership) {
            None => Ok(None),
            Some(Membership::Share(group)) => Ok(Some(group)),
            Some(_) => {
                Err(ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} is not a share group.")))
            }
        }
    }

    pub(super) fn existing_share_group(&self, id: &str) -> Result<&ShareGroup, ApiError> {
        let not_found = || ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found."));
        self.share_group(id)?.ok_or_else(not_found)
    }

    pub(in crate::group) fn is_share_group(&self, id: &str) -> bool {
        self.group(id).is_some_and(|group| matches!(group.membership, Membership::Share(_)))
    }

    /// Applies a share group's record of `__consumer_offsets` (key types 10 to 15).
    pub(in crate::group) fn replay_share_group(&mut self, id: &GroupId, record: &ShareRecord) {
        self.replay_modern_group(id, record.is_tombstone(), |group: &mut ShareGroup| group.replay(record));
    }
}
