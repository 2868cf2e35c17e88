//! JoinGroup.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use klamm_types::RebalanceCause;

use super::group::{ClassicGroup, State};
use super::members::{DeferredRequest, Member, Protocols};
use super::step::ClassicStep;
use super::subscription;
use crate::RequestId;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ClassicTimer;
use crate::group::{Caller, ClassicGroupValue, GroupId, GroupRecord, GroupResponse, MemberId};

/// How long the first JoinGroup of a member may be deferred. The client does not know its member id yet. If
/// it gives up and retries, its first member would otherwise stay in the group forever.
const NEW_MEMBER_TIMEOUT_MS: i32 = 300_000;

/// How long a rebalance waits for a client to join with the member id that it received. Clients do this at
/// once. If the response was lost, the client requests another member id and never uses the first one.
const HANDSHAKE_TIMEOUT_MS: i32 = 3_000;

/// From this version on, a new member first gets a member id, and then joins again with it (KIP-394).
const VERSION_WITH_HANDSHAKE: i16 = 4;
/// From this version on, the response can make a static leader skip the assignment (KIP-814).
const VERSION_WITH_SKIP_ASSIGNMENT: i16 = 9;

/// The maximum size of all subscriptions in a JoinGroup, with the names of their protocols. They stay in
/// memory until the member's session ends, which may take half an hour.
const SUBSCRIPTIONS_BYTES_MAX: usize = 8 << 20;

/// The maximum length of the client or instance id in a member id. Member ids must fit into a protocol
/// string.
const MEMBER_ID_PREFIX_LEN_MAX: usize = 255;

/// The client's data in a JoinGroup request.
struct Joiner {
    request: DeferredRequest,
    /// The member id, or empty if the client has none yet.
    member: MemberId,
    instance: Option<Arc<str>>,
    client_id: Arc<str>,
    client_host: Arc<str>,
    rebalance_timeout_ms: i32,
    session_timeout_ms: i32,
    protocol_type: Arc<str>,
    protocols: Protocols,
    reason: Option<String>,
}

impl Joiner {
    fn new(id: RequestId, caller: &Caller, request: JoinGroupRequest) -> Self {
        let mut names = BTreeSet::new();
        let protocols = request.protocols.into_iter().filter_map(|protocol| {
            let name: Arc<str> = protocol.name.into();
            names.insert(Arc::clone(&name)).then_some((name, protocol.metadata))
        });
        let protocols: Protocols = protocols.collect();
        // Version 0 has no rebalance timeout.
        let has_rebalance_timeout = request.rebalance_timeout_ms >= 0;
        Self {
            request: DeferredRequest { id, version: caller.version },
            reason: request.reason,
            member: request.member_id.into(),
            instance: request.group_instance_id.map(Arc::from),
            client_id: caller.client_id.as_str().into(),
            client_host: caller.client_host.as_str().into(),
            rebalance_timeout_ms: if has_rebalance_timeout {
                request.rebalance_timeout_ms
            } else {
                request.session_timeout_ms
            },
            session_timeout_ms: request.session_timeout_ms,
            protocol_type: request.protocol_type.into(),
            protocols,
        }
    }

    fn new_member_id(&self, random: u128) -> MemberId {
        let prefix = self.instance.as_ref().unwrap_or(&self.client_id);
        let prefix = &prefix[..prefix.floor_char_boundary(MEMBER_ID_PREFIX_LEN_MAX)];
        let [a, b, c, d, e] =
            [(random >> 96, 8), (random >> 80, 4), (random >> 64, 4), (random >> 48, 4), (random, 12)]
                .map(|(bits, digits)| format!("{:0digits$x}", bits & ((1 << (4 * digits)) - 1)));
        format!("{prefix}-{a}-{b}-{c}-{d}-{e}").into()
    }

    fn into_member(self) -> Member {
        Member {
            instance: self.instance,
            client_id: self.client_id,
            client_host: self.client_host,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            session_timeout_ms: self.session_timeout_ms,
            protocols: self.protocols,
            assignment: Bytes::new(),
            is_new: true,
            is_synced: false,
            join: Some(self.request),
            sync: None,
        }
    }
}

impl GroupShard {
    pub(in crate::group) fn join_classic_group(
        &mut self,
        step: &mut Step<'_>,
        id: RequestId,
        caller: &Caller,
        request: JoinGroupRequest,
    ) {
        let group = GroupId::from(request.group_id.as_str());
        let member_id = request.member_id.clone();
        if let Err(error) = self.try_join(step, &group, Joiner::new(id, caller, request)) {
            let response =
                JoinGroupResponse { error_code: error.code(), member_id, ..JoinGroupResponse::default() };
            step.respond(id, GroupResponse::Join(response));
        }
    }

    fn try_join(&mut self, step: &mut Step<'_>, id: &GroupId, joiner: Joiner) -> Result<(), ErrorCode> {
        let session_timeouts = self.config.session_timeout_min_ms..=self.config.session_timeout_max_ms;
        if id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if !session_timeouts.contains(&joiner.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let sizes = joiner.protocols.iter().map(|(name, subscription)| name.len() + subscription.len());
        if sizes.sum::<usize>() > SUBSCRIPTIONS_BYTES_MAX {
            return Err(ErrorCode::UnknownServerError);
        }
        if self.is_share_group(id) || self.streams_group(id).is_some_and(|group| !group.is_empty()) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if self.classic_group(id).is_none() {
            if !joiner.member.is_empty() {
                return Err(ErrorCode::UnknownMemberId);
            }
            if !ClassicGroup::default().accepts_protocols(&joiner) {
                return Err(ErrorCode::InconsistentGroupProtocol);
            }
            // An empty Streams group becomes a classic group, and keeps its offsets.
            self.delete_membership(step, id);
            let state_time = step.context.wall.0;
            let value = Some(Arc::new(ClassicGroupValue { state_time, ..ClassicGroupValue::default() }));
            self.write(step, GroupRecord::ClassicGroup { group: Arc::clone(id), value });
        }
        let mut group = self.classic_step(step, id).expect("the group exists or was just created");
        group.join(joiner)
    }
}

impl ClassicGroup {
    /// The existing member with the member id of `joiner` or, if it has none, with its instance id.
    fn member_of(&self, joiner: &Joiner) -> Option<(&MemberId, &Member)> {
        let by_instance = || self.members.id_of_instance(joiner.instance.as_deref()?);
        let known = if joiner.member.is_empty() { by_instance() } else { Some(&joiner.member) };
        self.members.get_key_value(known?)
    }

    /// Whether `joiner` may join without exceeding `size_max`.
    fn has_room_for(&self, joiner: &Joiner, size_max: usize) -> bool {
        let known = self.member_of(joiner).map(|(_, member)| member);
        match self.state {
            State::Empty => true,
            // Accept members in the order in which they join, whether known or not. This way a group above
            // the limit shrinks.
            State::PreparingRebalance { .. } => {
                let is_joining = known.is_some_and(|member| member.join.is_some());
                let counted = usize::from(known.is_some_and(|member| member.instance.is_some()));
                is_joining || self.members.joining() + self.members.absent_static() - counted < size_max
            }
            State::CompletingRebalance | State::Stable => known.is_some() || self.members.len() < size_max,
        }
    }

    /// Whether all other members support one of the joiner's protocols.
    fn accepts_protocols(&self, joiner: &Joiner) -> bool {
        let itself = self.member_of(joiner).map(|(id, _)| id.as_ref());
        if self.members.len() == usize::from(itself.is_some()) {
            return !joiner.protocol_type.is_empty() && !joiner.protocols.is_empty();
        }
        joiner.protocol_type == self.protocol_type
            && self.members.others_support_any(&joiner.protocols, itself)
    }
}

impl ClassicStep<'_, '_> {
    fn join(&mut self, joiner: Joiner) -> Result<(), ErrorCode> {
        if !self.group().has_room_for(&joiner, self.shard.config.classic_size_max) {
            let known = self.group().member_of(&joiner).map(|(id, _)| Arc::clone(id));
            let member = known.unwrap_or(joiner.member);
            self.blame(&member, RebalanceCause::GroupFull, None);
            let lost_member = self.remove_member(&member, ErrorCode::UnknownMemberId);
            self.go_on(lost_member);
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if !self.group().accepts_protocols(&joiner) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if joiner.member.is_empty() {
            self.join_without_id(joiner);
            return Ok(());
        }
        self.join_with_id(joiner)
    }

    fn join_without_id(&mut self, joiner: Joiner) {
        let new_id = joiner.new_member_id(self.step.context.random);
        let replaced = self.group().member_of(&joiner).map(|(id, _)| Arc::clone(id));
        match replaced {
            Some(old_id) => self.replace_static_member(&old_id, new_id, joiner),
            None if joiner.instance.is_none() && joiner.request.version >= VERSION_WITH_HANDSHAKE => {
                let group = self.group_mut();
                group.pending.insert(Arc::clone(&new_id), ());
                group.awaited.insert(Arc::clone(&new_id), ());
                self.set_timer(ClassicTimer::Session(Arc::clone(&new_id)), joiner.session_timeout_ms);
                self.set_timer(ClassicTimer::Handshake(Arc::clone(&new_id)), HANDSHAKE_TIMEOUT_MS);
                self.reject_join(joiner.request, &new_id, ErrorCode::MemberIdRequired);
            }
            None => self.add_member(new_id, joiner),
        }
    }

    fn join_with_id(&mut self, joiner: Joiner) -> Result<(), ErrorCode> {
        let id = Arc::clone(&joiner.member);
        let group = self.group();
        let is_pending = group.pending.contains_key(&id);
        if joiner.instance.is_none() && is_pending {
            self.remove_member(&id, ErrorCode::UnknownMemberId);
            self.add_member(id, joiner);
            return Ok(());
        }
        group.check_member(&id, joiner.instance.as_deref())?;
        let is_unchanged = joiner.protocol_type == group.protocol_type
            && group.members.get(&id).is_some_and(|member| member.protocols == joiner.protocols);
        let is_leader = group.leader.as_ref() == Some(&id);
        // The leader of a stable group rejoins to start a new assignment, for example after topics have
        // changed.
        let keeps_generation = match group.state {
            State::Empty | State::PreparingRebalance { .. } => false,
            State::CompletingRebalance => is_unchanged,
            State::Stable => is_unchanged && !is_leader,
        };
        self.defer_join(&id, joiner.request);
        if keeps_generation {
            self.answer_join(&id, |group| group.current_generation(&id));
        } else {
            let group = self.group_mut();
            // The type can differ only if this is the only member.
            group.protocol_type = joiner.protocol_type;
            group.members.change(&id, |member| {
                member.rebalance_timeout_ms = joiner.rebalance_timeout_ms;
                member.session_timeout_ms = joiner.session_timeout_ms;
                member.protocols = joiner.protocols;
            });
            self.blame(&id, RebalanceCause::Rejoined, joiner.reason.as_deref());
            self.rebalance();
        }
        Ok(())
    }

    fn add_member(&mut self, id: MemberId, joiner: Joiner) {
        let protocol_type = Arc::clone(&joiner.protocol_type);
        let group = self.group_mut();
        if group.members.is_empty() {
            group.protocol_type = protocol_type;
        }
        group.leader.get_or_insert_with(|| Arc::clone(&id));
        group.members.insert(Arc::clone(&id), joiner.into_member());
        if let State::PreparingRebalance { initial_delay: Some(delay) } = &mut group.state {
            delay.has_grown = true;
        }
        self.blame(&id, RebalanceCause::Joined, None);
        self.set_timer(ClassicTimer::Session(id), NEW_MEMBER_TIMEOUT_MS);
        self.rebalance();
    }

    fn defer_join(&mut self, id: &MemberId, request: DeferredRequest) {
        let earlier = self.group_mut().members.change(id, |member| member.join.replace(request)).flatten();
        if let Some(earlier) = earlier {
            self.reject_join(earlier, id, ErrorCode::RebalanceInProgress);
        }
    }

    /// Replaces a static member whose client has restarted. The new member keeps the assignment.
    fn replace_static_member(&mut self, old_id: &MemberId, new_id: MemberId, joiner: Joiner) {
        let (request, protocol) = (joiner.request, self.group().protocol.clone());
        let old_leader = self.group().leader.clone();
        let old = self.group().members.get(old_id).cloned().expect("a static member has an entry");
        self.remove_member(old_id, ErrorCode::FencedInstanceId);

        let (assignment, is_synced) = (old.assignment.clone(), old.is_synced);
        let protocol_type = Arc::clone(&joiner.protocol_type);
        let member = Member { assignment, is_synced, is_new: false, ..joiner.into_member() };
        let group = self.group_mut();
        let is_alike =
            protocol_type == group.protocol_type && subscribes_alike(&old, &member, protocol.as_deref());
        group.protocol_type = protocol_type;
        group.members.insert(Arc::clone(&new_id), member);
        if old_leader.as_ref() == Some(old_id) {
            group.leader = Some(Arc::clone(&new_id));
        }
        let has_assignment = group.state == State::Stable;
        if !has_assignment || !is_alike || group.members.choose_protocol() != protocol {
            self.blame(&new_id, RebalanceCause::Joined, None);
            return self.rebalance();
        }
        self.store();
        self.answer_join(&new_id, |group| {
            let mut response = group.current_generation(&new_id);
            if request.version >= VERSION_WITH_SKIP_ASSIGNMENT {
                response.skip_assignment = !response.members.is_empty();
            } else {
                // Older clients do not know this flag. Hide that the client is the leader. Otherwise it would
                // compute an assignment that the other members never get.
                response.members.clear();
                response.leader = old_leader.as_deref().unwrap_or_default().to_owned();
            }
            response
        });
    }
}

/// Whether a static member subscribes to the same topics before and after its restart. Other parts of the
/// subscription, such as the owned partitions, change with every restart.
fn subscribes_alike(old: &Member, new: &Member, protocol: Option<&str>) -> bool {
    let [old, new] = [old, new].map(|member| subscription::topics(&member.subscription(protocol)));
    old == new
}
