//! Applies records to a shard. New records and those of the log take the same path, so both give the same
//! state.

use super::GroupRecord;
use super::shard::{GroupShard, Step};
use crate::RecordPosition;

impl GroupShard {
    /// Applies a record to this shard and adds it to the effects.
    pub(super) fn write(&mut self, step: &mut Step<'_>, record: GroupRecord) {
        let written = i64::try_from(step.effects.records.len()).unwrap_or(i64::MAX);
        let position = RecordPosition {
            offset: step.context.next_offset.plus(written),
            producer: step.effects.producer,
        };
        self.apply(position, &record);
        step.effects.records.push(record);
    }

    pub(super) fn apply(&mut self, position: RecordPosition, record: &GroupRecord) {
        match record {
            GroupRecord::Offset { group, topic, partition, value } => {
                self.replay_offset(position, group, (topic, *partition), value.as_ref());
            }
            GroupRecord::ClassicGroup { group, value } => self.replay_classic_group(group, value.as_ref()),
            GroupRecord::ConsumerGroup { .. }
            | GroupRecord::ConsumerGroupTopics { .. }
            | GroupRecord::ConsumerMember { .. }
            | GroupRecord::TargetEpoch { .. }
            | GroupRecord::TargetAssignment { .. }
            | GroupRecord::CurrentAssignment { .. }
            | GroupRecord::ResolvedRegex { .. } => self.replay_consumer_group(record),
            GroupRecord::Share { group, record } => self.replay_share_group(group, record),
            GroupRecord::Streams { group, record } => self.replay_streams_group(group, record),
        }
    }
}
