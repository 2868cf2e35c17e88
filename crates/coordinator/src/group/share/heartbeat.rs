//! ShareGroupHeartbeat: a member joins, gets its assignment, and leaves.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use klamm_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use klamm_types::RebalanceCause;

use super::codec::to_wire;
use super::group::ShareGroup;
use super::record::{ShareAssignmentValue, ShareMemberValue, ShareRecord};
use super::request::ShareResponse;
use super::state_change::busy;
use super::step::ShareStep;
use crate::group::timer::ShareTimer;
use crate::group::{ApiError, Caller, MemberId};

/// The epoch with which a member joins, or rejoins after it was fenced.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The length of a UUID as text, which clients use as their member id.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// The heartbeat interval while a new assignment is about to be computed.
const WAITING_INTERVAL_MS: i32 = 1_000;

impl ShareStep<'_, '_> {
    /// Handles ShareGroupHeartbeat for any type of group.
    pub(super) fn heartbeat(
        &mut self,
        caller: &Caller,
        request: &ShareGroupHeartbeatRequest,
    ) -> ShareResponse {
        if let Err(error) = check_request(request).and_then(|()| self.admit(request)) {
            let response = ShareGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message),
                ..ShareGroupHeartbeatResponse::default()
            };
            return ShareResponse::Heartbeat(response, None);
        }
        let member = MemberId::from(request.member_id.as_str());
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: LEAVE_EPOCH,
            ..ShareGroupHeartbeatResponse::default()
        };
        if request.member_epoch == LEAVE_EPOCH {
            self.blame(&member, RebalanceCause::Left);
            self.remove_member(&member);
            return ShareResponse::Heartbeat(response, None);
        }
        let previous = self.group().members.get(&member).cloned();
        let subscription = self.write_subscription(&member, caller, request);
        self.maybe_assign();
        let before = self.group().assignment(&member);
        let after = self.reconcile(&member, &subscription);
        let change = self.maybe_begin_initialization(&subscription, previous.as_deref());
        self.start_session(&member);

        let image = &self.step.context.image;
        let has_new_id = after.epoch != before.epoch
            && after.partitions.keys().any(|topic| image.public_id(*topic) != *topic);
        // A member with the previous epoch has missed the last response.
        let is_due = request.subscribed_topic_names.is_some()
            || request.member_epoch != before.epoch
            || after.partitions != before.partitions
            || has_new_id;
        response.member_epoch = after.epoch;
        response.heartbeat_interval_ms = self.heartbeat_interval();
        response.assignment = is_due.then(|| {
            let topics = to_wire(&after.partitions);
            let topics = topics.map(|(id, partitions)| TopicPartitions {
                topic_id: image.public_id(id.into()).into(),
                partitions,
            });
            Assignment { topic_partitions: topics.collect() }
        });
        ShareResponse::Heartbeat(response, change)
    }

    /// Checks whether the sender of `request` may join, stay or leave.
    fn admit(&self, request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
        match self.shard.share_group(self.id)? {
            Some(group) if request.member_epoch == JOIN_EPOCH => {
                group.check_join(&request.member_id, self.shard.config.share.size_max)
            }
            Some(group) => group.check_epoch(&request.member_id, request.member_epoch),
            None if request.member_epoch == JOIN_EPOCH => Ok(()),
            None => {
                Err(ApiError::new(ErrorCode::GroupIdNotFound, format!("Share group {} not found.", self.id)))
            }
        }
    }

    /// Stores the member if it is new or has changed, and updates the group epoch. Fields that are not in the
    /// request keep their values.
    fn write_subscription(
        &mut self,
        member: &MemberId,
        caller: &Caller,
        request: &ShareGroupHeartbeatRequest,
    ) -> ShareMemberValue {
        let old = self.group().members.get(member).cloned();
        let old = old.as_deref();
        let new = ShareMemberValue {
            rack: request.rack_id.clone().or_else(|| old?.rack.clone()),
            client_id: caller.client_id.clone(),
            client_host: caller.client_host.clone(),
            topics: match &request.subscribed_topic_names {
                Some(names) => names.iter().cloned().collect(),
                None => old.map(|old| old.topics.clone()).unwrap_or_default(),
            },
        };
        if old != Some(&new) {
            self.write(ShareRecord::Member(Arc::clone(member), Some(new.clone())));
        }
        if old.is_none_or(|old| old.topics != new.topics) {
            self.raise_epoch();
            self.note_epoch(Some(member), old.is_none());
        } else {
            self.raise_epoch_if_topics_changed();
        }
        new
    }

    /// Makes the target assignment of `member` its current one. The target may be older than the subscription
    /// and the metadata, so topics that are deleted or no longer subscribed are left out.
    fn reconcile(&mut self, member: &MemberId, subscription: &ShareMemberValue) -> ShareAssignmentValue {
        let group = self.group();
        let before = group.assignment(member);
        let mut partitions = group.targets.get(member).map(|target| (**target).clone()).unwrap_or_default();
        let topics = &self.step.context.image.topics;
        partitions.retain(|id, _| {
            topics.topic(*id).is_some_and(|topic| subscription.topics.contains(topic.name.as_str()))
        });
        let epoch = group.assignment_epoch();
        let previous_epoch = if epoch == before.epoch { before.previous_epoch } else { before.epoch };
        let after = ShareAssignmentValue { epoch, previous_epoch, partitions };
        if after != *before {
            self.write(ShareRecord::Assignment(Arc::clone(member), Some(after.clone())));
        }
        after
    }

    fn heartbeat_interval(&self) -> i32 {
        let usual = self.settings.heartbeat_interval_ms;
        let group = self.group();
        let waits = group.pending.is_some() || group.needs_target();
        if waits { usual.min(WAITING_INTERVAL_MS) } else { usual }
    }

    /// Removes `member`. An empty group gets its target assignment at once, since no heartbeat will compute
    /// it.
    pub(super) fn remove_member(&mut self, member: &MemberId) {
        self.cancel_timer(ShareTimer::Session(Arc::clone(member)));
        self.write_member_tombstones(member);
        self.raise_epoch();
        if self.group().is_empty() {
            self.assign();
        }
    }
}

impl ShareGroup {
    fn check_join(&self, member: &str, size_max: usize) -> Result<(), ApiError> {
        if self.pending.as_ref().is_some_and(|pending| pending.deletes_group) {
            return Err(busy());
        }
        if self.members.len() < size_max || self.members.contains_key(member) {
            return Ok(());
        }
        let message = format!("The share group has reached its maximum capacity of {size_max} members.");
        Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Accepts the member's current epoch, its previous one, and the epoch with which a member leaves.
    fn check_epoch(&self, member: &str, epoch: i32) -> Result<(), ApiError> {
        if !self.members.contains_key(member) {
            let message = format!("Member {member} is not a member of the group.");
            return Err(ApiError::new(ErrorCode::UnknownMemberId, message));
        }
        let known = self.assignment(member);
        if [LEAVE_EPOCH, known.epoch, known.previous_epoch].contains(&epoch) {
            return Ok(());
        }
        let message = format!(
            "The share group member has epoch {epoch}, but the group coordinator knows it with epoch {}. \
             The member must abandon all its partitions and rejoin.",
            known.epoch,
        );
        Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
    }
}

/// Validates the request as far as this is possible without the group.
fn check_request(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let blank = |text: &str| text.trim().is_empty();
    let has_no_topics = request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty);
    let problem = if blank(&request.member_id) {
        "MemberId can't be empty."
    } else if request.member_id.chars().count() > MEMBER_ID_CHARS_MAX {
        "MemberId can't be longer than 36 characters."
    } else if blank(&request.group_id) {
        "GroupId can't be empty."
    } else if request.rack_id.as_deref().is_some_and(blank) {
        "RackId can't be empty."
    } else if request.member_epoch == JOIN_EPOCH && has_no_topics {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVE_EPOCH {
        "MemberEpoch is invalid."
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidRequest, problem))
}
