//! Begins and finishes the changes that initialize, reset or delete the state of a group's share partitions.
//! In between, the broker carries the change out at the share coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, TopicId};

use super::group::{PendingChange, ShareGroup};
use super::record::{NamedPartitions, ShareMemberValue, ShareRecord, ShareTopicsValue};
use super::request::{ShareResponse, StartOffsets, StateChange, StateOutcome};
use super::step::ShareStep;
use crate::RequestId;
use crate::collect::CollectSmall as _;
use crate::group::shard::{GroupShard, Membership, Step};
use crate::group::timer::ShareTimer;
use crate::group::{ApiError, GroupId, GroupResponse};

impl ShareStep<'_, '_> {
    /// Begins to initialize the partitions of a member's topics that have no state yet. `previous` is its
    /// subscription before this heartbeat.
    pub(super) fn maybe_begin_initialization(
        &mut self,
        member: &ShareMemberValue,
        previous: Option<&ShareMemberValue>,
    ) -> Option<Arc<StateChange>> {
        let group = self.group();
        if group.pending.is_some() {
            return None;
        }
        let known = group.topics();
        let mut offsets = StartOffsets::new();
        for topic in member.existing_topics(&self.step.context.image) {
            let initialized = known.initialized.get(&topic.id).map(|known| known.partitions.len());
            if initialized.is_some_and(|count| count >= topic.partition_count()) {
                continue;
            }
            // A new partition of a topic that the group already reads starts at 0, or its first records would
            // be lost. So does a new topic that takes the name of a deleted one while the member runs.
            let continues = previous.is_some_and(|previous| previous.topics.contains(topic.name.as_str()))
                && self.step.context.image.deleted_namesake(topic).is_some_and(|old| group.has_topic(old.id));
            let start = (initialized.is_some() || continues).then_some(Offset(0));
            let partitions = topic.partitions().map(|(partition, _)| partition);
            let missing = partitions.filter(|partition| !known.is_initialized(topic.id, *partition));
            offsets.insert(topic.id, missing.map(|partition| (partition, start)).collect_small());
        }
        offsets.retain(|_, partitions| !partitions.is_empty());
        (!offsets.is_empty()).then(|| self.begin_change(&BTreeSet::new(), offsets, false))
    }

    /// Begins AlterShareGroupOffsets. The new group epoch fences the writes of leaders that have the old
    /// state.
    pub(super) fn begin_reset(&mut self, offsets: StartOffsets) -> Result<Arc<StateChange>, ApiError> {
        self.shard.share_group(self.id)?.map_or(Ok(()), ShareGroup::check_idle)?;
        self.raise_epoch();
        self.assign();
        Ok(self.begin_change(&BTreeSet::new(), offsets, false))
    }

    /// Begins DeleteShareGroupOffsets.
    pub(super) fn begin_topic_deletion(
        &mut self,
        topics: &BTreeSet<TopicId>,
    ) -> Result<Arc<StateChange>, ApiError> {
        self.shard.existing_share_group(self.id)?.check_idle()?;
        Ok(self.begin_change(topics, StartOffsets::new(), false))
    }

    /// Handles one group of a DeleteGroups request. If the group has state in the share coordinator, that
    /// state is deleted first.
    pub(in crate::group) fn delete_group(&mut self, request: RequestId) {
        let group = self.group();
        let known = group.topics();
        let topics = known.initializing.keys().chain(known.initialized.keys()).chain(known.deleting.keys());
        let topics: BTreeSet<TopicId> = topics.copied().collect_small();
        let response = match group.check_idle() {
            Err(error) => GroupResponse::DeleteGroup(error.code),
            Ok(()) if topics.is_empty() => {
                self.write_group_tombstones();
                GroupResponse::DeleteGroup(ErrorCode::None)
            }
            Ok(()) => {
                let change = self.begin_change(&topics, StartOffsets::new(), true);
                GroupResponse::Share(ShareResponse::Begun(Ok(change)))
            }
        };
        self.step.respond(request, response);
    }

    /// Stores the intent to delete the state of the topics `delete`, and to initialize the partitions of
    /// `initialize`.
    fn begin_change(
        &mut self,
        delete: &BTreeSet<TopicId>,
        initialize: StartOffsets,
        deletes_group: bool,
    ) -> Arc<StateChange> {
        let group = self.group();
        let context = self.step.context;
        let mut topics = (*group.topics()).clone();
        let mut change = StateChange {
            id: context.random,
            state_epoch: group.epoch(),
            timeout_ms: self.shard.config.share.state_change_timeout_ms,
            issued_at: context.wall,
            delete: BTreeMap::new(),
            initialize: StartOffsets::new(),
        };
        // A deletion that has not finished is repeated before its topic is initialized again.
        let unfinished = initialize.keys().filter(|id| topics.deleting.contains_key(id));
        let delete = delete.iter().chain(unfinished).filter(|id| topics.contains(**id));
        for id in delete.copied().collect::<Vec<_>>() {
            let mut partitions = topics.mark_deleting(id);
            let existing = context.image.topics.topic(id).into_iter().flat_map(|topic| topic.partitions());
            partitions.extend(existing.map(|(partition, _)| partition));
            change.delete.insert(id, partitions.into_iter().collect());
        }
        for (id, offsets) in &initialize {
            // A partition that is reset stays initialized. Otherwise a heartbeat would initialize it again
            // after a failed reset, and the group would lose its position.
            let new = offsets.keys().filter(|partition| !topics.is_initialized(*id, **partition));
            let partitions = new.copied().collect_small();
            let name = context.image.topics.topic(*id).map(|topic| topic.name.to_string());
            add(
                &mut topics.initializing,
                *id,
                NamedPartitions { name: name.unwrap_or_default(), partitions },
            );
        }
        change.initialize = initialize;
        self.write_topics(topics);

        self.set_timer(ShareTimer::StateChange, change.timeout_ms);
        let change = Arc::new(change);
        self.update(|group| {
            group.pending = Some(PendingChange { change: Arc::clone(&change), deletes_group });
        });
        change
    }

    /// Stores what the pending change has achieved. A topic is marked as initialized only if all its
    /// partitions have succeeded. Otherwise the failed ones would later look newly added, and start at offset 0.
    pub(super) fn finish_change(
        &mut self,
        outcome: &StateOutcome,
    ) -> Result<BTreeMap<TopicId, ErrorCode>, ApiError> {
        let group = self.group();
        let Some(pending) = group.pending.as_ref().filter(|pending| pending.change.id == outcome.id) else {
            let message =
                "The group coordinator has changed, or the share coordinator has responded too late.";
            return Err(ApiError::new(ErrorCode::CoordinatorNotAvailable, message));
        };
        self.update(|group| group.pending = None);
        self.cancel_timer(ShareTimer::StateChange);
        let changed = pending.change.delete.keys().chain(pending.change.initialize.keys());
        let codes = changed
            .map(|id| (*id, outcome.failed.get(id).copied().unwrap_or(ErrorCode::None)))
            .collect_small();
        if pending.deletes_group && outcome.failed.is_empty() {
            self.write_group_tombstones();
            return Ok(codes);
        }
        let succeeded = |id: &&TopicId| !outcome.failed.contains_key(*id);
        let mut topics = (*group.topics()).clone();
        for id in pending.change.delete.keys().filter(succeeded) {
            topics.deleting.remove(id);
        }
        for (id, offsets) in pending.change.initialize.iter().filter(|(id, _)| succeeded(id)) {
            topics.mark_initialized(*id, |partition| offsets.contains_key(partition));
        }
        let has_new_partitions = topics.initialized != group.topics().initialized;
        self.write_topics(topics);
        if has_new_partitions && !group.is_empty() || outcome.fenced_by.is_some() {
            self.raise_epoch_above(group.epoch().max(outcome.fenced_by.unwrap_or(0)));
            self.assign();
        }
        Ok(codes)
    }

    fn write_topics(&mut self, topics: ShareTopicsValue) {
        if topics != *self.group().topics() {
            self.write(ShareRecord::Topics(Some(topics)));
        }
    }

    /// Deletes a group without members.
    fn write_group_tombstones(&mut self) {
        self.write(ShareRecord::TargetEpoch(None));
        self.write(ShareRecord::Topics(None));
        self.write(ShareRecord::Epoch(None));
    }
}

impl GroupShard {
    /// Removes erased topics from all share groups. The share coordinator deletes their state by itself.
    ///
    /// A topic that is merely missing in the metadata stays: this broker's metadata may be behind.
    pub(in crate::group) fn forget_topics_of_share_groups(
        &mut self,
        step: &mut Step<'_>,
        deleted: &BTreeSet<TopicId>,
    ) {
        if deleted.is_empty() {
            return;
        }
        let groups = self.groups.iter().filter_map(|(id, group)| match &group.membership {
            Membership::Share(group) => Some((Arc::clone(id), group.topics.clone()?)),
            _ => None,
        });
        for (id, topics) in groups.collect::<Vec<(GroupId, _)>>() {
            let mut topics = (*topics).clone();
            topics.initializing.retain(|id, _| !deleted.contains(id));
            topics.initialized.retain(|id, _| !deleted.contains(id));
            topics.deleting.retain(|id, _| !deleted.contains(id));
            ShareStep::new(self, step, &id).write_topics(topics);
        }
    }
}

impl ShareGroup {
    /// Checks that an administrator may change the state of the group.
    fn check_idle(&self) -> Result<(), ApiError> {
        if !self.is_empty() {
            return Err(ApiError::new(ErrorCode::NonEmptyGroup, "The group is not empty."));
        }
        if self.pending.is_some() { Err(busy()) } else { Ok(()) }
    }
}

/// The error while another change is in progress. Clients retry after it.
pub(super) fn busy() -> ApiError {
    ApiError::new(ErrorCode::CoordinatorLoadInProgress, "The state of the share group is being changed.")
}

impl ShareTopicsValue {
    /// Moves a topic to `deleting`, and returns its partitions that were initializing or initialized.
    fn mark_deleting(&mut self, id: TopicId) -> BTreeSet<PartitionId> {
        let mut partitions = BTreeSet::new();
        for topic in [self.initializing.remove(&id), self.initialized.remove(&id)].into_iter().flatten() {
            partitions.extend(topic.partitions);
            self.deleting.insert(id, topic.name);
        }
        partitions
    }

    /// Moves the selected partitions of a topic from `initializing` to `initialized`. Does nothing if the
    /// topic has been deleted since its initialization began.
    fn mark_initialized(&mut self, id: TopicId, is_done: impl Fn(&PartitionId) -> bool) {
        let Some(NamedPartitions { name, partitions }) = self.initializing.remove(&id) else { return };
        let (done, rest) = partitions.into_iter().partition(is_done);
        add(&mut self.initialized, id, NamedPartitions { name: name.clone(), partitions: done });
        add(&mut self.initializing, id, NamedPartitions { name, partitions: rest });
    }
}

fn add(topics: &mut BTreeMap<TopicId, NamedPartitions>, id: TopicId, more: NamedPartitions) {
    if !more.partitions.is_empty() {
        let topic = topics.entry(id).or_default();
        topic.name = more.name;
        topic.partitions.extend(more.partitions);
    }
}
