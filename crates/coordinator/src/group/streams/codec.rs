//! Converts [`StreamsRecord`]s to the generated types of Kafka's records, and back. The group coordinator's
//! codec encodes those.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::records::{
    GroupCoordinatorRecord as Written, StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey, StreamsGroupMetadataKey,
    StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey, streams_group_current_member_assignment_value as current,
    streams_group_target_assignment_member_value as target,
};

use super::record::{Assignment, MemberState, Role, StreamsRecord, Task, Tasks, listed_tasks, task_list};
use super::topology::Topology;
use crate::group::{GroupRecord, TargetEpochValue};

pub(in crate::group) fn write(group: &str, record: &StreamsRecord) -> Written {
    let group_id = group.to_owned();
    match record {
        StreamsRecord::Group(value) => {
            Written::StreamsGroupMetadata(StreamsGroupMetadataKey { group_id }, value.as_deref().cloned())
        }
        StreamsRecord::Member(member, value) => Written::StreamsGroupMemberMetadata(
            StreamsGroupMemberMetadataKey { group_id, member_id: member.to_string() },
            value.as_deref().cloned(),
        ),
        StreamsRecord::TargetEpoch(value) => Written::StreamsGroupTargetAssignmentMetadata(
            StreamsGroupTargetAssignmentMetadataKey { group_id },
            value.map(|value| StreamsGroupTargetAssignmentMetadataValue {
                assignment_epoch: value.epoch,
                assignment_timestamp: value.time,
            }),
        ),
        StreamsRecord::Target(member, value) => Written::StreamsGroupTargetAssignmentMember(
            StreamsGroupTargetAssignmentMemberKey { group_id, member_id: member.to_string() },
            value.as_deref().map(write_target),
        ),
        StreamsRecord::Assignment(member, value) => Written::StreamsGroupCurrentMemberAssignment(
            StreamsGroupCurrentMemberAssignmentKey { group_id, member_id: member.to_string() },
            value.as_deref().map(write_assignment),
        ),
        StreamsRecord::Topology(value) => Written::StreamsGroupTopology(
            StreamsGroupTopologyKey { group_id },
            value.as_ref().map(|topology| topology.value.clone()),
        ),
    }
}

fn write_target(tasks: &Tasks) -> StreamsGroupTargetAssignmentMemberValue {
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        task_list(tasks, role, |id, partitions| target::TaskIds {
            subtopology_id: id.to_string(),
            partitions,
        })
    });
    StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks }
}

fn write_assignment(assignment: &Assignment) -> StreamsGroupCurrentMemberAssignmentValue {
    let list = |tasks: &Tasks, role: Role| {
        task_list(tasks, role, |id, partitions| {
            let since = |partition: &i32| {
                let task = Task { subtopology: Arc::clone(id), partition: *partition };
                assignment.active_since.get(&task).copied().unwrap_or(assignment.epoch)
            };
            let assignment_epochs = (role == Role::Active).then(|| partitions.iter().map(since).collect());
            current::TaskIds { subtopology_id: id.to_string(), partitions, assignment_epochs }
        })
    };
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        state: assignment.state as i8,
        active_tasks: list(&assignment.assigned, Role::Active),
        standby_tasks: list(&assignment.assigned, Role::Standby),
        warmup_tasks: list(&assignment.assigned, Role::Warmup),
        active_tasks_pending_revocation: list(&assignment.revoking, Role::Active),
        standby_tasks_pending_revocation: list(&assignment.revoking, Role::Standby),
        warmup_tasks_pending_revocation: list(&assignment.revoking, Role::Warmup),
    }
}

/// Returns `None` if `written` is not a record of a Streams group.
pub(in crate::group) fn read(written: Written) -> Option<GroupRecord> {
    let (group, record) = match written {
        Written::StreamsGroupMetadata(key, value) => {
            (key.group_id, StreamsRecord::Group(value.map(Arc::new)))
        }
        Written::StreamsGroupMemberMetadata(key, value) => {
            (key.group_id, StreamsRecord::Member(key.member_id.into(), value.map(Arc::new)))
        }
        Written::StreamsGroupTargetAssignmentMetadata(key, value) => {
            let value = value.map(|value| TargetEpochValue {
                epoch: value.assignment_epoch,
                time: value.assignment_timestamp,
            });
            (key.group_id, StreamsRecord::TargetEpoch(value))
        }
        Written::StreamsGroupTargetAssignmentMember(key, value) => {
            (key.group_id, StreamsRecord::Target(key.member_id.into(), value.map(read_target).map(Arc::new)))
        }
        Written::StreamsGroupCurrentMemberAssignment(key, value) => {
            let value = value.map(read_assignment).map(Arc::new);
            (key.group_id, StreamsRecord::Assignment(key.member_id.into(), value))
        }
        Written::StreamsGroupTopology(key, value) => {
            (key.group_id, StreamsRecord::Topology(value.map(Topology::new).map(Arc::new)))
        }
        _ => return None,
    };
    Some(GroupRecord::Streams { group: group.into(), record })
}

fn read_target(value: StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in
        Role::ALL.into_iter().zip([value.active_tasks, value.standby_tasks, value.warmup_tasks])
    {
        for task in list.iter().flat_map(|ids| listed_tasks(&ids.subtopology_id, &ids.partitions)) {
            tasks.entry(task).or_insert(role);
        }
    }
    tasks
}

fn read_assignment(value: StreamsGroupCurrentMemberAssignmentValue) -> Assignment {
    let epoch = value.member_epoch;
    let mut active_since = BTreeMap::new();
    let mut read = |lists: [Vec<current::TaskIds>; 3]| {
        let mut tasks = Tasks::new();
        for (role, ids) in
            Role::ALL.iter().zip(&lists).flat_map(|(role, list)| list.iter().map(|ids| (*role, ids)))
        {
            // Older records have no epochs for tasks.
            let epochs = ids.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(epoch));
            for (task, since) in listed_tasks(&ids.subtopology_id, &ids.partitions).zip(epochs) {
                if role == Role::Active {
                    active_since.insert(task.clone(), since);
                }
                tasks.entry(task).or_insert(role);
            }
        }
        tasks
    };
    let assigned = read([value.active_tasks, value.standby_tasks, value.warmup_tasks]);
    let revoking = read([
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ]);
    let known = [MemberState::Stable, MemberState::Unrevoked, MemberState::Unreleased];
    let state = known.into_iter().find(|state| *state as i8 == value.state).unwrap_or(MemberState::Unknown);
    Assignment { epoch, previous_epoch: value.previous_member_epoch, state, assigned, revoking, active_since }
}
