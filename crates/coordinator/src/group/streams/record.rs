//! The records of Streams groups in `__consumer_offsets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::records::{StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue};

use super::topology::Topology;
use crate::group::{MemberId, TargetEpochValue};

/// A record without its group id. A value of `None` is a tombstone.
#[derive(Clone, PartialEq, Debug)]
pub enum StreamsRecord {
    /// Type 17: the group epoch, and the inputs whose change raises it.
    Group(Option<Arc<StreamsGroupMetadataValue>>),
    /// Type 19: the process, endpoint and settings of a member.
    Member(MemberId, Option<Arc<StreamsGroupMemberMetadataValue>>),
    /// Type 20: the group epoch for which the target assignment was computed.
    TargetEpoch(Option<TargetEpochValue>),
    /// Type 21: the tasks that a member should have.
    Target(MemberId, Option<Arc<Tasks>>),
    /// Type 22: the member epoch, and the tasks that the member has or must revoke.
    Assignment(MemberId, Option<Arc<Assignment>>),
    /// Type 23: the topology.
    Topology(Option<Arc<Topology>>),
}

// The generated values have no floating-point fields.
impl Eq for StreamsRecord {}

impl StreamsRecord {
    pub(super) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Assignment(_, None)
                | Self::Topology(None)
        )
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Task {
    pub(super) subtopology: Arc<str>,
    pub(super) partition: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    Active,
    Standby,
    /// Like Kafka 4.4, the assignor gives no task this role. The log of a newer Kafka may have it.
    Warmup,
}

impl Role {
    /// All roles, in the order of the lists in messages and records.
    pub(super) const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// The tasks of one member. A member has a task in only one role.
pub(super) type Tasks = BTreeMap<Task, Role>;

/// The current assignment of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Assignment {
    pub(super) epoch: i32,
    /// The epoch that the member still uses if it has missed the response with `epoch`.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Tasks,
    /// The tasks that the member has to revoke. An active task that becomes a copy is also in `assigned`.
    pub(super) revoking: Tasks,
    /// For each active task in `assigned` or `revoking`, the member epoch in which the member got it.
    pub(super) active_since: BTreeMap<Task, i32>,
}

impl Assignment {
    /// All tasks that the member may be using. If a task occurs twice, its role in `revoking` comes last.
    pub(super) fn held(&self) -> impl Iterator<Item = (&Task, Role)> {
        self.assigned.iter().chain(&self.revoking).map(|(task, role)| (task, *role))
    }

    pub(super) fn holds(&self, task: &Task) -> bool {
        self.assigned.contains_key(task) || self.revoking.contains_key(task)
    }
}

/// The state of a member between two assignments, with the number under which it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum MemberState {
    /// The member has its target assignment.
    #[default]
    Stable = 1,
    /// The member first has to revoke tasks.
    Unrevoked = 2,
    /// The member waits for tasks that other members have to revoke.
    Unreleased = 3,
    /// A state that a newer version of Kafka wrote.
    Unknown = 127,
}

/// Lists the tasks in `role` as messages and records do. `entry` builds the entry for one subtopology and its
/// partitions.
pub(super) fn task_list<T>(tasks: &Tasks, role: Role, entry: impl Fn(&Arc<str>, Vec<i32>) -> T) -> Vec<T> {
    let tasks: Vec<&Task> = tasks.iter().filter(|(_, has)| **has == role).map(|(task, _)| task).collect();
    let subtopologies = tasks.chunk_by(|one, other| one.subtopology == other.subtopology);
    subtopologies
        .map(|tasks| entry(&tasks[0].subtopology, tasks.iter().map(|task| task.partition).collect()))
        .collect()
}

/// The tasks in one entry of a [`task_list`].
pub(super) fn listed_tasks(subtopology: &str, partitions: &[i32]) -> impl Iterator<Item = Task> {
    let subtopology: Arc<str> = subtopology.into();
    partitions
        .iter()
        .map(move |partition| Task { subtopology: Arc::clone(&subtopology), partition: *partition })
}
