//! The state of a classic group.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_types::{Timestamp, TopicName};

use super::super::caller::Committer;
use super::super::{ClassicGroupValue, ClassicMemberValue, MemberId};
use super::members::{Member, Members};
use super::subscription;

/// The protocol in the record of a group whose members were fenced. Other groups without members have none.
pub(super) const FENCED_PROTOCOL: &str = "klamm.fenced";

/// The members and the generation of a classic group.
#[derive(Clone, Debug, Default)]
pub struct ClassicGroup {
    /// The last record of the group, from which a new coordinator starts.
    pub(super) stored: Arc<ClassicGroupValue>,
    pub(super) state: State,
    /// When the group entered its state (since 1970), if known.
    pub(super) state_time: Option<Timestamp>,
    /// The value `consumer` for consumers; empty before the first member joins.
    pub(super) protocol_type: Arc<str>,
    pub(super) generation: i32,
    pub(super) protocol: Option<Arc<str>>,
    pub(super) leader: Option<MemberId>,
    pub(super) members: Members,
    /// Member ids that clients have received but not yet joined with.
    pub(super) pending: PersistentMap<MemberId, ()>,
    /// The subset of `pending` that a rebalance waits for.
    pub(super) awaited: PersistentMap<MemberId, ()>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::group) enum State {
    /// The group has no members.
    #[default]
    Empty,
    /// The group waits for members to join.
    PreparingRebalance {
        /// Set if the group had no members before.
        initial_delay: Option<InitialDelay>,
    },
    /// All members have joined, and the group waits for the leader's assignments.
    CompletingRebalance,
    /// Every member can get its assignment.
    Stable,
}

/// How long a group that was empty waits for more members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::group) struct InitialDelay {
    /// How much time may be added to the current delay.
    pub(super) remaining_ms: i32,
    /// Whether another member joined during the current delay.
    pub(super) has_grown: bool,
}

impl State {
    pub(in crate::group) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance { .. } => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

impl ClassicGroup {
    /// A group with the record `stored` and without members. [`Self::restore`] adds the members.
    pub(super) fn new(stored: Arc<ClassicGroupValue>) -> Self {
        let state_time = (stored.state_time >= 0).then_some(Timestamp(stored.state_time));
        Self { stored, state_time, ..Self::default() }
    }

    /// Resets the live part to the stored part.
    pub(super) fn restore(&mut self) {
        let stored = Arc::clone(&self.stored);
        let protocol: Option<Arc<str>> = stored.protocol.as_deref().map(Arc::from);
        let mut members = Members::default();
        for value in &stored.members {
            members.insert(Arc::clone(&value.member), Member::restored(value, protocol.clone()));
        }
        let state = if members.is_empty() { State::Empty } else { State::Stable };
        *self = Self {
            state,
            protocol_type: stored.protocol_type.as_str().into(),
            generation: stored.generation,
            protocol,
            leader: stored.leader.clone(),
            members,
            ..Self::new(stored)
        };
    }

    /// Converts the live part to a record.
    pub(super) fn to_value(&self) -> ClassicGroupValue {
        let protocol = self.protocol.as_deref();
        let members = self.members.iter().map(|(id, member)| ClassicMemberValue {
            member: Arc::clone(id),
            instance: member.instance.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.subscription(protocol),
            assignment: member.assignment.clone(),
        });
        ClassicGroupValue {
            protocol_type: self.protocol_type.to_string(),
            generation: self.generation,
            protocol: self.protocol.as_deref().map(str::to_owned),
            leader: self.leader.clone(),
            state_time: self.state_time.unwrap_or(Timestamp::NONE).0,
            members: members.collect(),
        }
    }

    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> &ClassicGroupValue {
        &self.stored
    }

    pub(in crate::group) fn state(&self) -> State {
        self.state
    }

    /// When the group became empty (since 1970). `None` if it has members, or if the time is unknown.
    pub(in crate::group) fn empty_since(&self) -> Option<Timestamp> {
        self.state_time.filter(|_| self.state == State::Empty)
    }

    /// The value `consumer` for consumers; empty before the first member joins.
    pub(in crate::group) fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    /// Whether the members are consumers, so that their subscriptions can be decoded.
    pub(in crate::group) fn has_consumers(&self) -> bool {
        self.protocol_type.as_ref() == subscription::CONSUMER_PROTOCOL_TYPE
    }

    pub(in crate::group) fn generation(&self) -> i32 {
        self.generation
    }

    pub(in crate::group) fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    pub(in crate::group) fn members(&self) -> &Members {
        &self.members
    }

    /// Whether a member has yet to join, or to get its assignment.
    pub(in crate::group) fn is_rebalancing(&self) -> bool {
        !matches!(self.state, State::Empty | State::Stable) || !self.members.are_synced()
    }

    /// Whether all members were fenced, and none has joined again.
    pub(in crate::group) fn awaits_fenced_members(&self) -> bool {
        self.members.is_empty() && self.stored.protocol.as_deref() == Some(FENCED_PROTOCOL)
    }

    /// Whether clients have received member ids that they have not yet joined with.
    pub(in crate::group) fn has_pending_members(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The topics that members of a stable group subscribe to. `None` if the subscriptions cannot be decoded.
    pub(in crate::group) fn subscribed_topics(&self) -> Option<BTreeSet<TopicName>> {
        if !self.has_consumers() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for (_, member) in self.members.iter() {
            topics.extend(subscription::topics(&member.subscription(self.protocol()))?);
        }
        Some(topics)
    }

    /// How long members may take to join: the maximum of their rebalance timeouts.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.members.iter().map(|(_, member)| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }

    /// Checks that `member` exists and, if `instance` is set, that it is the member with this instance id.
    pub(super) fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            let user = self.members.id_of_instance(instance).ok_or(ErrorCode::UnknownMemberId)?;
            if user.as_ref() != member {
                return Err(ErrorCode::FencedInstanceId);
            }
        }
        self.members.get(member).map(|_| ()).ok_or(ErrorCode::UnknownMemberId)
    }

    /// Like [`Self::check_member`], and also checks the generation.
    pub(super) fn check_generation(
        &self,
        member: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        self.check_member(member, instance)?;
        if generation == self.generation { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Checks whether `committer` may commit offsets.
    pub(in crate::group) fn check_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let is_anonymous = committer.epoch < 0 && committer.member.is_empty() && committer.instance.is_none();
        if self.state == State::Empty && committer.epoch < 0 {
            return Ok(());
        }
        if !is_anonymous {
            self.check_generation(committer.member, committer.instance, committer.epoch)?;
        } else if !committer.transactional {
            return Err(ErrorCode::UnknownMemberId);
        }
        // The member has joined this generation but has no assignment yet, so the offsets are from an earlier
        // generation.
        if self.state == State::CompletingRebalance && !committer.transactional {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }
}

impl Member {
    fn restored(value: &ClassicMemberValue, protocol: Option<Arc<str>>) -> Self {
        Self {
            instance: value.instance.clone(),
            client_id: Arc::clone(&value.client_id),
            client_host: Arc::clone(&value.client_host),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            session_timeout_ms: value.session_timeout_ms,
            protocols: [(protocol.unwrap_or_default(), value.subscription.clone())].into(),
            assignment: value.assignment.clone(),
            is_new: false,
            is_synced: true,
            join: None,
            sync: None,
        }
    }
}
