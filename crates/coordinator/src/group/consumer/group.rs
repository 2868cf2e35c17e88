//! The state of a consumer group, and the checks that only read it.

use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, TopicId, TopicName};

use super::reconciliation::MemberState;
use super::subscriptions::Subscriptions;
use super::subscriptions::regex::TopicRegex;
use crate::group::caller::Committer;
use crate::group::modern::{ModernGroup, put};
use crate::group::{
    ConsumerMemberValue, CurrentAssignmentValue, GroupId, GroupRecord, MemberId, PartitionsByTopic,
    ResolvedRegexValue,
};

/// The members, epochs and assignments of a consumer group.
///
/// `modern` and `regexes` have the data of the records. `instances`, `owners` and `subscriptions` are derived
/// from them.
#[derive(Clone, PartialEq, Eq, Debug, Default, derive_more::Deref)]
pub struct ConsumerGroup {
    #[deref]
    modern: ModernGroup<ConsumerMemberValue, PartitionsByTopic, CurrentAssignmentValue, 0>,
    pub(super) regexes: PersistentMap<Arc<str>, Arc<ResolvedRegexValue>>,
    pub(super) instances: PersistentMap<Arc<str>, MemberId>,
    /// The owner of each partition, including partitions that the owner has to revoke
    /// (`one-owner-per-partition`).
    pub(super) owners: PersistentMap<(TopicId, PartitionId), MemberId>,
    pub(super) subscriptions: Subscriptions,
    /// The offset of the metadata for which the hash of the subscribed topics was last checked. Not stored.
    pub(super) topics_checked_at: Option<Offset>,
}

impl ConsumerGroup {
    /// Whether `member` owns exactly the partitions of its target assignment.
    pub(super) fn is_reconciled(&self, member: &str) -> bool {
        let assignment = self.assignments.get(member);
        assignment.is_some_and(|assignment| {
            assignment.state == MemberState::Stable.code() && assignment.epoch == self.assignment_epoch()
        })
    }

    /// The part of the state that is restored from records.
    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> Self {
        Self { topics_checked_at: None, ..self.clone() }
    }

    /// Kafka's name for the group state.
    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.needs_target() {
            "Assigning"
        } else if self.members.keys().any(|member| !self.is_reconciled(member)) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    /// The subscribed topics, also those that expressions have matched. A name may repeat.
    pub(in crate::group) fn topic_names(&self) -> impl Iterator<Item = &str> {
        let by_regex = self.regexes.values().flat_map(|resolved| &resolved.topics).map(String::as_str);
        self.subscriptions.topics().chain(by_regex)
    }

    pub(in crate::group) fn subscribes_to(&self, topic: &TopicName) -> bool {
        let name = topic.as_str();
        let by_regex = |resolved: &Arc<ResolvedRegexValue>| {
            resolved.topics.binary_search_by(|known| known.as_str().cmp(name)).is_ok()
        };
        self.subscriptions.has_topic(name) || self.regexes.values().any(by_regex)
    }

    /// Whether a member's regular expression matches `topic`, also if it has not been resolved for that yet.
    pub(in crate::group) fn has_regex_for(&self, topic: &TopicName) -> bool {
        let mut regexes = self.subscriptions.regexes().filter_map(|regex| TopicRegex::new(regex).ok());
        regexes.any(|regex| regex.is_match(topic.as_str()))
    }

    /// Checks whether `committer` may commit offsets for `partitions`. If one partition has a stale epoch,
    /// all fail.
    pub(in crate::group) fn check_commit(
        &self,
        committer: &Committer<'_>,
        partitions: &[(TopicId, PartitionId)],
    ) -> Result<(), ErrorCode> {
        let unnamed = committer.transactional && committer.member.is_empty();
        if committer.epoch < 0 && (self.is_empty() || unnamed) {
            return Ok(());
        }
        let member = self.members.get(committer.member).ok_or(ErrorCode::UnknownMemberId)?;
        let classic = member.classic.is_some();
        if !classic && !committer.transactional && committer.version < 9 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let stale = if classic || !committer.knows_group_errors() {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        };
        let assignment = self.assignment(committer.member);
        // An older epoch is valid for partitions that the member has owned since then (KIP-1251).
        let held = |partition: &(TopicId, PartitionId)| {
            let since = assignment.assigned.get(partition).or_else(|| assignment.revoking.get(partition));
            since.is_some_and(|since| committer.epoch >= *since)
        };
        let current = committer.epoch == assignment.epoch;
        let older = !classic && (0..assignment.epoch).contains(&committer.epoch);
        if current || older && partitions.iter().all(held) { Ok(()) } else { Err(stale) }
    }

    /// Checks whether a client may fetch offsets as `member` in `epoch`.
    pub(in crate::group) fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(id) = member.filter(|id| epoch >= 0 || !id.is_empty()) else { return Ok(()) };
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        match self.assignment(id).epoch == epoch {
            true => Ok(()),
            false if member.classic.is_some() => Err(ErrorCode::IllegalGeneration),
            false => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    /// The tombstones for all records of the group `id` except its offsets.
    pub(in crate::group) fn tombstones(&self, id: &GroupId) -> Vec<GroupRecord> {
        let group = || Arc::clone(id);
        let mut records = Vec::new();
        records.extend(self.assignments.keys().map(|member| GroupRecord::CurrentAssignment {
            group: group(),
            member: Arc::clone(member),
            value: None,
        }));
        records.extend(self.targets.keys().map(|member| GroupRecord::TargetAssignment {
            group: group(),
            member: Arc::clone(member),
            value: None,
        }));
        records.push(GroupRecord::TargetEpoch { group: group(), value: None });
        records.extend(self.members.keys().map(|member| GroupRecord::ConsumerMember {
            group: group(),
            member: Arc::clone(member),
            value: None,
        }));
        records.extend(self.regexes.keys().map(|regex| GroupRecord::ResolvedRegex {
            group: group(),
            regex: Arc::clone(regex),
            value: None,
        }));
        records.push(GroupRecord::ConsumerGroupTopics { group: group() });
        records.push(GroupRecord::ConsumerGroup { group: group(), value: None });
        records
    }

    /// Asserts `one-owner-per-partition` and `group-epochs-in-order`, and that the derived fields match the
    /// records.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let mut again = Self::default();
        for (id, member) in self.members.iter() {
            again.replay_member(id, Some(member));
        }
        assert_eq!((&again.instances, &again.subscriptions), (&self.instances, &self.subscriptions));
        assert!(self.assignment_epoch() <= self.epoch(), "group-epochs-in-order");
        for (id, assignment) in self.assignments.iter() {
            assert!(self.members.contains_key(id), "{id} has partitions but is no member");
            assert!(assignment.epoch <= self.assignment_epoch(), "group-epochs-in-order: member {id}");
            for partition in assignment.partitions() {
                assert_eq!(
                    self.owners.get(partition),
                    Some(id),
                    "one-owner-per-partition: {partition:?} has two owners"
                );
            }
            again.replay_assignment(id, Some(assignment));
        }
        assert_eq!(again.owners, self.owners);
    }

    pub(super) fn replay(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::ConsumerGroup { value, .. } => self.modern.epoch = *value,
            GroupRecord::TargetEpoch { value, .. } => self.modern.target_epoch = *value,
            GroupRecord::ConsumerMember { member, value, .. } => self.replay_member(member, value.as_ref()),
            GroupRecord::CurrentAssignment { member, value, .. } => {
                self.replay_assignment(member, value.as_ref());
            }
            GroupRecord::TargetAssignment { member, value, .. } => {
                put(&mut self.modern.targets, member, value.clone().map(Arc::new));
            }
            GroupRecord::ResolvedRegex { regex, value, .. } => {
                put(&mut self.regexes, regex, value.clone().map(Arc::new));
            }
            _ => {}
        }
    }

    fn replay_member(&mut self, id: &MemberId, value: Option<&ConsumerMemberValue>) {
        if let Some(old) = put(&mut self.modern.members, id, value.cloned().map(Arc::new)) {
            self.subscriptions.remove(&old);
            let instance = old.instance.as_ref();
            if let Some(instance) = instance.filter(|instance| self.instances.get(*instance) == Some(id)) {
                self.instances.remove(instance);
            }
        }
        if let Some(value) = value {
            self.subscriptions.add(value);
            if let Some(instance) = &value.instance {
                self.instances.insert(Arc::clone(instance), Arc::clone(id));
            }
        }
    }

    /// The newest record that includes a partition determines its owner. While the log is being compacted,
    /// the record with which the previous owner gave up the partition may already be missing.
    fn replay_assignment(&mut self, id: &MemberId, value: Option<&CurrentAssignmentValue>) {
        let old = put(&mut self.modern.assignments, id, value.cloned().map(Arc::new)).unwrap_or_default();
        let empty = CurrentAssignmentValue::default();
        let new = value.unwrap_or(&empty);
        for partition in old.partitions().filter(|partition| !new.has(partition)) {
            if self.owners.get(partition) == Some(id) {
                self.owners.remove(partition);
            }
        }
        for partition in new.partitions() {
            if self.owners.get(partition) != Some(id) {
                self.owners.insert(*partition, Arc::clone(id));
            }
        }
    }
}

impl CurrentAssignmentValue {
    /// All partitions that the member owns, including those that it has to revoke.
    pub(super) fn partitions(&self) -> impl Iterator<Item = &(TopicId, PartitionId)> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(super) fn has(&self, partition: &(TopicId, PartitionId)) -> bool {
        self.assigned.contains_key(partition) || self.revoking.contains_key(partition)
    }
}
