//! The state of a consumer group, and the checks that only read it.

use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicName};

use super::reconciliation::MemberState;
use super::subscriptions::Subscriptions;
use crate::group::request::Committer;
use crate::group::{
    ConsumerGroupValue, ConsumerMemberValue, CurrentAssignmentValue, GroupId, GroupRecord, MemberId,
    PartitionsByTopic, ResolvedRegexValue, TargetEpochValue,
};

/// The members, epochs and assignments of a consumer group.
///
/// Each of the first six fields has the data of one record type, and does not depend on the order of the records. The
/// next three are derived from them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConsumerGroup {
    pub(super) epoch: Option<ConsumerGroupValue>,
    pub(super) target_epoch: Option<TargetEpochValue>,
    pub(super) members: PersistentMap<MemberId, Arc<ConsumerMemberValue>>,
    pub(super) targets: PersistentMap<MemberId, Arc<PartitionsByTopic>>,
    pub(super) assignments: PersistentMap<MemberId, Arc<CurrentAssignmentValue>>,
    pub(super) regexes: PersistentMap<Arc<str>, Arc<ResolvedRegexValue>>,
    pub(super) instances: PersistentMap<Arc<str>, MemberId>,
    /// The owner of each partition, including partitions that the owner has to revoke (`one-owner-per-partition`).
    pub(super) owners: PersistentMap<(TopicId, PartitionId), MemberId>,
    pub(super) subscriptions: Subscriptions,
    /// The offset of the metadata for which the hash of the subscribed topics was last checked. Not stored.
    pub(super) topics_checked_at: Option<Offset>,
}

impl ConsumerGroup {
    /// The group epoch. It starts at 1, and is stored from 2 on.
    pub(super) fn epoch(&self) -> i32 {
        self.epoch.map_or(1, |value| value.epoch)
    }

    /// The group epoch for which the target assignment was computed; 0 if there is none.
    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(0, |value| value.epoch)
    }

    /// The current assignment of `member`. A member without a record has just joined.
    pub(super) fn assignment(&self, member: &str) -> Arc<CurrentAssignmentValue> {
        self.assignments.get(member).cloned().unwrap_or_default()
    }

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
        } else if self.epoch() > self.assignment_epoch() {
            "Assigning"
        } else if self.members.keys().any(|member| !self.is_reconciled(member)) {
            "Reconciling"
        } else {
            "Stable"
        }
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// When the group became empty (since 1970). `None` if it has members, or if the time is unknown.
    ///
    /// When the last member leaves, the time is stored in the target assignment epoch record.
    pub(in crate::group) fn empty_since(&self) -> Option<Timestamp> {
        let stored = self.target_epoch.filter(|target| target.epoch == self.epoch() && target.time > 0);
        stored.filter(|_| self.is_empty()).map(|target| Timestamp(target.time))
    }

    pub(in crate::group) fn subscribes_to(&self, topic: &TopicName) -> bool {
        let name = topic.as_str();
        let by_regex = |resolved: &Arc<ResolvedRegexValue>| {
            resolved.topics.binary_search_by(|known| known.as_str().cmp(name)).is_ok()
        };
        self.subscriptions.has_topic(name) || self.regexes.values().any(by_regex)
    }

    /// Checks whether `committer` may commit offsets for `partitions`. If one partition has a stale epoch, all fail.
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

    /// Whether the group has no records left.
    pub(super) fn is_forgotten(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.assignments.is_empty()
            && self.regexes.is_empty()
    }

    /// Asserts `one-owner-per-partition` and `group-epochs-in-order`, and that the derived fields match the records.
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
            GroupRecord::ConsumerGroup { value, .. } => self.epoch = *value,
            GroupRecord::TargetEpoch { value, .. } => self.target_epoch = *value,
            GroupRecord::ConsumerMember { member, value, .. } => self.replay_member(member, value.as_ref()),
            GroupRecord::CurrentAssignment { member, value, .. } => {
                self.replay_assignment(member, value.as_ref());
            }
            GroupRecord::TargetAssignment { member, value, .. } => {
                put(&mut self.targets, member, value.as_ref());
            }
            GroupRecord::ResolvedRegex { regex, value, .. } => {
                put(&mut self.regexes, regex, value.as_ref());
            }
            _ => {}
        }
    }

    fn replay_member(&mut self, id: &MemberId, value: Option<&ConsumerMemberValue>) {
        if let Some(old) = put(&mut self.members, id, value) {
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

    /// The newest record that includes a partition determines its owner. While the log is being compacted, the record
    /// with which the previous owner gave up the partition may already be missing.
    fn replay_assignment(&mut self, id: &MemberId, value: Option<&CurrentAssignmentValue>) {
        let old = put(&mut self.assignments, id, value).unwrap_or_default();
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

/// Applies a record's value for `key`. Returns the previous value.
fn put<V: Clone>(
    map: &mut PersistentMap<Arc<str>, Arc<V>>,
    key: &Arc<str>,
    value: Option<&V>,
) -> Option<Arc<V>> {
    match value {
        Some(value) => map.insert(Arc::clone(key), Arc::new(value.clone())),
        None => map.remove(key),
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
