//! A step that changes one Streams group: its epochs, target assignment, members and timers.

use std::sync::Arc;

use klamm_protocol::records::StreamsGroupMetadataValue;
use klamm_protocol::records::streams_group_metadata_value::LastAssignmentConfig;
use klamm_types::Timestamp;

use super::assignor::{Candidate, assign};
use super::group::{CheckedTopics, SoftState, StreamsGroup};
use super::reconciliation::{Owned, Reconciliation};
use super::record::{Assignment, MemberState, StreamsRecord, Task, Tasks};
use super::settings::StreamsSettings;
use super::topology::layout::Layout;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::TimerKey;
use crate::group::{GroupId, GroupRecord, MemberId, TargetEpochValue};

/// The validated topology epoch of a group that is not ready.
const NOT_VALIDATED: i32 = -1;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::group) enum StreamsTimer {
    /// Until then, a group that was empty waits for more members. The next heartbeat computes the target.
    InitialDelay,
    /// The member is removed unless it sends a heartbeat.
    Session(MemberId),
    /// The member is removed unless it has revoked its tasks.
    Revocation(MemberId),
}

/// A step for the group `id`, which may not exist yet.
pub(in crate::group) struct StreamsStep<'s, 'c> {
    pub(super) shard: &'s mut GroupShard,
    pub(super) step: &'s mut Step<'c>,
    pub(super) id: &'s GroupId,
    pub(super) settings: StreamsSettings,
}

impl<'s, 'c> StreamsStep<'s, 'c> {
    pub(in crate::group) fn new(shard: &'s mut GroupShard, step: &'s mut Step<'c>, id: &'s GroupId) -> Self {
        let settings = shard.config.streams.of_group(id, &step.context.image);
        Self { shard, step, id, settings }
    }

    /// A copy of the group, which is empty if there is no such Streams group.
    pub(super) fn group(&self) -> StreamsGroup {
        self.shard.streams_group(self.id).cloned().unwrap_or_default()
    }

    pub(super) fn change_soft_state(&mut self, change: impl FnOnce(&mut SoftState)) {
        if let Some(Membership::Streams(group)) =
            self.shard.group_mut(self.id).map(|group| &mut group.membership)
        {
            change(&mut group.soft);
        }
    }

    pub(super) fn write(&mut self, record: StreamsRecord) {
        self.shard.write(self.step, GroupRecord::Streams { group: Arc::clone(self.id), record });
    }

    fn key(&self, timer: StreamsTimer) -> TimerKey {
        TimerKey::Streams(Arc::clone(self.id), timer)
    }

    pub(super) fn set_timer(&mut self, timer: StreamsTimer, timeout_ms: i32) {
        let deadline = self.step.context.now.plus_millis(i64::from(timeout_ms.max(0)));
        self.shard.timers.set(self.key(timer), deadline);
    }

    pub(super) fn cancel_timer(&mut self, timer: StreamsTimer) {
        self.shard.timers.cancel(&self.key(timer));
    }

    pub(super) fn is_in_initial_delay(&self) -> bool {
        let end = self.shard.timers.deadline(&self.key(StreamsTimer::InitialDelay));
        end.is_some_and(|end| end > self.step.context.now)
    }

    /// The layout of the group's topology under the current metadata. It is computed again if its topics changed.
    pub(super) fn check_topics(&mut self) -> CheckedTopics {
        let group = self.group();
        let image = &self.step.context.image;
        let metadata_offset = image.provenance.last_offset;
        let known = group.soft.topics;
        if let Some(known) = known.as_ref().filter(|known| known.metadata_offset == metadata_offset) {
            return known.clone();
        }
        let topics = group.topology.iter().flat_map(|topology| topology.topics());
        let hash = self.shard.topic_hashes.of_topics(image, topics);
        let layout = match (known, &group.topology) {
            (Some(known), _) if known.hash == hash => known.layout,
            (_, Some(topology)) => Arc::new(Layout::new(topology, image)),
            (_, None) => Arc::default(),
        };
        let checked = CheckedTopics { metadata_offset, hash, layout };
        self.change_soft_state(|soft| soft.topics = Some(checked.clone()));
        checked
    }

    /// Raises the group epoch if `member_changed`, or if the topics or the assignor's settings have changed. Computes
    /// the target assignment if that is due.
    pub(super) fn update_group(&mut self, topics: &CheckedTopics, member_changed: bool) {
        let group = self.group();
        let old = group.value.as_deref().cloned().unwrap_or_default();
        let validated = group.topology.as_ref().filter(|_| topics.layout.problem.is_none());
        let mut new = StreamsGroupMetadataValue {
            metadata_hash: topics.hash,
            validated_topology_epoch: validated.map_or(NOT_VALIDATED, |topology| topology.value.epoch),
            last_assignment_configs: Some(self.assignment_configs()),
            ..old.clone()
        };
        let topics_changed = new.metadata_hash != old.metadata_hash
            || new.validated_topology_epoch != old.validated_topology_epoch;
        if member_changed || new != old {
            new.epoch = group.epoch().saturating_add(1);
            self.write(StreamsRecord::Group(Some(Arc::new(new))));
        }
        let group = self.group();
        let computed_at = Timestamp(group.target_epoch.map_or(0, |target| target.time));
        let age_ms = self.step.context.wall.millis_since(computed_at);
        // The interval keeps the work from growing quadratically while many members join. It must not keep tasks
        // whose topics are gone (`tasks-need-their-topics`).
        let is_early = (0..i64::from(self.settings.assignment_interval_ms)).contains(&age_ms)
            && group.members.len() > 1
            && !topics_changed;
        if group.epoch() > group.assignment_epoch() && !is_early && !self.is_in_initial_delay() {
            self.write_targets(&group, &topics.layout);
        }
    }

    fn assignment_configs(&self) -> Vec<LastAssignmentConfig> {
        let configs = [
            ("num.standby.replicas", self.settings.standby_replicas.to_string()),
            ("rack.aware.assignment.tags", self.settings.required_tags.join(",")),
        ];
        let given = configs.into_iter().filter(|(_, value)| !value.is_empty());
        given.map(|(key, value)| LastAssignmentConfig { key: key.to_owned(), value }).collect()
    }

    fn write_targets(&mut self, group: &StreamsGroup, layout: &Layout) {
        let mut tasks = Vec::new();
        for (id, count) in &layout.tasks {
            let subtopology = group.topology.as_ref().and_then(|topology| topology.subtopology(id));
            let has_state = subtopology.is_some_and(|known| !known.state_changelog_topics.is_empty());
            tasks.extend(
                (0..*count).map(|partition| (Task { subtopology: Arc::clone(id), partition }, has_state)),
            );
        }
        let no_tasks = Tasks::new();
        let no_offsets = Arc::default();
        let members = group.members.iter().map(|(id, member)| Candidate {
            process: &member.process_id,
            current: group.assignments.get(id).map_or(&no_tasks, |current| &current.assigned),
            offsets: group.soft.offsets.get(id).map_or(&no_offsets, |offsets| &offsets.current),
        });
        let standbys = usize::try_from(self.settings.standby_replicas).unwrap_or(0);
        let targets = assign(&tasks, &members.collect::<Vec<_>>(), standbys);
        for (member, target) in group.members.keys().zip(targets) {
            if group.targets.get(member).map(AsRef::as_ref) != Some(&target) {
                self.write(StreamsRecord::Target(Arc::clone(member), Some(Arc::new(target))));
            }
        }
        self.write_target_epoch(group.epoch());
    }

    fn write_target_epoch(&mut self, epoch: i32) {
        self.write(StreamsRecord::TargetEpoch(Some(TargetEpochValue {
            epoch,
            time: self.step.context.wall.0,
        })));
    }

    /// Moves `member`, whose request has `known_epoch`, as far as possible towards its target.
    pub(super) fn reconcile(&mut self, member: &MemberId, known_epoch: i32, owned: Option<&Owned>) {
        let group = self.group();
        let joins = known_epoch == 0;
        if !joins && group.is_reconciled(member) {
            return;
        }
        let before = group.assignment(member);
        let nothing = Assignment::default();
        let reconciliation = Reconciliation {
            // A member that joins has no tasks, and may be in another process than before.
            current: if joins { &nothing } else { &before },
            known_epoch,
            target_epoch: group.assignment_epoch(),
            target: &group.targets.get(member).cloned().unwrap_or_default(),
            owned,
        };
        let after = reconciliation.next(|task, role| group.is_free(task, role, member));
        if after == *before {
            return;
        }
        let timer = StreamsTimer::Revocation(Arc::clone(member));
        match group.members.get(member).filter(|_| after.state == MemberState::Unrevoked) {
            Some(value) => self.set_timer(timer, value.rebalance_timeout_ms),
            None => self.cancel_timer(timer),
        }
        self.write(StreamsRecord::Assignment(Arc::clone(member), Some(Arc::new(after))));
    }

    /// Removes `member` and releases its tasks.
    pub(super) fn remove_member(&mut self, member: &MemberId) {
        self.forget_member(member);
        let group = self.group();
        let epoch = group.epoch().saturating_add(1);
        let value =
            StreamsGroupMetadataValue { epoch, ..group.value.as_deref().cloned().unwrap_or_default() };
        self.write(StreamsRecord::Group(Some(Arc::new(value))));
        if group.is_empty() {
            // The group's offsets expire relative to the time in this record.
            self.write_target_epoch(epoch);
            self.cancel_timer(StreamsTimer::InitialDelay);
            self.change_soft_state(|soft| soft.shutdown_requester = None);
        }
    }

    /// Cancels the timers of `member`, and writes its tombstones in the order that Kafka requires.
    pub(super) fn forget_member(&mut self, member: &MemberId) {
        self.cancel_timer(StreamsTimer::Session(Arc::clone(member)));
        self.cancel_timer(StreamsTimer::Revocation(Arc::clone(member)));
        self.write(StreamsRecord::Assignment(Arc::clone(member), None));
        self.write(StreamsRecord::Target(Arc::clone(member), None));
        self.write(StreamsRecord::Member(Arc::clone(member), None));
    }

    pub(in crate::group) fn on_timer(&mut self, timer: StreamsTimer) {
        if let StreamsTimer::Session(member) | StreamsTimer::Revocation(member) = timer
            && self.group().members.contains_key(&member)
        {
            self.remove_member(&member);
        }
    }

    /// Called when this broker has become the coordinator. All members get their full timeouts.
    pub(in crate::group) fn on_loaded(&mut self) {
        // Members still have the endpoint epoch of the previous coordinator, which must not match by chance.
        let endpoint_epoch = (self.step.context.random as i32 & i32::MAX).max(1);
        self.change_soft_state(|soft| *soft = SoftState { endpoint_epoch, ..SoftState::default() });
        let group = self.group();
        for (member, value) in group.members.iter() {
            self.set_timer(StreamsTimer::Session(Arc::clone(member)), self.settings.session_timeout_ms);
            if group.assignment(member).state == MemberState::Unrevoked {
                self.set_timer(StreamsTimer::Revocation(Arc::clone(member)), value.rebalance_timeout_ms);
            }
        }
    }
}
