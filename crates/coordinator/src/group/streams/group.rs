//! The state of a Streams group, how records change it, and the checks that only read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_protocol::records::{StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue};
use klamm_types::{Offset, TopicName};

use super::record::{Assignment, MemberState, Role, StreamsRecord, Task, Tasks};
use super::topology::Topology;
use super::topology::layout::Layout;
use crate::group::caller::Committer;
use crate::group::modern::{ModernGroup, put};
use crate::group::{ConsumerGroupValue, GroupId, GroupRecord, MemberId};

/// The topology, members, epochs and assignments of a Streams group.
///
/// `value`, `topology` and `modern` have the data of the records. `instances` and `holders` are derived from
/// them.
#[derive(Clone, Debug, Default, derive_more::Deref)]
pub struct StreamsGroup {
    pub(super) value: Option<Arc<StreamsGroupMetadataValue>>,
    pub(super) topology: Option<Arc<Topology>>,
    /// The group epoch is a copy of the one in `value`. Epoch 1 has an empty target assignment.
    #[deref]
    modern: ModernGroup<StreamsGroupMemberMetadataValue, Tasks, Assignment, 1>,
    pub(super) instances: PersistentMap<String, MemberId>,
    /// The members that have each task or are revoking it.
    holders: PersistentMap<(Task, MemberId), Role>,
    pub(super) soft: SoftState,
}

/// The state that is not stored in the log, and that a new coordinator therefore lacks.
#[derive(Clone, Debug, Default)]
pub(super) struct SoftState {
    pub(super) topics: Option<CheckedTopics>,
    /// The member that asked all others to shut down.
    pub(super) shutdown_requester: Option<MemberId>,
    /// The version of the endpoints in responses. It changes whenever an endpoint or its tasks change.
    pub(super) endpoint_epoch: i32,
    /// The members that have reported their assigned tasks as owned. The other members get their tasks with
    /// every response.
    pub(super) confirmed: PersistentMap<MemberId, ()>,
    pub(super) offsets: PersistentMap<MemberId, TaskOffsets>,
}

/// The layout of the topology, and the metadata for which it is known to hold.
#[derive(Clone, Debug)]
pub(super) struct CheckedTopics {
    pub(super) metadata_offset: Offset,
    pub(super) hash: i64,
    pub(super) layout: Arc<Layout>,
}

/// The offsets that a member has reported. For each task, `current` has the sum of the offsets of its stores,
/// and `end` the sum of the end offsets of their changelogs.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskOffsets {
    pub(super) current: Arc<BTreeMap<Task, i64>>,
    pub(super) end: Arc<BTreeMap<Task, i64>>,
}

impl StreamsGroup {
    /// Whether `member` has exactly the tasks of its target assignment.
    pub(super) fn is_reconciled(&self, member: &str) -> bool {
        self.assignments.get(member).is_some_and(|assignment| {
            assignment.state == MemberState::Stable && assignment.epoch == self.assignment_epoch()
        })
    }

    /// Whether all topics existed with the right partition counts when the group epoch began.
    pub(super) fn is_ready(&self) -> bool {
        let both = self.value.as_ref().zip(self.topology.as_ref());
        both.is_some_and(|(value, topology)| value.validated_topology_epoch == topology.value.epoch)
    }

    /// The members other than `member` that have `task` or are revoking it.
    fn other_holders(&self, task: &Task, member: &str) -> Vec<(MemberId, Role)> {
        let first = (task.clone(), MemberId::default());
        let holders = self.holders.iter_from(&first).take_while(|((held, _), _)| held == task);
        let others = holders.filter(|((_, holder), _)| &**holder != member);
        others.map(|((_, holder), role)| (Arc::clone(holder), *role)).collect()
    }

    /// Whether `member` may get `task` in `role` (`one-owner-per-task`, `one-copy-per-process`).
    pub(super) fn is_free(&self, task: &Task, role: Role, member: &str) -> bool {
        let process = |member: &str| self.members.get(member).map(|member| &member.process_id);
        self.other_holders(task, member).iter().all(|(other, held)| {
            (role != Role::Active || *held != Role::Active) && process(other) != process(member)
        })
    }

    /// Kafka's name for the group state.
    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if !self.is_ready() {
            "NotReady"
        } else if self.needs_target() {
            "Assigning"
        } else if self.members.keys().any(|member| !self.is_reconciled(member)) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    pub(in crate::group) fn subscribes_to(&self, topic: &TopicName) -> bool {
        !self.is_empty() && self.topology.as_ref().is_some_and(|known| known.reader(topic.as_str()).is_some())
    }

    /// Checks whether `committer` may commit offsets for `partitions`. If one partition has a stale epoch,
    /// all fail.
    pub(in crate::group) fn check_commit(
        &self,
        committer: &Committer<'_>,
        partitions: &[(&TopicName, i32)],
    ) -> Result<(), ErrorCode> {
        let unnamed = committer.transactional && committer.member.is_empty();
        if committer.epoch < 0 && (self.is_empty() || unnamed) {
            return Ok(());
        }
        if !self.members.contains_key(committer.member) {
            return Err(ErrorCode::UnknownMemberId);
        }
        if !committer.transactional && committer.version < 9 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let assignment = self.assignment(committer.member);
        let may_commit = |(topic, partition): &(&TopicName, i32)| {
            let reader = self.topology.as_ref().and_then(|topology| topology.reader(topic.as_str()));
            let Some(reader) = reader else { return committer.epoch == assignment.epoch };
            let task = Task { subtopology: reader.subtopology_id.as_str().into(), partition: *partition };
            match assignment.active_since.get(&task) {
                // An older epoch is valid for a task that the member has had since then (KIP-1251).
                Some(since) => committer.epoch >= *since,
                // Kafka accepts any partition in the current epoch. But a client learns its epoch on another
                // thread than the one that runs its tasks, so it may still be running a task that has moved.
                None => {
                    let others = self.other_holders(&task, committer.member);
                    committer.epoch == assignment.epoch
                        && others.iter().all(|(_, role)| *role != Role::Active)
                }
            }
        };
        if (0..=assignment.epoch).contains(&committer.epoch) && partitions.iter().all(may_commit) {
            Ok(())
        } else if committer.knows_group_errors() {
            Err(ErrorCode::StaleMemberEpoch)
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    /// Checks whether a client may fetch offsets as `member` in `epoch`.
    pub(in crate::group) fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(member) = member.filter(|id| epoch >= 0 || !id.is_empty()) else { return Ok(()) };
        if !self.members.contains_key(member) {
            return Err(ErrorCode::UnknownMemberId);
        }
        if self.assignment(member).epoch == epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    /// The tombstones for all records of the group `id` except its offsets.
    pub(in crate::group) fn tombstones(&self, id: &GroupId) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        records.extend(self.assignments.keys().map(|id| StreamsRecord::Assignment(Arc::clone(id), None)));
        records.extend(self.targets.keys().map(|id| StreamsRecord::Target(Arc::clone(id), None)));
        records.push(StreamsRecord::TargetEpoch(None));
        records.extend(self.members.keys().map(|id| StreamsRecord::Member(Arc::clone(id), None)));
        records.extend([StreamsRecord::Group(None), StreamsRecord::Topology(None)]);
        records.into_iter().map(|record| GroupRecord::Streams { group: Arc::clone(id), record }).collect()
    }

    /// The part of the state that is restored from records.
    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> Self {
        Self { soft: SoftState::default(), ..self.clone() }
    }

    pub(super) fn replay(&mut self, record: &StreamsRecord) {
        match record {
            StreamsRecord::Group(value) => {
                let hash =
                    |value: &Option<Arc<StreamsGroupMetadataValue>>| Some(value.as_ref()?.metadata_hash);
                if hash(value) != hash(&self.value) {
                    self.change_endpoints();
                }
                self.value.clone_from(value);
                self.modern.epoch = value.as_ref().map(|value| ConsumerGroupValue {
                    epoch: value.epoch,
                    metadata_hash: value.metadata_hash,
                });
            }
            StreamsRecord::Topology(value) => {
                self.topology.clone_from(value);
                self.soft.topics = None;
            }
            StreamsRecord::TargetEpoch(value) => self.modern.target_epoch = *value,
            StreamsRecord::Target(member, value) => {
                put(&mut self.modern.targets, member, value.clone());
            }
            StreamsRecord::Member(member, value) => self.replay_member(member, value.as_ref()),
            StreamsRecord::Assignment(member, value) => self.replay_assignment(member, value.as_ref()),
        }
    }

    fn replay_member(&mut self, id: &MemberId, value: Option<&Arc<StreamsGroupMemberMetadataValue>>) {
        let old = put(&mut self.modern.members, id, value.cloned());
        if old.as_ref().and_then(|old| old.user_endpoint.as_ref())
            != value.and_then(|new| new.user_endpoint.as_ref())
        {
            self.change_endpoints();
        }
        let instance = old.as_ref().and_then(|old| old.instance_id.as_ref());
        if let Some(instance) = instance.filter(|instance| self.instances.get(*instance) == Some(id)) {
            self.instances.remove(instance);
        }
        if let Some(instance) = value.and_then(|value| value.instance_id.clone()) {
            self.instances.insert(instance, Arc::clone(id));
        }
        if value.is_none() {
            self.soft.confirmed.remove(id);
            self.soft.offsets.remove(id);
        }
    }

    fn replay_assignment(&mut self, id: &MemberId, value: Option<&Arc<Assignment>>) {
        let old = put(&mut self.modern.assignments, id, value.cloned()).unwrap_or_default();
        let new = value.cloned().unwrap_or_default();
        if old.assigned != new.assigned {
            self.soft.confirmed.remove(id);
            if self.members.get(id).is_some_and(|member| member.user_endpoint.is_some()) {
                self.change_endpoints();
            }
        } else if old.revoking == new.revoking {
            return;
        }
        for (task, _) in old.held().filter(|(task, _)| !new.holds(task)) {
            self.holders.remove(&(task.clone(), Arc::clone(id)));
        }
        for (task, role) in new.held() {
            self.holders.insert((task.clone(), Arc::clone(id)), role);
        }
    }

    fn change_endpoints(&mut self) {
        self.soft.endpoint_epoch = self.soft.endpoint_epoch.checked_add(1).unwrap_or(1);
    }
}
