//! Applies the records of consumer groups.

use super::group::ConsumerGroup;
use crate::group::GroupRecord;
use crate::group::shard::GroupShard;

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
        self.replay_modern_group(id, deletes, |group: &mut ConsumerGroup| group.replay(record));
    }
}
