//! The steps of a rebalance, up to the next generation.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::join_group_response::JoinGroupResponseMember;
use klamm_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use klamm_types::RebalanceCause;

use super::group::{ClassicGroup, FENCED_PROTOCOL, InitialDelay, State};
use super::members::{DeferredRequest, Member};
use super::step::ClassicStep;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ClassicTimer;
use crate::group::{GroupResponse, MemberId};

/// How long a group waits for members that it has fenced. Clients send a heartbeat every 3 seconds by default.
const FENCED_DELAY_MS: i32 = 4_000;
/// How long it waits if none of them joins. This is the default session timeout of Java and librdkafka.
const FENCED_WAIT_MAX_MS: i64 = 45_000;
/// Version 0 of a consumer's assignment, without topics and user data.
const EMPTY_ASSIGNMENT: &[u8] = &[0; 10];

impl GroupShard {
    /// Removes all members of the classic group `id`, and waits for them to join again.
    ///
    /// Meanwhile the group is not empty, so it takes no commit without a member id. aiokafka sends one with
    /// its old positions (`_on_join_prepare` in `group_coordinator.py`). The next coordinator waits too.
    pub(in crate::group) fn fence_classic_members(&mut self, step: &mut Step<'_>, id: &str) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        for member in group.group().members.ids(|_| true) {
            group.remove_member(&member, ErrorCode::UnknownMemberId);
        }
        group.cancel_timer(ClassicTimer::Sync);
        let live = group.group_mut();
        live.generation = live.generation.checked_add(1).unwrap_or(1);
        live.protocol = Some(FENCED_PROTOCOL.into());
        group.store();
        group.await_fenced_members();
    }

    pub(in crate::group) fn rebalance_stable_group(&mut self, step: &mut Step<'_>, id: &str) {
        if let Some(mut group) = self.classic_step(step, id).filter(|one| one.group().state == State::Stable)
        {
            group.shard.note_rebalance(group.step, &group.id, RebalanceCause::Undelete, None);
            group.rebalance();
        }
    }
}

impl ClassicStep<'_, '_> {
    pub(super) fn await_fenced_members(&mut self) {
        self.group_mut().protocol = None;
        let initial_delay = Some(InitialDelay { remaining_ms: 0, has_grown: false });
        self.enter(State::PreparingRebalance { initial_delay });
        self.set_timer(ClassicTimer::Join, FENCED_DELAY_MS);
    }

    /// Starts a rebalance. If the group is already waiting for members, checks whether all have joined.
    pub(super) fn rebalance(&mut self) {
        match self.group().state {
            State::PreparingRebalance { .. } => self.maybe_complete_join(),
            State::Empty => {
                let delay_ms = self.shard.config.initial_rebalance_delay_ms;
                let remaining_ms = (self.group().rebalance_timeout_ms() - delay_ms).max(0);
                let initial_delay = Some(InitialDelay { remaining_ms, has_grown: false });
                self.enter(State::PreparingRebalance { initial_delay });
                self.set_timer(ClassicTimer::Join, delay_ms);
            }
            State::CompletingRebalance | State::Stable => {
                for member in self.group().members.ids(|member| member.sync.is_some()) {
                    self.answer_sync(&member, Err(ErrorCode::RebalanceInProgress));
                }
                self.cancel_timer(ClassicTimer::Sync);
                self.enter(State::PreparingRebalance { initial_delay: None });
                self.set_timer(ClassicTimer::Join, self.group().rebalance_timeout_ms());
                self.maybe_complete_join();
            }
        }
    }

    pub(super) fn enter(&mut self, state: State) {
        let wall = self.step.context.wall;
        let group = self.group_mut();
        group.state = state;
        group.state_time = Some(wall);
    }

    /// Starts the next generation if all members have joined. The initial delay is never shortened.
    pub(super) fn maybe_complete_join(&mut self) {
        let group = self.group();
        let all_joined = group.members.joining() == group.members.len() && group.awaited.is_empty();
        if group.state == (State::PreparingRebalance { initial_delay: None }) && all_joined {
            self.complete_join();
        }
    }

    pub(super) fn on_join_timeout(&mut self) {
        let State::PreparingRebalance { initial_delay } = self.group().state else { return };
        let waited_ms = self.group().state_time.map(|since| self.step.context.wall.millis_since(since));
        if self.group().awaits_fenced_members()
            && waited_ms.is_some_and(|ms| (0..FENCED_WAIT_MAX_MS).contains(&ms))
        {
            return self.set_timer(ClassicTimer::Join, FENCED_DELAY_MS);
        }
        match initial_delay {
            Some(delay) if delay.has_grown && delay.remaining_ms > 0 => {
                let delay_ms = self.shard.config.initial_rebalance_delay_ms.min(delay.remaining_ms);
                let remaining_ms = delay.remaining_ms - delay_ms;
                let initial_delay = Some(InitialDelay { remaining_ms, has_grown: false });
                self.group_mut().state = State::PreparingRebalance { initial_delay };
                self.set_timer(ClassicTimer::Join, delay_ms);
            }
            Some(_) | None => self.complete_join(),
        }
    }

    /// Starts the next generation with the members that have joined, and with static members that have not.
    fn complete_join(&mut self) {
        self.cancel_timer(ClassicTimer::Join);
        for absent in self.group().members.ids(|member| member.join.is_none() && member.instance.is_none()) {
            self.blame(&absent, RebalanceCause::RebalanceTimeout, None);
            self.remove_member(&absent, ErrorCode::UnknownMemberId);
        }
        let group = self.group();
        if group.members.is_empty() {
            return self.become_empty();
        }
        let leader_joined = |id: &MemberId| group.members.get(id).is_some_and(|member| member.join.is_some());
        let leader = group.leader.clone().filter(leader_joined).or_else(|| {
            let mut joined = group.members.iter().filter(|(_, member)| member.join.is_some());
            joined.next().map(|(id, _)| Arc::clone(id))
        });
        if leader.is_none() {
            // Only static members are left, and none has rejoined. Keep waiting; their session timeouts limit
            // this.
            let again_ms = group.rebalance_timeout_ms();
            return self.set_timer(ClassicTimer::Join, again_ms);
        }
        self.start_generation(leader);
    }

    fn start_generation(&mut self, leader: Option<MemberId>) {
        let group = self.group_mut();
        group.leader = leader;
        group.generation = group.generation.checked_add(1).unwrap_or(1);
        group.protocol = group.members.choose_protocol();
        assert!(group.protocol.is_some(), "all members of a group support a common protocol");
        self.enter(State::CompletingRebalance);
        for member in self.group().members.ids(|_| true) {
            self.group_mut().members.change(&member, |member| member.is_synced = false);
            self.answer_join(&member, |group| group.current_generation(&member));
        }
        self.set_timer(ClassicTimer::Sync, self.group().rebalance_timeout_ms());
    }

    fn become_empty(&mut self) {
        let group = self.group_mut();
        group.generation = group.generation.checked_add(1).unwrap_or(1);
        group.protocol = None;
        group.leader = None;
        self.enter(State::Empty);
        self.store();
    }

    /// Removes members that did not send SyncGroup in time.
    pub(super) fn on_sync_timeout(&mut self) {
        let silent = self.group().members.ids(|member| !member.is_synced);
        if silent.is_empty() || !matches!(self.group().state, State::CompletingRebalance | State::Stable) {
            return;
        }
        for member in silent {
            self.blame(&member, RebalanceCause::RebalanceTimeout, None);
            self.remove_member(&member, ErrorCode::UnknownMemberId);
        }
        self.rebalance();
    }

    /// Stops waiting for a client that may never have received its member id.
    pub(super) fn on_handshake_timeout(&mut self, member: &MemberId) {
        self.group_mut().awaited.remove(member);
        self.maybe_complete_join();
    }

    /// Removes a member or a pending member id. Returns whether it was a member. Its deferred requests get
    /// `error`.
    pub(super) fn remove_member(&mut self, id: &MemberId, error: ErrorCode) -> bool {
        self.cancel_timer(ClassicTimer::Session(Arc::clone(id)));
        self.cancel_timer(ClassicTimer::Handshake(Arc::clone(id)));
        let group = self.group_mut();
        group.pending.remove(id);
        group.awaited.remove(id);
        let Some(removed) = group.members.remove(id) else { return false };
        if group.leader.as_ref() == Some(id) {
            group.leader = None;
        }
        if let Some(join) = removed.join {
            self.reject_join(join, id, error);
        }
        if let Some(sync) = removed.sync {
            self.reject_sync(sync, error);
        }
        true
    }

    /// Responds to the deferred JoinGroup of `member`, if there is one, and starts the member's session.
    pub(super) fn answer_join(
        &mut self,
        member: &MemberId,
        response: impl FnOnce(&ClassicGroup) -> JoinGroupResponse,
    ) {
        let take = |member: &mut Member| {
            let join = member.join.take();
            member.is_new &= join.is_none();
            join
        };
        if let Some(join) = self.group_mut().members.change(member, take).flatten() {
            let response = response(self.group());
            self.step.respond(join.id, GroupResponse::Join(response));
            self.renew_session(member);
        }
    }

    pub(super) fn reject_join(&mut self, join: DeferredRequest, member: &str, error: ErrorCode) {
        let response = JoinGroupResponse {
            error_code: error.code(),
            member_id: member.to_owned(),
            ..JoinGroupResponse::default()
        };
        self.step.respond(join.id, GroupResponse::Join(response));
    }

    /// Responds to the deferred SyncGroup of `member`, if there is one, and starts the member's session.
    pub(super) fn answer_sync(&mut self, member: &MemberId, outcome: Result<(), ErrorCode>) {
        let deferred = self.group_mut().members.change(member, |member| member.sync.take()).flatten();
        let Some(sync) = deferred else { return };
        match outcome {
            Ok(()) => {
                let mut response = self.group().assignment_of(member);
                if let Some(rejoin) = self.shard.rejoins.get_mut(&self.id)
                    && let Some(is_reset @ false) = rejoin.resets.get_mut(member)
                {
                    *is_reset = true;
                    rejoin.needs_rebalance = true;
                    response.assignment = EMPTY_ASSIGNMENT.into();
                }
                self.step.respond(sync.id, GroupResponse::Sync(response));
            }
            Err(error) => self.reject_sync(sync, error),
        }
        self.renew_session(member);
    }

    pub(super) fn reject_sync(&mut self, sync: DeferredRequest, error: ErrorCode) {
        let response = SyncGroupResponse { error_code: error.code(), ..SyncGroupResponse::default() };
        self.step.respond(sync.id, GroupResponse::Sync(response));
    }
}

impl ClassicGroup {
    /// The JoinGroup response for `member` in the current generation. Only the leader gets the list of
    /// members.
    pub(super) fn current_generation(&self, member: &str) -> JoinGroupResponse {
        let is_leader = self.leader.as_deref() == Some(member);
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: Some(self.protocol_type.to_string()),
            protocol_name: Some(self.protocol.as_deref().unwrap_or_default().to_owned()),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: member.to_owned(),
            members: if is_leader { self.members_for_leader() } else { Vec::new() },
            ..JoinGroupResponse::default()
        }
    }

    fn members_for_leader(&self) -> Vec<JoinGroupResponseMember> {
        let members = self.members.iter().map(|(id, member)| JoinGroupResponseMember {
            member_id: id.to_string(),
            group_instance_id: member.instance.as_deref().map(str::to_owned),
            metadata: member.subscription(self.protocol()),
        });
        members.collect()
    }

    /// The SyncGroup response for `member` in a stable group.
    pub(super) fn assignment_of(&self, member: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: Some(self.protocol_type.to_string()),
            protocol_name: self.protocol.as_deref().map(str::to_owned),
            assignment: self.members.get(member).map(|member| member.assignment.clone()).unwrap_or_default(),
            ..SyncGroupResponse::default()
        }
    }
}
