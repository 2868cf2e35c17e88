//! ConsumerGroupHeartbeat: a member joins, reports its owned partitions, gets its assignment, and leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use klamm_types::{PartitionId, RebalanceCause, Timestamp, TopicId};

use super::group::ConsumerGroup;
use super::reconciliation::{MemberState, Owned};
use super::step::ConsumerStep;
use crate::collect::CollectSmall as _;
use crate::group::consumer::subscriptions::regex::TopicRegex;
use crate::group::timer::ConsumerTimer;
use crate::group::{
    ApiError, Caller, ConsumerMemberValue, CurrentAssignmentValue, GroupConfig, GroupRecord, GroupResponse,
    MemberId,
};
use crate::{Context, RequestId};

/// The epoch with which a member joins, or rejoins after it was fenced.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that left temporarily and keeps its partitions.
const AWAY_EPOCH: i32 = -2;

/// A member that joins or sends a heartbeat.
pub(super) struct Entry {
    pub(super) member: MemberId,
    /// The previous member with the same instance id, if this one replaces it.
    pub(super) replaces: Option<MemberId>,
}

impl ConsumerStep<'_, '_> {
    /// Handles ConsumerGroupHeartbeat for any type of group.
    pub(in crate::group) fn heartbeat(
        &mut self,
        request_id: RequestId,
        caller: &Caller,
        request: ConsumerGroupHeartbeatRequest,
    ) {
        // A classic group may be upgraded before the request fails. In this case, undo the upgrade.
        let converts = self.shard.classic_group(&request.group_id).is_some();
        let before = converts.then(|| {
            (self.shard.clone(), self.step.effects.records.len(), self.step.effects.responses.len())
        });
        let response = self.try_heartbeat(caller, &request).unwrap_or_else(|error| {
            if let Some((shard, records, responses)) = before {
                *self.shard = shard;
                self.step.effects.records.truncate(records);
                self.step.effects.responses.truncate(responses);
            }
            ConsumerGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message),
                ..ConsumerGroupHeartbeatResponse::default()
            }
        });
        self.step.respond(request_id, GroupResponse::ConsumerHeartbeat(response));
    }

    fn try_heartbeat(
        &mut self,
        caller: &Caller,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        check_request(caller.version, request, &self.shard.config)?;
        if matches!(request.member_epoch, LEAVE_EPOCH | AWAY_EPOCH) {
            return self.leave_by_heartbeat(request);
        }
        if self.shard.is_share_group(self.id) || self.shard.streams_group(self.id).is_some() {
            return Err(not_a_consumer_group(self.id));
        }
        let joins = request.member_epoch == JOIN_EPOCH;
        if joins && self.shard.classic_group(self.id).is_some() {
            self.upgrade_classic_group()?;
        }
        let group = match self.group() {
            Some(group) => group.clone(),
            None if joins => ConsumerGroup::default(),
            // The group was downgraded since the member's last heartbeat. This error makes the member rejoin.
            None if self.shard.classic_group(self.id).is_some() => {
                return Err(unknown_member(&request.member_id));
            }
            None => return Err(not_found(self.id)),
        };
        let image = &self.step.context.image;
        let owned = owned_partitions(image, request);
        let entry =
            group.admit(self.step.context, request, owned.as_ref(), self.shard.config.consumer_size_max)?;
        let old = group.members.get(entry.replaces.as_ref().unwrap_or(&entry.member));
        let new = updated_subscription(old.map(AsRef::as_ref), caller, request);
        if let Some(regex) = new.regex.as_deref().filter(|regex| !group.subscriptions.has_regex(regex)) {
            TopicRegex::new(regex).map_err(|error| {
                let message =
                    format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}.");
                ApiError::new(ErrorCode::InvalidRegularExpression, message)
            })?;
        }

        // No errors from here on.
        if joins {
            self.cancel_timers(&entry.member);
        }
        let subscription_changed = self.write_subscription(&entry, new, caller);
        let reconciled = self.reconcile(&entry.member, owned.as_ref(), subscription_changed);
        self.start_session(&entry.member);

        let is_full = request.rebalance_timeout_ms != -1
            && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
            && request.topic_partitions.is_some();
        let has_new_id = request.member_epoch != reconciled.after.epoch
            && reconciled.after.assigned.keys().any(|(topic, _)| image.public_id(*topic) != *topic);
        let is_due = joins || is_full || reconciled.changed() || has_new_id;
        let is_confirmed = owned.is_some_and(|owned| owned.iter().eq(reconciled.after.assigned.keys()));
        if is_confirmed {
            self.cancel_timer(ConsumerTimer::Confirmation(Arc::clone(&entry.member)));
        }
        let is_missed = !is_confirmed && self.expects_confirmation(&entry.member, is_due);
        let assignment = (is_due || is_missed).then(|| assignment(image, &reconciled.after));
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(entry.member.to_string()),
            member_epoch: reconciled.after.epoch,
            heartbeat_interval_ms: self.heartbeat_interval(&entry.member),
            assignment,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Stores the new subscription of a member and updates the group. Returns whether the subscription
    /// changed.
    pub(super) fn write_subscription(
        &mut self,
        entry: &Entry,
        new: ConsumerMemberValue,
        caller: &Caller,
    ) -> bool {
        let group = self.group().cloned().unwrap_or_default();
        if let Some(previous) = &entry.replaces {
            self.hand_over(previous, &entry.member);
        }
        let old = group.members.get(entry.replaces.as_ref().unwrap_or(&entry.member));
        let topics_changed = old.map_or(&[][..], |old| &old.topics) != new.topics;
        let regex_changed = old.and_then(|old| old.regex.as_ref()) != new.regex.as_ref();
        // The topics of a new expression may not be known yet; the group gets a new target once they are. But
        // if the member had another expression before, its partitions must be reassigned now.
        let resolved = new.regex.as_ref().is_none_or(|regex| group.regexes.contains_key(regex));
        let had_regex = old.is_some_and(|old| old.regex.is_some());
        if entry.replaces.is_some() || old.is_none_or(|old| **old != new) {
            let (group, member) = (Arc::clone(self.id), Arc::clone(&entry.member));
            self.write(GroupRecord::ConsumerMember { group, member, value: Some(new) });
        }
        let offered = &self.shard.config.consumer_assignors;
        let assignor =
            |group: &ConsumerGroup| group.subscriptions.preferred_assignor(offered).map(str::to_owned);
        let assignor_changed = !group.is_empty() && self.group().and_then(assignor) != assignor(&group);
        let changed = topics_changed || regex_changed && (resolved || had_regex) || assignor_changed;
        if self.update_group(changed, Some(caller)) {
            self.note_epoch((changed || old.is_none()).then_some(&*entry.member), old.is_none());
        }
        topics_changed || regex_changed
    }

    /// A static member has returned with another member id. It gets the assignment of the previous one, and
    /// no other partition moves.
    fn hand_over(&mut self, previous: &MemberId, member: &MemberId) {
        let group = self.group().cloned().unwrap_or_default();
        self.cancel_timers(previous);
        self.write_member_tombstones(previous);
        if let Some(target) = group.targets.get(previous) {
            let (group, member) = (Arc::clone(self.id), Arc::clone(member));
            let value = Some(target.as_ref().clone());
            self.write(GroupRecord::TargetAssignment { group, member, value });
        }
        // The new process has nothing to revoke, and starts with epoch 0.
        let assigned =
            group.assignment(previous).assigned.keys().map(|partition| (*partition, 0)).collect_small();
        self.write_assignment(member, CurrentAssignmentValue { assigned, ..Default::default() });
    }

    /// Members that wait for partitions get a short interval, unless the group is so large that this would
    /// cause too much load.
    fn heartbeat_interval(&self, member: &MemberId) -> i32 {
        let usual = self.settings.heartbeat_interval_ms;
        let Some(group) = self.group() else { return usual };
        let waits = group.assignment(member).state == MemberState::Unreleased.code() || group.needs_target();
        if waits { group.waiting_interval_ms(usual) } else { usual }
    }

    fn leave_by_heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let group = self.group().cloned().ok_or_else(|| not_found(self.id))?;
        let member = group.identify(&request.member_id, request.instance_id.as_deref())?;
        if request.member_epoch == AWAY_EPOCH {
            // The member will return. It keeps its partitions, except those that it had to revoke.
            let mut assignment = group.assignment(&member).as_ref().clone();
            assignment.epoch = AWAY_EPOCH;
            assignment.revoking.clear();
            assignment.assigned.values_mut().for_each(|since| *since = 0);
            self.cancel_timer(ConsumerTimer::Revocation(Arc::clone(&member)));
            if assignment != *group.assignment(&member) {
                self.write_assignment(&member, assignment);
            }
        } else {
            self.blame(&member, RebalanceCause::Left);
            self.remove_members(&BTreeSet::from([member]));
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Waits until a member confirms its assignment by reporting it as owned. Returns whether the
    /// confirmation is overdue, so that the response may have been lost. Kafka relies on the client to ask
    /// again, but librdkafka only repeats its last request. So the member gets the assignment again after a
    /// heartbeat interval.
    fn expects_confirmation(&mut self, member: &MemberId, is_sent_now: bool) -> bool {
        let timer = ConsumerTimer::Confirmation(Arc::clone(member));
        let timeout_ms = self.settings.session_timeout_ms;
        let overdue_before_end_ms = i64::from(timeout_ms) - i64::from(self.settings.heartbeat_interval_ms);
        let is_overdue = |end: Timestamp| end.plus_millis(-overdue_before_end_ms) <= self.step.context.now;
        let is_missed = self.deadline(timer.clone()).is_some_and(is_overdue);
        if is_sent_now {
            self.set_timer(timer, timeout_ms);
        }
        is_missed
    }
}

impl ConsumerGroup {
    /// The id of the member in a request. If the request has an instance id, both ids must match.
    pub(super) fn identify(&self, member: &str, instance: Option<&str>) -> Result<MemberId, ApiError> {
        let Some(instance) = instance else {
            let known = self.members.contains_key(member).then(|| MemberId::from(member));
            return known.ok_or_else(|| unknown_member(member));
        };
        let known = self.instances.get(instance).cloned().ok_or_else(|| {
            ApiError::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown."))
        })?;
        if known.as_ref() != member {
            let message =
                format!("Static member {member} with instance id {instance} was fenced by member {known}.");
            return Err(ApiError::new(ErrorCode::FencedInstanceId, message));
        }
        Ok(known)
    }

    /// Checks whether a member may join without exceeding the maximum group size.
    pub(super) fn check_size(
        &self,
        member: &str,
        instance: Option<&str>,
        max: usize,
    ) -> Result<(), ApiError> {
        let known = self.members.contains_key(member)
            || instance.is_some_and(|instance| self.instances.contains_key(instance));
        if known || self.members.len() < max {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {max} members.");
        Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Determines the member that sends a heartbeat, and checks whether it may.
    fn admit(
        &self,
        context: &Context,
        request: &ConsumerGroupHeartbeatRequest,
        owned: Option<&Owned>,
        size_max: usize,
    ) -> Result<Entry, ApiError> {
        let instance = request.instance_id.as_deref();
        self.check_size(&request.member_id, instance, size_max)?;
        if request.member_epoch != JOIN_EPOCH {
            let member = self.identify(&request.member_id, instance)?;
            self.check_epoch(&member, request.member_epoch, owned)?;
            return Ok(Entry { member, replaces: None });
        }
        let member = match request.member_id.as_str() {
            "" => new_member_id(context),
            member => member.into(),
        };
        let holder = instance.and_then(|instance| self.instances.get(instance));
        // The same process may join again if it did not get the first response.
        let Some(holder) = holder.filter(|holder| **holder != member) else {
            return Ok(Entry { member, replaces: None });
        };
        let classic = self.members.get(holder).is_some_and(|holder| holder.classic.is_some());
        if !classic && self.assignment(holder).epoch != AWAY_EPOCH {
            let message = format!(
                "Static member {member} with instance id {} cannot join the group because the instance id is owned by {holder} member.",
                instance.unwrap_or_default(),
            );
            return Err(ApiError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(Entry { member, replaces: Some(Arc::clone(holder)) })
    }

    /// Accepts the current epoch. The previous epoch is valid only if the client missed a single response.
    /// Otherwise the member must rejoin.
    fn check_epoch(&self, member: &MemberId, epoch: i32, owned: Option<&Owned>) -> Result<(), ApiError> {
        let assignment = self.assignment(member);
        let has_assigned =
            |owned: &Owned| owned.iter().all(|partition| assignment.assigned.contains_key(partition));
        let missed_response = epoch == assignment.previous_epoch && owned.is_some_and(has_assigned);
        let known_state = MemberState::from_code(assignment.state) != MemberState::Unknown;
        if known_state && (epoch == assignment.epoch || epoch < assignment.epoch && missed_response) {
            return Ok(());
        }
        let message = format!(
            "The consumer group member has epoch {epoch}, but the group coordinator knows it with epoch {}. \
             The member must abandon all its partitions and rejoin.",
            assignment.epoch,
        );
        Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
    }
}

/// A new member id, in the text format of Kafka's UUIDs.
pub(super) fn new_member_id(context: &Context) -> MemberId {
    TopicId(context.random.to_be_bytes()).to_string().into()
}

fn unknown_member(id: &str) -> ApiError {
    ApiError::new(ErrorCode::UnknownMemberId, format!("Member {id} is not a member of the group."))
}

pub(super) fn not_a_consumer_group(id: &str) -> ApiError {
    ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} is not a consumer group."))
}

pub(super) fn not_found(id: &str) -> ApiError {
    ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found."))
}

/// Validates the request as far as this is possible without the group.
fn check_request(
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
    config: &GroupConfig,
) -> Result<(), ApiError> {
    let blank = |text: &str| text.trim().is_empty();
    let joins = request.member_epoch == JOIN_EPOCH;
    let subscribes = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let problem = if blank(&request.group_id) {
        "GroupId can't be empty."
    } else if blank(&request.member_id) && !(joins && version == 0) {
        "MemberId can't be empty."
    } else if request.instance_id.as_deref().is_some_and(blank) {
        "InstanceId can't be empty."
    } else if request.rack_id.as_deref().is_some_and(blank) {
        "RackId can't be empty."
    } else if joins && request.rebalance_timeout_ms == -1 {
        "RebalanceTimeoutMs must be provided in first request."
    } else if joins && request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
        "TopicPartitions must be empty when (re-)joining."
    } else if joins && !subscribes {
        "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
    } else if request.member_epoch == AWAY_EPOCH && request.instance_id.is_none() {
        "InstanceId can't be null."
    } else if request.member_epoch < AWAY_EPOCH {
        "MemberEpoch is invalid."
    } else {
        ""
    };
    if !problem.is_empty() {
        return Err(ApiError::new(ErrorCode::InvalidRequest, problem));
    }
    let offered = &config.consumer_assignors;
    match &request.server_assignor {
        Some(assignor) if !offered.contains(assignor) => {
            let offered = offered.join(", ");
            let message =
                format!("ServerAssignor {assignor} is not supported. Supported assignors: {offered}.");
            Err(ApiError::new(ErrorCode::UnsupportedAssignor, message))
        }
        _ => Ok(()),
    }
}

/// The member's new subscription. Fields that are not in the request keep their old values.
fn updated_subscription(
    old: Option<&ConsumerMemberValue>,
    caller: &Caller,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerMemberValue {
    let regex = match request.subscribed_topic_regex.as_deref() {
        Some("") => None,
        Some(regex) => Some(regex.into()),
        None => old.and_then(|old| old.regex.clone()),
    };
    let topics = match &request.subscribed_topic_names {
        Some(names) => names.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
        None => old.map(|old| old.topics.clone()).unwrap_or_default(),
    };
    ConsumerMemberValue {
        instance: request.instance_id.as_deref().map(Into::into).or_else(|| old?.instance.clone()),
        rack: request.rack_id.clone().or_else(|| old?.rack.clone()),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics,
        regex,
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.map_or(-1, |old| old.rebalance_timeout_ms),
            timeout => timeout,
        },
        assignor: request.server_assignor.clone().or_else(|| old?.assignor.clone()),
        classic: None,
    }
}

/// The partitions that the client reports as owned, if it does.
fn owned_partitions(image: &MetadataImage, request: &ConsumerGroupHeartbeatRequest) -> Option<Owned> {
    let topics = request.topic_partitions.as_ref()?.iter();
    let partitions = topics.flat_map(|topic| {
        let id = image.stored_id(TopicId::from(topic.topic_id));
        topic.partitions.iter().map(move |partition| (id, PartitionId(*partition)))
    });
    Some(partitions.collect())
}

fn assignment(image: &MetadataImage, current: &CurrentAssignmentValue) -> Assignment {
    let mut topic_partitions: Vec<TopicPartitions> = Vec::new();
    for (topic, partition) in current.assigned.keys() {
        match topic_partitions.last_mut().filter(|last| last.topic_id == (*topic).into()) {
            Some(last) => last.partitions.push(partition.0),
            None => topic_partitions
                .push(TopicPartitions { topic_id: (*topic).into(), partitions: vec![partition.0] }),
        }
    }
    for topic in &mut topic_partitions {
        topic.topic_id = image.public_id(topic.topic_id.into()).into();
    }
    Assignment { topic_partitions }
}
