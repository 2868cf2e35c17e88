//! The reasons for which a heartbeat is rejected. The Java client rejoins after UNKNOWN_MEMBER_ID and
//! FENCED_MEMBER_EPOCH; every other error here ends its thread.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::StreamsGroupHeartbeatRequest;

use super::{AWAY_EPOCH, JOIN_EPOCH};
use crate::group::ApiError;
use crate::group::MemberId;
use crate::group::streams::group::StreamsGroup;
use crate::group::streams::reconciliation::Owned;
use crate::group::streams::record::MemberState;
use crate::group::streams::topology::Topology;
use crate::group::streams::topology::layout::Layout;

/// Validates the request as far as this is possible without the group. A valid request has a topology if and
/// only if its member joins.
pub(super) fn check_request(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let blank = |text: &str| text.trim().is_empty();
    let joins = request.member_epoch == JOIN_EPOCH;
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let [no_active, no_standby, no_warmup] = lists.map(|list| list.as_ref().is_some_and(Vec::is_empty));
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let problems = [
        (
            subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()),
            "Regular expressions for source topics are not yet supported.",
        ),
        (blank(&request.member_id), "MemberId can't be empty."),
        (blank(&request.group_id), "GroupId can't be empty."),
        (request.instance_id.as_deref().is_some_and(blank), "InstanceId can't be empty."),
        (request.rack_id.as_deref().is_some_and(blank), "RackId can't be empty."),
        (
            joins && request.rebalance_timeout_ms == -1,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (joins && !no_active, "ActiveTasks must be empty when (re-)joining."),
        (joins && !no_standby, "StandbyTasks must be empty when (re-)joining."),
        (joins && !no_warmup, "WarmupTasks must be empty when (re-)joining."),
        (joins && request.topology.is_none(), "Topology must be non-null when (re-)joining."),
        (request.member_epoch == AWAY_EPOCH && request.instance_id.is_none(), "InstanceId can't be null."),
        (request.member_epoch < AWAY_EPOCH, "MemberEpoch is invalid."),
        (
            lists.iter().any(|list| list.is_some() != request.active_tasks.is_some()),
            "If one task-type is non-null, all must be non-null.",
        ),
        (!joins && request.topology.is_some(), "Topology can only be provided when (re-)joining."),
    ];
    match problems.into_iter().find(|(applies, _)| *applies) {
        Some((_, problem)) => Err(ApiError::new(ErrorCode::InvalidRequest, problem)),
        None => Ok(()),
    }
}

impl StreamsGroup {
    /// Whether the next member that joins sets the group's topology. Kafka instead keeps the first topology
    /// until the group is deleted with its offsets.
    pub(super) fn takes_topology(&self) -> bool {
        self.is_empty() || self.topology.is_none()
    }

    /// Checks whether a member may join. Returns the static member that it replaces.
    pub(super) fn admit(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        topology: &Topology,
        size_max: usize,
    ) -> Result<Option<MemberId>, ApiError> {
        let member = request.member_id.as_str();
        let holder = request.instance_id.as_ref().and_then(|instance| self.instances.get(instance));
        if self.members.len() >= size_max && holder.is_none() && !self.members.contains_key(member) {
            let message =
                format!("The streams group has reached its maximum capacity of {size_max} members.");
            return Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        // The same process may join again, for example if it did not get the first response.
        let replaces = holder.filter(|holder| &***holder != member);
        if let Some(holder) = replaces.filter(|holder| self.assignment(holder).epoch != AWAY_EPOCH) {
            let message = format!(
                "Static member {member} with instance id {} cannot join the group because the instance id is owned by {holder} member.",
                request.instance_id.as_deref().unwrap_or_default(),
            );
            return Err(ApiError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        let is_update = |known: &Topology| topology.value.epoch >= known.value.epoch && topology != known;
        if !self.takes_topology() && self.topology.as_deref().is_some_and(is_update) {
            let message = "Topology updates are not supported yet. Stop all members of the group, and then start \
                           them with the new topology.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        Ok(replaces.cloned())
    }

    /// Checks that the request is from a member. If it has an instance id, both ids must match.
    pub(super) fn identify(&self, request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
        let member = request.member_id.as_str();
        let Some(instance) = &request.instance_id else {
            if self.members.contains_key(member) {
                return Ok(());
            }
            let message = format!("Member {member} is not a member of group {}.", request.group_id);
            return Err(ApiError::new(ErrorCode::UnknownMemberId, message));
        };
        match self.instances.get(instance) {
            Some(known) if &**known == member => Ok(()),
            Some(known) => Err(ApiError::new(
                ErrorCode::FencedInstanceId,
                format!("Static member {member} with instance id {instance} was fenced by member {known}."),
            )),
            None => {
                Err(ApiError::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown.")))
            }
        }
    }

    /// Accepts the current epoch, and the previous one from a client that has only missed responses.
    pub(super) fn check_epoch(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        owned: Option<&Owned>,
    ) -> Result<(), ApiError> {
        let assignment = self.assignment(&request.member_id);
        let epoch = request.member_epoch;
        let missed_response = epoch == assignment.previous_epoch
            && epoch < assignment.epoch
            && owned.is_some_and(|owned| owned.iter().all(|(task, _)| assignment.holds(task)));
        if assignment.state != MemberState::Unknown && (epoch == assignment.epoch || missed_response) {
            return Ok(());
        }
        let message = format!(
            "The streams group member has epoch {epoch}, but the group coordinator knows it with epoch {}. \
             The member must abandon all its partitions and rejoin.",
            assignment.epoch,
        );
        Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
    }

    /// Checks that the owned tasks exist. A member may still have a task whose partition has just been
    /// deleted.
    pub(super) fn check_owned(
        &self,
        member: &str,
        owned: Option<&Owned>,
        layout: &Layout,
    ) -> Result<(), ApiError> {
        let assignment = self.assignment(member);
        let mut tasks = owned.into_iter().flatten().map(|(task, _)| task);
        let unknown = tasks.find(|task| !layout.has(task) && !assignment.holds(task));
        let Some(task) = unknown.filter(|_| layout.problem.is_none()) else { return Ok(()) };
        let id = &task.subtopology;
        let message = match layout.tasks.get(id) {
            None => format!("Subtopology {id} does not exist in the topology."),
            Some(count) => format!(
                "Task {} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}",
                task.partition
            ),
        };
        Err(ApiError::new(ErrorCode::InvalidRequest, message))
    }
}
