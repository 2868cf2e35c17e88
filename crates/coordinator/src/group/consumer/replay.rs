//! Applies the records of consumer groups.

use crate::group::GroupRecord;
use crate::group::shard::{GroupShard, Membership};

impl GroupShard {
    /// Applies a record of type 3 to 8 or 16.
    pub(in crate::group) fn replay_consumer_group(&mut self, record: &GroupRecord) {
        let (id, deletes) = match record {
            GroupRecord::ConsumerGroup { group, value } => (group, value.is_none()),
            GroupRecord::ConsumerGroupTopics { group } => (group, true),
            GroupRecord::ConsumerMember { group, value, .. } => (group, value.is_none()),
            GroupRecord::TargetEpoch { group, value } => (group, value.is_none()),
            GroupRecord::TargetAssignment { group, value, .. } => (group, value.is_none()),
            GroupRecord::CurrentAssignment { group, value, .. } => (group, value.is_none()),
            GroupRecord::ResolvedRegex { group, value, .. } => (group, value.is_none()),
            _ => return,
        };
        if deletes && self.consumer_group(id).is_none() {
            return;
        }
        let group = self.group_or_create(id);
        if !matches!(group.membership, Membership::Consumer(_)) {
            // The group is simple if its offsets were replayed first. A classic group was deleted by an earlier
            // record.
            group.membership = Membership::Consumer(Box::default());
        }
        if let Membership::Consumer(consumer) = &mut group.membership {
            consumer.replay(record);
            if consumer.is_forgotten() {
                group.membership = Membership::Simple;
                self.remove_group_if_unused(id);
            }
        }
    }
}
