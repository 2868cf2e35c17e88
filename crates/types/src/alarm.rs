//! Alarms: lasting faults that a broker sees. The message is for people, and programs read the fields.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::{AlarmCode, AlarmScope, Offset, PartitionId, TopicPartition};

/// A fault that lasts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alarm {
    pub code: AlarmCode,
    /// The object and the cause, and what to do if anything. It is printed after `broker N: `.
    pub message: String,
    pub fields: AlarmFields,
}

/// What an alarm is about, and what helps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AlarmFields {
    pub partition: Option<TopicPartition>,
    /// The offsets of the partition that the broker can neither read nor get from elsewhere.
    pub offsets: Option<Range<Offset>>,
    pub group: Option<String>,
    /// A command that helps. `klamm why` tells the operator to run it, so it must never delete a record.
    pub command: Option<String>,
}

impl Alarm {
    pub fn new(code: AlarmCode, message: String) -> Self {
        Self { code, message, fields: AlarmFields::default() }
    }

    #[must_use]
    pub fn with_partition(mut self, partition: TopicPartition) -> Self {
        self.fields.partition = Some(partition);
        self
    }

    #[must_use]
    pub fn with_offsets(mut self, offsets: Range<Offset>) -> Self {
        self.fields.offsets = Some(offsets);
        self
    }

    #[must_use]
    pub fn with_command(mut self, command: impl Into<String>) -> Self {
        self.fields.command = Some(command.into());
        self
    }
}

/// Selects the alarms that may concern some partitions, and perhaps one group that reads them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AlarmFilter {
    pub partitions: BTreeSet<TopicPartition>,
    pub group: Option<String>,
}

impl AlarmFilter {
    /// Returns false only if the alarm is known to concern something else.
    pub fn matches(&self, code: AlarmCode, fields: &AlarmFields) -> bool {
        let Some(at) = &fields.partition else { return true };
        match (code.scope(), &self.group) {
            (AlarmScope::Broker | AlarmScope::Disk | AlarmScope::Link, _) => true,
            (AlarmScope::Partition, _) => self.partitions.contains(at),
            (AlarmScope::Group, Some(group)) => fields.group.as_ref().is_none_or(|own| own == group),
            (AlarmScope::Group, None) => {
                let first = TopicPartition::new(at.topic.clone(), PartitionId(0));
                self.partitions.range(first..).next().is_some_and(|next| next.topic == at.topic)
            }
        }
    }
}
