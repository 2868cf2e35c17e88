//! SyncGroup.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use klamm_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::group::{ClassicGroup, State};
use super::members::DeferredRequest;
use super::step::ClassicStep;
use crate::RequestId;
use crate::collect::CollectSmall as _;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ClassicTimer;
use crate::group::{Caller, GroupResponse, MemberId};

/// From this version on, a member must send the protocol that it uses (KIP-559).
const VERSION_WITH_PROTOCOL: i16 = 5;

impl GroupShard {
    pub(in crate::group) fn sync_classic_group(
        &mut self,
        step: &mut Step<'_>,
        id: RequestId,
        caller: &Caller,
        request: SyncGroupRequest,
    ) {
        let deferred = DeferredRequest { id, version: caller.version };
        let outcome = match self.classic_step(step, &request.group_id) {
            _ if request.group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
            _ if lacks_protocol(caller, &request) => Err(ErrorCode::InconsistentGroupProtocol),
            Some(mut group) => group.sync(deferred, caller, request),
            None => Err(ErrorCode::UnknownMemberId),
        };
        if let Err(error) = outcome {
            let response = SyncGroupResponse { error_code: error.code(), ..SyncGroupResponse::default() };
            step.respond(id, GroupResponse::Sync(response));
        }
    }
}

fn lacks_protocol(caller: &Caller, request: &SyncGroupRequest) -> bool {
    let is_named = request.protocol_type.is_some() && request.protocol_name.is_some();
    caller.version >= VERSION_WITH_PROTOCOL && !is_named
}

impl ClassicGroup {
    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        let instance = request.group_instance_id.as_deref();
        self.check_generation(&request.member_id, instance, request.generation_id)?;
        let differs = |named: Option<&str>, ours: &str| named.is_some_and(|named| named != ours);
        if differs(request.protocol_type.as_deref(), &self.protocol_type)
            || differs(request.protocol_name.as_deref(), self.protocol().unwrap_or_default())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }
}

impl ClassicStep<'_, '_> {
    fn sync(
        &mut self,
        deferred: DeferredRequest,
        caller: &Caller,
        request: SyncGroupRequest,
    ) -> Result<(), ErrorCode> {
        self.group().check_sync(&request)?;
        let state = self.group().state;
        if matches!(state, State::Empty | State::PreparingRebalance { .. }) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        let member = MemberId::from(request.member_id.as_str());
        if caller.keeps_positions
            && self.group().has_consumers()
            && let Some(rejoin) = self.shard.rejoins.get_mut(&self.id)
        {
            rejoin.resets.entry(member.clone()).or_default();
        }
        let earlier = self.group_mut().members.change(&member, |member| {
            member.is_synced = true;
            member.sync.replace(deferred)
        });
        if let Some(earlier) = earlier.flatten() {
            self.reject_sync(earlier, ErrorCode::RebalanceInProgress);
        }
        if state == State::Stable {
            self.answer_sync(&member, Ok(()));
        } else if self.group().leader.as_ref() == Some(&member) {
            self.assign(request.assignments);
        }
        if self.group().members.are_synced() {
            self.cancel_timer(ClassicTimer::Sync);
        }
        Ok(())
    }

    /// Stores the leader's assignments and sends them to the members. Members without one get an empty
    /// assignment.
    fn assign(&mut self, assignments: Vec<SyncGroupRequestAssignment>) {
        let mut assignments: BTreeMap<String, Bytes> =
            assignments.into_iter().map(|given| (given.member_id, given.assignment)).collect_small();
        let members = self.group().members.ids(|_| true);
        for id in &members {
            let assignment = assignments.remove(id.as_ref()).unwrap_or_default();
            self.group_mut().members.change(id, |member| member.assignment = assignment);
        }
        self.enter(State::Stable);
        self.store();
        for id in &members {
            self.answer_sync(id, Ok(()));
        }
    }
}
