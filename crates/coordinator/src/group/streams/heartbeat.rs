//! StreamsGroupHeartbeat: a member joins with its topology, reports its tasks, gets its assignment, and
//! leaves.

mod checks;
mod response;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::ErrorCode;

use klamm_protocol::messages::streams_group_heartbeat_request::TaskOffset;
use klamm_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use klamm_protocol::records::StreamsGroupMemberMetadataValue;
use klamm_protocol::records::streams_group_member_metadata_value::{Endpoint, KeyValue};
use klamm_types::RebalanceCause;

use super::reconciliation::Owned;
use super::record::{Role, StreamsRecord, Task, listed_tasks};
use super::step::StreamsStep;
use super::topology::Topology;
use super::topology::layout::Layout;
use crate::RequestId;
use crate::collect::CollectSmall as _;

use crate::group::shard::Membership;
use crate::group::timer::StreamsTimer;
use crate::group::{ApiError, Caller, GroupResponse, MemberId, StreamsHeartbeatOutcome};

/// The epoch with which a member joins, or rejoins after it was fenced.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that left temporarily and keeps its tasks.
const AWAY_EPOCH: i32 = -2;

impl StreamsStep<'_, '_> {
    /// Handles StreamsGroupHeartbeat for any type of group.
    pub(in crate::group) fn heartbeat(
        &mut self,
        request_id: RequestId,
        caller: &Caller,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let outcome = self.try_heartbeat(caller, request).unwrap_or_else(|error| {
            let response = StreamsGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message),
                ..StreamsGroupHeartbeatResponse::default()
            };
            response.into()
        });
        self.step.respond(request_id, GroupResponse::StreamsHeartbeat(Box::new(outcome)));
    }

    fn try_heartbeat(
        &mut self,
        caller: &Caller,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsHeartbeatOutcome, ApiError> {
        checks::check_request(request)?;
        let topology = request.topology.as_ref().map(Topology::from_request).transpose();
        let topology = topology.map_err(|reason| ApiError::new(ErrorCode::StreamsInvalidTopology, reason))?;
        self.check_group_type(request.member_epoch == JOIN_EPOCH)?;
        if matches!(request.member_epoch, LEAVE_EPOCH | AWAY_EPOCH) {
            return self.leave(request).map(Into::into);
        }
        let group = self.group();
        let member = MemberId::from(request.member_id.as_str());
        let owned = owned_tasks(request);
        let member_changed = if let Some(topology) = topology {
            let replaces = group.admit(request, &topology, self.shard.config.streams.size_max)?;
            self.join(caller, request, topology, replaces)
        } else {
            group.identify(request)?;
            group.check_epoch(request, owned.as_ref())?;
            let layout = self.check_topics().layout;
            group.check_owned(&member, owned.as_ref(), &layout)?;
            self.write_member(caller, request, group.members.get(&member))
        };

        let topics = self.check_topics();
        self.note_reports(&member, request, &topics.layout);
        if let Some(owned) = &owned {
            self.note_confirmation(&member, owned);
        }
        self.update_group(&topics, member_changed);
        if self.group().epoch() != group.epoch() {
            self.note_epoch(member_changed.then_some(&*member), request.member_epoch == JOIN_EPOCH);
        }
        self.reconcile(&member, request.member_epoch, owned.as_ref());
        self.set_timer(StreamsTimer::Session(Arc::clone(&member)), self.settings.session_timeout_ms);
        let response = self.response(caller, request, &topics.layout);
        Ok(StreamsHeartbeatOutcome { response, missing_topics: Arc::clone(&topics.layout.missing_topics) })
    }

    /// A join may create the group, also in place of a classic or simple group without members.
    fn check_group_type(&self, joins: bool) -> Result<(), ApiError> {
        let id = self.id;
        let message = match self.shard.group(id).map(|group| &group.membership) {
            Some(Membership::Streams(_)) => return Ok(()),
            None | Some(Membership::Simple) if joins => return Ok(()),
            Some(classic @ Membership::Classic(_)) if joins && classic.is_empty() => return Ok(()),
            None => format!("Streams group {id} not found."),
            Some(_) => format!("Group {id} is not a streams group."),
        };
        Err(ApiError::new(ErrorCode::GroupIdNotFound, message))
    }

    /// Adds a member, in place of the static member `replaces`. Returns whether the group needs a new target.
    fn join(
        &mut self,
        caller: &Caller,
        request: &StreamsGroupHeartbeatRequest,
        topology: Topology,
        replaces: Option<MemberId>,
    ) -> bool {
        if self.shard.classic_group(self.id).is_some() {
            self.shard.end_classic_group(self.step, self.id);
            self.shard.delete_membership(self.step, self.id);
        }
        let group = self.group();
        let member = MemberId::from(request.member_id.as_str());
        if let Some(previous) = &replaces {
            self.forget_member(previous);
        }
        let changed =
            self.write_member(caller, request, group.members.get(replaces.as_ref().unwrap_or(&member)));
        if let Some(previous) = &replaces {
            // The assignor leaves these tasks with the new member, so no other task moves.
            self.write(StreamsRecord::Target(Arc::clone(&member), group.targets.get(previous).cloned()));
            self.write(StreamsRecord::Assignment(member, group.assignments.get(previous).cloned()));
        }
        if group.is_empty() && self.settings.initial_rebalance_delay_ms > 0 {
            self.set_timer(StreamsTimer::InitialDelay, self.settings.initial_rebalance_delay_ms);
        }
        if group.takes_topology() && group.topology.as_deref() != Some(&topology) {
            self.write(StreamsRecord::Topology(Some(Arc::new(topology))));
        }
        changed
    }

    /// Stores the member's data from the request. Returns whether the change from `old` needs a new target.
    fn write_member(
        &mut self,
        caller: &Caller,
        request: &StreamsGroupHeartbeatRequest,
        old: Option<&Arc<StreamsGroupMemberMetadataValue>>,
    ) -> bool {
        let new = Arc::new(updated_member(old.map(AsRef::as_ref), caller, request));
        let changed = old.is_none_or(|old| match new.instance_id {
            // A static member may return from another host without a rebalance.
            Some(_) => {
                (old.topology_epoch, &old.rack_id, &old.client_tags, &old.process_id)
                    != (new.topology_epoch, &new.rack_id, &new.client_tags, &new.process_id)
            }
            None => *old != new,
        });
        if self.group().members.get(request.member_id.as_str()) != Some(&new) {
            self.write(StreamsRecord::Member(request.member_id.as_str().into(), Some(new)));
        }
        changed
    }

    /// Remembers whether the member asks for a shutdown, and the offsets that it reports for existing tasks.
    fn note_reports(&mut self, member: &MemberId, request: &StreamsGroupHeartbeatRequest, layout: &Layout) {
        self.note_shutdown(request);
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return;
        }
        let by_task = |offsets: &Vec<TaskOffset>| {
            let known = offsets.iter().filter_map(|offset| {
                let (id, _) = layout.tasks.get_key_value(offset.subtopology_id.as_str())?;
                let task = Task { subtopology: Arc::clone(id), partition: offset.partition };
                layout.has(&task).then_some((task, offset.offset))
            });
            Arc::new(known.collect_small::<BTreeMap<_, _>>())
        };
        self.change_soft_state(|soft| {
            let mut offsets = soft.offsets.get(member).cloned().unwrap_or_default();
            offsets.current = request.task_offsets.as_ref().map_or(offsets.current, by_task);
            offsets.end = request.task_end_offsets.as_ref().map_or(offsets.end, by_task);
            soft.offsets.insert(Arc::clone(member), offsets);
        });
    }

    fn note_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application {
            self.change_soft_state(|soft| {
                soft.shutdown_requester.get_or_insert_with(|| request.member_id.as_str().into());
            });
        }
    }

    /// Kafka sends an assignment once, so a lost response leaves the member without it. Here a member gets
    /// its tasks until it reports exactly these as owned (`members-learn-their-tasks`).
    fn note_confirmation(&mut self, member: &MemberId, owned: &Owned) {
        let assignment = self.group().assignment(member);
        let is_confirmed = owned.iter().map(|(task, role)| (task, role)).eq(&assignment.assigned);
        self.change_soft_state(|soft| {
            if is_confirmed {
                soft.confirmed.insert(Arc::clone(member), ());
            } else {
                soft.confirmed.remove(member);
            }
        });
    }

    fn leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, ApiError> {
        let group = self.group();
        group.identify(request)?;
        let member = MemberId::from(request.member_id.as_str());
        self.note_shutdown(request);
        if request.member_epoch == AWAY_EPOCH {
            // The member will return. It keeps its tasks, except those that it had to revoke.
            let before = group.assignment(&member);
            let mut away = before.as_ref().clone();
            away.epoch = AWAY_EPOCH;
            away.state = Default::default();
            away.revoking.clear();
            away.active_since.retain(|task, _| before.assigned.get(task) == Some(&Role::Active));
            self.cancel_timer(StreamsTimer::Revocation(Arc::clone(&member)));
            if away != *before {
                self.write(StreamsRecord::Assignment(member, Some(Arc::new(away))));
            }
        } else {
            self.blame(&member, RebalanceCause::Left);
            self.remove_member(&member);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..StreamsGroupHeartbeatResponse::default()
        })
    }
}

/// The member's new record. Fields that are not in the request keep their old values.
fn updated_member(
    old: Option<&StreamsGroupMemberMetadataValue>,
    caller: &Caller,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupMemberMetadataValue {
    let mut member = old.cloned().unwrap_or_default();
    member.client_id.clone_from(&caller.client_id);
    member.client_host.clone_from(&caller.client_host);
    // Only a member without tasks may change its process (`one-copy-per-process`).
    if let Some(topology) = &request.topology {
        member.topology_epoch = topology.epoch;
        member.instance_id.clone_from(&request.instance_id);
        member.process_id = request.process_id.clone().unwrap_or(member.process_id);
        member.rack_id = None;
        member.user_endpoint = None;
    }
    member.rack_id = request.rack_id.clone().or(member.rack_id);
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(endpoint) = &request.user_endpoint {
        member.user_endpoint = Some(Endpoint { host: endpoint.host.clone(), port: endpoint.port });
    }
    if let Some(tags) = &request.client_tags {
        let tags: BTreeMap<&String, &String> = tags.iter().map(|tag| (&tag.key, &tag.value)).collect_small();
        let tag = |(key, value): (&String, &String)| KeyValue { key: key.clone(), value: value.clone() };
        member.client_tags = tags.into_iter().map(tag).collect();
    }
    member
}

/// The tasks that the client reports as owned, or `None` if the request has no such lists.
fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Owned> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let mut owned = Owned::new();
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for ids in list.as_ref()? {
            owned.extend(listed_tasks(&ids.subtopology_id, &ids.partitions).map(|task| (task, role)));
        }
    }
    Some(owned)
}
