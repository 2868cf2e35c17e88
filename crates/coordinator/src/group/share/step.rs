//! A step that changes one share group: access to the group, its settings, timers and records.

use std::sync::Arc;

use super::config::ShareGroupConfig;
use super::group::ShareGroup;
use super::record::ShareRecord;
use super::request::{ShareRequest, ShareResponse};
use crate::RequestId;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::{ShareTimer, TimerKey};
use crate::group::{GroupId, GroupRecord, GroupResponse, MemberId};

/// A step for the group `id`, which may not exist yet or may have another type.
pub(in crate::group) struct ShareStep<'s, 'c> {
    pub(super) shard: &'s mut GroupShard,
    pub(super) step: &'s mut Step<'c>,
    pub(super) id: &'s GroupId,
}

impl<'s, 'c> ShareStep<'s, 'c> {
    pub(in crate::group) fn new(shard: &'s mut GroupShard, step: &'s mut Step<'c>, id: &'s GroupId) -> Self {
        Self { shard, step, id }
    }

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

    /// A copy of the group, which shares its memory. A group that does not exist is empty.
    pub(super) fn group(&self) -> ShareGroup {
        self.shard.share_group(self.id).ok().flatten().cloned().unwrap_or_default()
    }

    /// Changes the part of the group that is not stored, if the group exists.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut ShareGroup)) {
        if let Some(group) = self.shard.group_mut(self.id)
            && let Membership::Share(group) = &mut group.membership
        {
            change(group);
        }
    }

    pub(super) fn write(&mut self, record: ShareRecord) {
        self.shard.write(self.step, GroupRecord::Share { group: Arc::clone(self.id), record });
    }

    pub(super) fn settings(&self) -> ShareGroupConfig {
        self.shard.config.share.for_group(self.id, &self.step.context.image)
    }

    /// Restarts the session timeout of a member.
    pub(super) fn start_session(&mut self, member: &MemberId) {
        self.set_timer(ShareTimer::Session(Arc::clone(member)), self.settings().session_timeout_ms);
    }

    pub(super) fn set_timer(&mut self, timer: ShareTimer, timeout_ms: i32) {
        let deadline = self.step.context.now.plus_millis(i64::from(timeout_ms));
        self.shard.timers.set(TimerKey::Share(Arc::clone(self.id), timer), deadline);
    }

    pub(super) fn cancel_timer(&mut self, timer: ShareTimer) {
        self.shard.timers.cancel(&TimerKey::Share(Arc::clone(self.id), timer));
    }
}
