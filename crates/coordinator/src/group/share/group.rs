//! The state of a share group, and how records change it.

use std::sync::Arc;

use klamm_types::{Offset, TopicId};

use super::record::{ShareAssignmentValue, ShareMemberValue, ShareRecord, ShareTopicsValue};
use super::request::StateChange;
use crate::group::PartitionsByTopic;
use crate::group::modern::{ModernGroup, put};

/// The members, epochs, assignments and topics of a share group.
///
/// `modern` and `topics` have the data of the records, and the other fields are not stored. `modern` is the
/// part that other kinds of groups with a target assignment have too; its `0` is the assignment epoch before
/// the first target.
#[derive(Clone, PartialEq, Eq, Debug, Default, derive_more::Deref)]
pub struct ShareGroup {
    #[deref]
    modern: ModernGroup<ShareMemberValue, PartitionsByTopic, ShareAssignmentValue, 0>,
    pub(super) topics: Option<Arc<ShareTopicsValue>>,
    /// The offset of the metadata for which the hash of the subscribed topics was last checked.
    pub(super) topics_checked_at: Option<Offset>,
    pub(super) pending: Option<PendingChange>,
}

/// A change of the group's state in the share coordinator, whose outcome the group waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingChange {
    pub(super) change: Arc<StateChange>,
    /// Whether the group is deleted once the change has succeeded.
    pub(super) deletes_group: bool,
}

impl ShareGroup {
    pub(super) fn topics(&self) -> Arc<ShareTopicsValue> {
        self.topics.clone().unwrap_or_default()
    }

    /// Whether the group has state in partitions of `topic`.
    pub(in crate::group) fn has_topic(&self, topic: TopicId) -> bool {
        self.topics.as_ref().is_some_and(|topics| topics.initialized.contains_key(&topic))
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

    pub(super) fn replay(&mut self, record: &ShareRecord) {
        let modern = &mut self.modern;
        match record {
            ShareRecord::Member(member, value) => {
                put(&mut modern.members, member, value.clone().map(Arc::new));
            }
            ShareRecord::Epoch(value) => modern.epoch = *value,
            ShareRecord::TargetEpoch(value) => modern.target_epoch = *value,
            ShareRecord::Target(member, value) => {
                put(&mut modern.targets, member, value.clone().map(Arc::new));
            }
            ShareRecord::Assignment(member, value) => {
                put(&mut modern.assignments, member, value.clone().map(Arc::new));
            }
            ShareRecord::Topics(value) => self.topics = value.clone().map(Arc::new),
        }
    }
}
