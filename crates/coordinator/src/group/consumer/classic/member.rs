//! Members of consumer groups that use the classic protocol. They see the member epoch as their generation,
//! never become leader, and must rejoin to get a new assignment.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::leave_group_request::MemberIdentity;
use klamm_protocol::messages::leave_group_response::MemberResponse;
use klamm_protocol::messages::{
    ConsumerProtocolSubscription, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use klamm_types::RebalanceCause;

use super::embedded::{self, CONSUMER_PROTOCOL_TYPE};
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::heartbeat::{Entry, new_member_id};
use crate::group::consumer::reconciliation::MemberState;
use crate::group::consumer::step::ConsumerStep;
use crate::group::timer::{ConsumerTimer, TimerKey};
use crate::group::{
    Caller, ClassicProtocol, ConsumerMemberValue, CurrentAssignmentValue, GroupResponse, MemberId,
};
use crate::{Context, RequestId};

/// From this version on, a new member first gets a member id, and then joins again with it (KIP-394).
const JOIN_VERSION_WITH_HANDSHAKE: i16 = 4;
/// From this version on, a member must send the protocol that it uses (KIP-559).
const SYNC_VERSION_WITH_PROTOCOL: i16 = 5;
/// From this version on, LeaveGroup can remove several members, each with its own error code.
const LEAVE_VERSION_WITH_MEMBERS: i16 = 3;

impl ConsumerStep<'_, '_> {
    pub(in crate::group) fn join_group(
        &mut self,
        request_id: RequestId,
        caller: &Caller,
        request: JoinGroupRequest,
    ) {
        if let Some(last) = self.last_modern_holder(&request) {
            // The last KIP-848 client has restarted with the classic protocol.
            self.blame(&last, RebalanceCause::Left);
            self.remove_members(&BTreeSet::from([last]));
        }
        match self.group() {
            None => return self.shard.join_classic_group(self.step, request_id, caller, request),
            Some(consumer) if consumer.is_empty() => {
                return self.join_emptied_group(request_id, caller, request);
            }
            Some(_) => {}
        }
        let response = self.try_join(caller, &request).unwrap_or_else(|error| {
            let member_id = request.member_id.clone();
            JoinGroupResponse { error_code: error.code(), member_id, ..JoinGroupResponse::default() }
        });
        self.step.respond(request_id, GroupResponse::Join(response));
    }

    /// Returns the static member that the client replaces, if all other members use the classic protocol.
    fn last_modern_holder(&self, request: &JoinGroupRequest) -> Option<MemberId> {
        let group = self.group().filter(|_| request.member_id.is_empty())?;
        let holder = group.instances.get(request.group_instance_id.as_deref()?)?;
        let is_modern = group.members.get(holder).is_some_and(|member| member.classic.is_none());
        let is_last = group.subscriptions.classic_members() + 1 == group.members.len();
        (is_modern && is_last && self.shard.config.downgrades).then(|| Arc::clone(holder))
    }

    /// Converts a consumer group without members to a classic group, unless the client cannot join that.
    fn join_emptied_group(&mut self, request_id: RequestId, caller: &Caller, request: JoinGroupRequest) {
        let (before, written) = (self.shard.clone(), self.step.effects.records.len());
        for record in self.group().map(|consumer| consumer.tombstones(self.id)).unwrap_or_default() {
            self.write(record);
        }
        self.shard.join_classic_group(self.step, request_id, caller, request);
        if self.shard.classic_group(self.id).is_none() {
            *self.shard = before;
            self.step.effects.records.truncate(written);
        }
    }

    fn try_join(
        &mut self,
        caller: &Caller,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let session_timeouts =
            self.shard.config.session_timeout_min_ms..=self.shard.config.session_timeout_max_ms;
        if !session_timeouts.contains(&request.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let group = self.group().cloned().unwrap_or_default();
        let instance = request.group_instance_id.as_deref();
        let size_max = self.shard.config.consumer_size_max;
        group.check_size(&request.member_id, instance, size_max).map_err(|error| error.code)?;
        let subscription = self.check_classic_protocols(&group, request)?;
        let handshakes = caller.version >= JOIN_VERSION_WITH_HANDSHAKE && instance.is_none();
        if handshakes && request.member_id.is_empty() {
            let member_id = new_member_id(self.step.context).to_string();
            let error_code = ErrorCode::MemberIdRequired.code();
            return Ok(JoinGroupResponse { error_code, member_id, ..JoinGroupResponse::default() });
        }
        let entry = group.admit_classic(self.step.context, &request.member_id, instance)?;

        let owned = subscription.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
        let owned = embedded::partitions(&self.step.context.image, owned);
        let old = group.members.get(entry.replaces.as_ref().unwrap_or(&entry.member));
        let new = classic_subscription(old.map(AsRef::as_ref), caller, request, subscription);
        let (session_timeout, rebalance_timeout) = (request.session_timeout_ms, new.rebalance_timeout_ms);
        let changed = self.write_subscription(&entry, new, caller);
        let assignment = self.reconcile(&entry.member, Some(&owned), changed).after;
        self.cancel_timers(&entry.member);
        self.set_timer(ConsumerTimer::Session(Arc::clone(&entry.member)), session_timeout);
        self.set_timer(ConsumerTimer::Sync(Arc::clone(&entry.member)), rebalance_timeout);
        Ok(JoinGroupResponse {
            member_id: entry.member.to_string(),
            generation_id: assignment.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
            protocol_name: request.protocols.first().map(|protocol| protocol.name.clone()),
            ..JoinGroupResponse::default()
        })
    }

    /// Returns the client's subscription. The client must be a consumer and share a protocol with all other
    /// classic members, since the group may be downgraded to a classic group.
    fn check_classic_protocols(
        &self,
        group: &ConsumerGroup,
        request: &JoinGroupRequest,
    ) -> Result<ConsumerProtocolSubscription, ErrorCode> {
        let itself = group.members.get(request.member_id.as_str());
        let converts = self.shard.config.upgrades || self.shard.config.downgrades;
        let shared = |name: &str| group.subscriptions.others_support(name, itself.map(AsRef::as_ref));
        let fits = request.protocol_type == CONSUMER_PROTOCOL_TYPE
            && (converts || itself.is_some())
            && request.protocols.iter().any(|protocol| shared(&protocol.name));
        // A consumer sends the same subscription with all its protocols.
        let first = request.protocols.first().filter(|_| fits).ok_or(ErrorCode::InconsistentGroupProtocol)?;
        embedded::read_subscription(&first.metadata).map_err(|_| ErrorCode::InconsistentGroupProtocol)
    }

    pub(in crate::group) fn sync_group(
        &mut self,
        request_id: RequestId,
        caller: &Caller,
        request: &SyncGroupRequest,
    ) {
        let response = self.try_sync(caller, request).unwrap_or_else(|error| SyncGroupResponse {
            error_code: error.code(),
            ..SyncGroupResponse::default()
        });
        self.step.respond(request_id, GroupResponse::Sync(response));
    }

    fn try_sync(
        &mut self,
        caller: &Caller,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let named = request.protocol_type.is_some() && request.protocol_name.is_some();
        if caller.version >= SYNC_VERSION_WITH_PROTOCOL && !named {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let group = self.group().cloned().unwrap_or_default();
        let instance = request.group_instance_id.as_deref();
        let (member, classic) = group.classic_member(&request.member_id, instance, request.generation_id)?;
        let (protocol, subscription) =
            classic.protocols.first().ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let differs = |named: &Option<String>, ours: &str| named.as_ref().is_some_and(|named| named != ours);
        if differs(&request.protocol_type, CONSUMER_PROTOCOL_TYPE)
            || differs(&request.protocol_name, protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let assignment = group.assignment(&member);
        let revokes = assignment.state == MemberState::Unrevoked.code();
        let is_outdated = group.assignment_epoch() > assignment.epoch && !revokes;
        if is_outdated {
            self.expect_join(&member);
            return Err(ErrorCode::RebalanceInProgress);
        }
        self.shard
            .timers
            .cancel(&TimerKey::Consumer(Arc::clone(self.id), ConsumerTimer::Sync(Arc::clone(&member))));
        self.start_session(&member);
        let partitions = assignment.assigned.keys().filter(|_| !is_outdated);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: embedded::write_assignment(&self.step.context.image, subscription, partitions),
            ..SyncGroupResponse::default()
        })
    }

    /// Handles Heartbeat for a consumer group.
    pub(in crate::group) fn classic_heartbeat(&mut self, request_id: RequestId, request: &HeartbeatRequest) {
        let error_code = self.try_classic_heartbeat(request).err().unwrap_or_default().code();
        self.step.respond(
            request_id,
            GroupResponse::Heartbeat(HeartbeatResponse { error_code, ..Default::default() }),
        );
    }

    fn try_classic_heartbeat(&mut self, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        let group = self.group().ok_or(ErrorCode::UnknownMemberId)?;
        let instance = request.group_instance_id.as_deref();
        let (member, _) = group.classic_member(&request.member_id, instance, request.generation_id)?;
        self.start_session(&member);
        // If there are only classic members, no other request checks for changed topics.
        if self.update_group(false, None) {
            self.note_epoch(None, false);
        }
        if self.group().is_some_and(|group| group.should_rejoin(&member)) {
            self.expect_join(&member);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Starts the timeout within which the member must rejoin. Further heartbeats do not extend it.
    fn expect_join(&mut self, member: &MemberId) {
        let timer = ConsumerTimer::Join(Arc::clone(member));
        if self.shard.timers.deadline(&TimerKey::Consumer(Arc::clone(self.id), timer.clone())).is_none() {
            let subscription = self.group().and_then(|group| group.members.get(member));
            let timeout = subscription.map_or(0, |subscription| subscription.rebalance_timeout_ms);
            self.set_timer(timer, timeout);
        }
    }

    pub(in crate::group) fn leave_group(
        &mut self,
        request_id: RequestId,
        caller: &Caller,
        request: &LeaveGroupRequest,
    ) {
        let group = self.group().cloned().unwrap_or_default();
        let (mut leaving, mut response) = (BTreeSet::new(), LeaveGroupResponse::default());
        let mut leave = |member: &str, instance: Option<&str>| {
            let found = match instance.filter(|_| member.is_empty()) {
                // An administrator removes a static member by its instance id.
                Some(instance) => group.instances.get(instance).cloned().ok_or(ErrorCode::UnknownMemberId),
                None => group.identify(member, instance).map_err(|error| error.code),
            };
            let error = found.as_ref().err().copied().unwrap_or_default();
            leaving.extend(found);
            error.code()
        };
        if caller.version >= LEAVE_VERSION_WITH_MEMBERS {
            let answer = |member: &MemberIdentity| MemberResponse {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: leave(&member.member_id, member.group_instance_id.as_deref()),
            };
            response.members = request.members.iter().map(answer).collect();
        } else {
            response.error_code = leave(&request.member_id, None);
        }
        for member in &leaving {
            self.blame(member, RebalanceCause::Left);
        }
        self.remove_members(&leaving);
        self.step.respond(request_id, GroupResponse::Leave(response));
    }
}

impl ConsumerGroup {
    /// Determines the member that joins with the classic protocol.
    fn admit_classic(
        &self,
        context: &Context,
        member: &str,
        instance: Option<&str>,
    ) -> Result<Entry, ErrorCode> {
        match instance {
            // The client received this member id earlier, or was a member before.
            None if !member.is_empty() => Ok(Entry { member: member.into(), replaces: None }),
            Some(_) if !member.is_empty() => {
                let member = self.identify(member, instance).map_err(|error| error.code)?;
                Ok(Entry { member, replaces: None })
            }
            _ => {
                let replaces = instance.and_then(|instance| self.instances.get(instance)).cloned();
                Ok(Entry { member: new_member_id(context), replaces })
            }
        }
    }

    /// Returns the member of a classic request. It must use the classic protocol and be in this generation.
    fn classic_member(
        &self,
        member: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(MemberId, &ClassicProtocol), ErrorCode> {
        let id = self.identify(member, instance).map_err(|error| error.code)?;
        let classic = self.members.get(&id).and_then(|member| member.classic.as_ref());
        let classic = classic.ok_or(ErrorCode::UnknownMemberId)?;
        if self.assignment(&id).epoch == generation {
            Ok((id, classic))
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    /// Whether a classic member should rejoin: there is a new target, the member has to revoke partitions, or
    /// all partitions that it waits for are free.
    fn should_rejoin(&self, member: &MemberId) -> bool {
        let assignment = self.assignment(member);
        let waits = |assignment: &CurrentAssignmentValue| {
            let target = self.targets.get(member).cloned().unwrap_or_default();
            let mut target =
                target.iter().flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)));
            target.any(|partition| {
                let owner = self.owners.get(&partition);
                !assignment.assigned.contains_key(&partition) && owner.is_some_and(|owner| owner != member)
            })
        };
        assignment.epoch < self.assignment_epoch()
            || match MemberState::from_code(assignment.state) {
                MemberState::Stable => false,
                MemberState::Unrevoked | MemberState::Unknown => true,
                MemberState::Unreleased => !waits(&assignment),
            }
    }
}

fn classic_subscription(
    old: Option<&ConsumerMemberValue>,
    caller: &Caller,
    request: &JoinGroupRequest,
    subscription: ConsumerProtocolSubscription,
) -> ConsumerMemberValue {
    let protocols =
        request.protocols.iter().map(|protocol| (protocol.name.clone(), protocol.metadata.clone()));
    let topics: BTreeSet<String> = subscription.topics.into_iter().collect();
    // Version 0 has no rebalance timeout.
    let has_rebalance_timeout = request.rebalance_timeout_ms >= 0;
    ConsumerMemberValue {
        instance: request.group_instance_id.as_deref().map(Into::into).or_else(|| old?.instance.clone()),
        rack: subscription.rack_id.or_else(|| old?.rack.clone()),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics: topics.into_iter().collect(),
        regex: None,
        rebalance_timeout_ms: if has_rebalance_timeout {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        assignor: old.and_then(|old| old.assignor.clone()),
        classic: Some(ClassicProtocol {
            session_timeout_ms: request.session_timeout_ms,
            protocols: protocols.collect(),
        }),
    }
}
