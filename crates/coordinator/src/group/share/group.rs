//! The state of a share group, and how records change it.

use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_protocol::ErrorCode;
use klamm_types::Offset;

use super::record::{ShareAssignmentValue, ShareMemberValue, ShareRecord, ShareTopicsValue};
use super::request::StateChange;
use crate::group::shard::{GroupShard, Membership};
use crate::group::{ApiError, ConsumerGroupValue, GroupId, MemberId, PartitionsByTopic, TargetEpochValue};

/// The members, epochs, assignments and topics of a share group.
///
/// Each of the first six fields has the data of one record type. The others are not stored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareGroup {
    pub(super) epoch: Option<ConsumerGroupValue>,
    pub(super) target_epoch: Option<TargetEpochValue>,
    pub(super) members: PersistentMap<MemberId, Arc<ShareMemberValue>>,
    pub(super) targets: PersistentMap<MemberId, Arc<PartitionsByTopic>>,
    pub(super) assignments: PersistentMap<MemberId, Arc<ShareAssignmentValue>>,
    pub(super) topics: Option<Arc<ShareTopicsValue>>,
    /// The offset of the metadata for which the hash of the subscribed topics was last checked.
    pub(super) topics_checked_at: Option<Offset>,
    pub(super) pending: Option<PendingChange>,
}

/// A change whose outcome the group waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingChange {
    pub(super) change: Arc<StateChange>,
    /// Whether the group is deleted once the change has succeeded.
    pub(super) deletes_group: bool,
}

impl ShareGroup {
    /// The group epoch. It starts at 1, and is stored from 2 on.
    pub(super) fn epoch(&self) -> i32 {
        self.epoch.map_or(1, |value| value.epoch)
    }

    /// The group epoch for which the target assignment was computed; 0 if there is none.
    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(0, |value| value.epoch)
    }

    /// The current assignment of `member`. A member without a record has just joined.
    pub(super) fn assignment(&self, member: &str) -> Arc<ShareAssignmentValue> {
        self.assignments.get(member).cloned().unwrap_or_default()
    }

    pub(super) fn topics(&self) -> Arc<ShareTopicsValue> {
        self.topics.clone().unwrap_or_default()
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name for the group state.
    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// The part of the state that is restored from records.
    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> Self {
        Self { topics_checked_at: None, pending: None, ..self.clone() }
    }

    /// Whether the group has no records left.
    fn is_forgotten(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.topics.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.assignments.is_empty()
    }

    fn replay(&mut self, record: &ShareRecord) {
        match record {
            ShareRecord::Member(member, value) => put(&mut self.members, member, value.as_ref()),
            ShareRecord::Epoch(value) => self.epoch = *value,
            ShareRecord::TargetEpoch(value) => self.target_epoch = *value,
            ShareRecord::Target(member, value) => put(&mut self.targets, member, value.as_ref()),
            ShareRecord::Assignment(member, value) => put(&mut self.assignments, member, value.as_ref()),
            ShareRecord::Topics(value) => self.topics = value.clone().map(Arc::new),
        }
    }
}

fn put<V: Clone>(map: &mut PersistentMap<MemberId, Arc<V>>, member: &MemberId, value: Option<&V>) {
    match value {
        Some(value) => map.insert(Arc::clone(member), Arc::new(value.clone())),
        None => map.remove(member),
    };
}

impl GroupShard {
    /// Returns `Ok(None)` if no group has this id, and an error if the group has another type.
    pub(super) fn share_group(&self, id: &str) -> Result<Option<&ShareGroup>, ApiError> {
        match self.group(id).map(|group| &group.membership) {
            None => Ok(None),
            Some(Membership::Share(group)) => Ok(Some(group)),
            Some(_) => {
                Err(ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} is not a share group.")))
            }
        }
    }

    pub(super) fn existing_share_group(&self, id: &str) -> Result<&ShareGroup, ApiError> {
        let not_found = || ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found."));
        self.share_group(id)?.ok_or_else(not_found)
    }

    pub(in crate::group) fn is_share_group(&self, id: &str) -> bool {
        self.group(id).is_some_and(|group| matches!(group.membership, Membership::Share(_)))
    }

    /// Applies a record of type 10 to 15.
    pub(in crate::group) fn replay_share_group(&mut self, id: &GroupId, record: &ShareRecord) {
        if !self.is_share_group(id) {
            if record.is_tombstone() {
                return;
            }
            self.group_or_create(id).membership = Membership::Share(Box::default());
        }
        let group = self.group_or_create(id);
        if let Membership::Share(share) = &mut group.membership {
            share.replay(record);
            if share.is_forgotten() {
                group.membership = Membership::Simple;
                self.remove_group_if_unused(id);
            }
        }
    }
}
