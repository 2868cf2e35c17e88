//! A step that changes one Streams group: its epochs, target assignment, members and timers.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::records::StreamsGroupMetadataValue;
use klamm_protocol::records::streams_group_metadata_value::LastAssignmentConfig;
use klamm_types::RebalanceCause;

use super::assignor::{Candidate, assign};
use super::group::{CheckedTopics, SoftState, StreamsGroup};
use super::reconciliation::{Owned, Reconciliation};
use super::record::{Assignment, MemberState, StreamsRecord, Task, Tasks};
use super::settings::StreamsSettings;
use super::topology::layout::Layout;
use crate::group::modern::{GroupType, ModernStep};
use crate::group::shard::{GroupShard, Membership};
use crate::group::timer::{StreamsTimer, TimerKey};
use crate::group::{GroupConfig, GroupId, GroupRecord, MemberId, TargetEpochValue};

/// The validated topology epoch of a group that is not ready.
const NOT_VALIDATED: i32 = -1;

/// A step that handles one request or timer of a Streams group.
pub(in crate::group) type StreamsStep<'s, 'c> = ModernStep<'s, 'c, StreamsGroup>;

impl GroupType for StreamsGroup {
    type Settings = StreamsSettings;
    type Timer = StreamsTimer;

    fn settings(id: &str, config: &GroupConfig, image: &MetadataImage) -> StreamsSettings {
        config.streams.of_group(id, image)
    }

    fn timer_key(id: GroupId, timer: StreamsTimer) -> TimerKey {
        TimerKey::Streams(id, timer)
    }

    fn new_membership() -> Membership {
        Membership::Streams(Box::default())
    }

    fn in_membership(membership: &mut Membership) -> Option<&mut Self> {
        if let Membership::Streams(group) = membership { Some(group) } else { None }
    }

    fn is_forgotten(&self) -> bool {
        !self.has_records() && self.topology.is_none()
    }

    fn member_tombstones(id: &GroupId, member: &MemberId) -> [GroupRecord; 3] {
        let key = || Arc::clone(member);
        [
            StreamsRecord::Assignment(key(), None),
            StreamsRecord::Target(key(), None),
            StreamsRecord::Member(key(), None),
        ]
        .map(|record| GroupRecord::Streams { group: Arc::clone(id), record })
    }

    fn target_epoch_record(group: GroupId, value: TargetEpochValue) -> GroupRecord {
        GroupRecord::Streams { group, record: StreamsRecord::TargetEpoch(Some(value)) }
    }
}

impl StreamsStep<'_, '_> {
    /// A copy of the group, which is empty if there is no such Streams group.
    pub(super) fn group(&self) -> StreamsGroup {
        self.shard.streams_group(self.id).cloned().unwrap_or_default()
    }

    pub(super) fn change_soft_state(&mut self, change: impl FnOnce(&mut SoftState)) {
        self.update(|group| change(&mut group.soft));
    }

    pub(super) fn write(&mut self, record: StreamsRecord) {
        self.shard.write(self.step, GroupRecord::Streams { group: Arc::clone(self.id), record });
    }

    pub(super) fn is_in_initial_delay(&self) -> bool {
        self.deadline(StreamsTimer::InitialDelay).is_some_and(|end| end > self.step.context.now)
    }

    /// The layout of the group's topology under the current metadata. It is computed again if its topics
    /// changed.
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

    /// Raises the group epoch if `member_changed`, or if the topics or the assignor's settings have changed.
    /// Computes the target assignment if that is due.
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
        // A change of the topics does not wait for the assignment interval, or members would keep tasks whose
        // topics are gone (`tasks-need-their-topics`).
        let is_early = !topics_changed
            && group.is_target_too_recent(self.step.context.wall, self.settings.assignment_interval_ms);
        if group.needs_target() && !is_early && !self.is_in_initial_delay() {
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

    pub(in crate::group) fn fence_members(&mut self) {
        for member in self.group().members.keys() {
            self.remove_member(member);
        }
    }

    /// Cancels the timers of `member`, and writes its tombstones.
    pub(super) fn forget_member(&mut self, member: &MemberId) {
        self.cancel_timer(StreamsTimer::Session(Arc::clone(member)));
        self.cancel_timer(StreamsTimer::Revocation(Arc::clone(member)));
        self.write_member_tombstones(member);
    }

    pub(in crate::group) fn on_timer(&mut self, timer: StreamsTimer) {
        let (member, cause) = match timer {
            StreamsTimer::Session(member) => (member, RebalanceCause::SessionTimeout),
            StreamsTimer::Revocation(member) => (member, RebalanceCause::RebalanceTimeout),
            StreamsTimer::InitialDelay => return,
        };
        if self.group().members.contains_key(&member) {
            self.blame(&member, cause);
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

impl GroupShard {
    /// Returns `None` if the group does not exist or has another type.
    pub(in crate::group) fn streams_group(&self, id: &str) -> Option<&StreamsGroup> {
        match &self.group(id)?.membership {
            Membership::Streams(group) => Some(group),
            _ => None,
        }
    }

    /// Applies a record of type 17 or 19 to 23.
    pub(in crate::group) fn replay_streams_group(&mut self, id: &GroupId, record: &StreamsRecord) {
        self.replay_modern_group(id, record.is_tombstone(), |group: &mut StreamsGroup| group.replay(record));
    }
}
