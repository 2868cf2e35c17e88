//! Heartbeat, LeaveGroup and session timeouts.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::leave_group_request::MemberIdentity;
use klamm_protocol::messages::leave_group_response::MemberResponse;
use klamm_protocol::messages::{HeartbeatRequest, HeartbeatResponse, LeaveGroupRequest, LeaveGroupResponse};
use klamm_types::RebalanceCause;

use super::group::State;
use super::step::ClassicStep;
use crate::RequestId;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ClassicTimer;
use crate::group::{Caller, GroupResponse, MemberId};

/// From this version on, LeaveGroup can remove several members, each with its own error code.
const VERSION_WITH_MEMBERS: i16 = 3;

impl GroupShard {
    pub(in crate::group) fn heartbeat_classic_group(
        &mut self,
        step: &mut Step<'_>,
        id: RequestId,
        request: &HeartbeatRequest,
    ) {
        let error = self.try_heartbeat(step, request).err().unwrap_or_default();
        let response = HeartbeatResponse { error_code: error.code(), ..HeartbeatResponse::default() };
        step.respond(id, GroupResponse::Heartbeat(response));
    }

    fn try_heartbeat(&mut self, step: &mut Step<'_>, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        if request.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let mut group = self.classic_step(step, &request.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        let instance = request.group_instance_id.as_deref();
        group.group().check_generation(&request.member_id, instance, request.generation_id)?;
        group.renew_session(&request.member_id);
        match group.group().state {
            State::PreparingRebalance { .. } => Err(ErrorCode::RebalanceInProgress),
            State::Empty | State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Restarts the session timeout of a classic group member after a request from it.
    pub(in crate::group) fn renew_classic_session(&mut self, step: &mut Step<'_>, id: &str, member: &str) {
        if let Some(mut group) = self.classic_step(step, id) {
            group.renew_session(member);
        }
    }

    pub(in crate::group) fn leave_classic_group(
        &mut self,
        step: &mut Step<'_>,
        id: RequestId,
        caller: &Caller,
        request: LeaveGroupRequest,
    ) {
        let leaving = if caller.version >= VERSION_WITH_MEMBERS {
            request.members
        } else {
            vec![MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() }]
        };
        let mut response = LeaveGroupResponse::default();
        if request.group_id.is_empty() {
            response.error_code = ErrorCode::InvalidGroupId.code();
        } else {
            let errors = match self.classic_step(step, &request.group_id) {
                Some(mut group) => group.leave(&leaving),
                None => vec![ErrorCode::UnknownMemberId; leaving.len()],
            };
            if caller.version >= VERSION_WITH_MEMBERS {
                response.members = leaving.into_iter().zip(errors).map(member_response).collect();
            } else {
                response.error_code = errors.first().copied().unwrap_or_default().code();
            }
        }
        step.respond(id, GroupResponse::Leave(response));
    }
}

fn member_response((member, error): (MemberIdentity, ErrorCode)) -> MemberResponse {
    MemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: error.code(),
    }
}

impl ClassicStep<'_, '_> {
    /// Restarts a member's session timeout. Does nothing while a request of the member is deferred, since its
    /// response starts the session.
    pub(super) fn renew_session(&mut self, id: &str) {
        let Some((id, member)) = self.group().members.get_key_value(id) else { return };
        if !member.has_deferred_request() {
            let (id, timeout_ms) = (Arc::clone(id), member.session_timeout_ms);
            self.set_timer(ClassicTimer::Session(id), timeout_ms);
        }
    }

    /// Starts the session timeouts of all members.
    pub(super) fn watch_all_members(&mut self) {
        for id in self.group().members.ids(|_| true) {
            self.renew_session(&id);
        }
    }

    /// Removes a member whose session timed out, or a member id that no client has used.
    pub(super) fn on_session_timeout(&mut self, id: &MemberId) {
        if self.group().members.get(id).is_some_and(|member| member.has_deferred_request() && !member.is_new)
        {
            return;
        }
        self.blame(id, RebalanceCause::SessionTimeout, None);
        let lost_member = self.remove_member(id, ErrorCode::UnknownMemberId);
        self.go_on(lost_member);
    }

    /// Continues after removals: rebalances if a member was removed. If only a pending member id was removed,
    /// a rebalance may no longer have to wait.
    pub(super) fn go_on(&mut self, lost_member: bool) {
        if lost_member { self.rebalance() } else { self.maybe_complete_join() }
    }

    /// Handles LeaveGroup. Returns the error code for each member.
    fn leave(&mut self, leaving: &[MemberIdentity]) -> Vec<ErrorCode> {
        let mut lost_member = false;
        let mut errors = Vec::with_capacity(leaving.len());
        for identity in leaving {
            let found = self.find_leaving(identity);
            errors.push(found.as_ref().err().copied().unwrap_or_default());
            if let Ok(id) = found {
                self.blame(&id, RebalanceCause::Left, identity.reason.as_deref());
                lost_member |= self.remove_member(&id, ErrorCode::UnknownMemberId);
            }
        }
        self.go_on(lost_member);
        errors
    }

    fn find_leaving(&self, identity: &MemberIdentity) -> Result<MemberId, ErrorCode> {
        let group = self.group();
        let instance = identity.group_instance_id.as_deref();
        if identity.member_id.is_empty() {
            // An administrator removes a static member by its instance id.
            let found = instance.and_then(|instance| group.members.id_of_instance(instance));
            return found.cloned().ok_or(ErrorCode::UnknownMemberId);
        }
        let id = MemberId::from(identity.member_id.as_str());
        if !group.pending.contains_key(&id) {
            group.check_member(&id, instance)?;
        }
        Ok(id)
    }
}
