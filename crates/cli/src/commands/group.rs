//! `klamm group`.

use std::io::Write;

use clap::Subcommand;
use klamm_client::{Admin, ClientError};
use klamm_types::{PartitionId, TopicName, TopicPartition};

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod delete;
mod delete_offsets;
mod describe;
mod list;
mod replay;
mod reset_offsets;
mod share;
mod streams;
pub(crate) mod target;

/// Show groups, and change or delete their offsets.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List the groups with their state.
    List(list::ListArgs),
    /// Show a group's lag in each partition, and the member that owns the partition.
    ///
    /// A share group also shows its records in flight and its dead letters, and a Streams group its statuses.
    Describe(describe::DescribeArgs),
    /// Set the committed offsets of a group, or the start offsets of a share group. Only shows the change, unless --execute is given.
    ResetOffsets(reset_offsets::ResetArgs),
    /// Delete groups that have no members, with their offsets.
    Delete(delete::DeleteArgs),
    /// Delete the offsets of topics that a group no longer reads.
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
    /// Send the dead letters of a share group back to their topic, where all its groups read them again.
    ///
    /// No record is sent twice, also if the command is killed, repeated or run twice at once.
    Replay(replay::ReplayArgs),
}

impl GroupCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list::run(&args, stdout)),
            Self::Describe(args) => block_on(describe::run(&args, stdout)),
            Self::ResetOffsets(args) => block_on(reset_offsets::run(&args, stdout)),
            Self::Delete(args) => block_on(delete::run(&args, stdout)),
            Self::DeleteOffsets(args) => block_on(delete_offsets::run(&args, stdout)),
            Self::Replay(args) => block_on(replay::run(&args, stdout)),
        }
    }
}

/// A topic, or some of its partitions: `orders` or `orders:0,2`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TopicSelection {
    pub(crate) topic: TopicName,
    /// All partitions if there are none.
    pub(crate) partitions: Vec<PartitionId>,
}

impl std::str::FromStr for TopicSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, numbers) = text.split_once(':').unwrap_or((text, ""));
        let topic = TopicName::new(topic).map_err(|error| error.to_string())?;
        let number = |number: &str| {
            let parsed = number.parse().ok().filter(|number| *number >= 0);
            parsed.map(PartitionId).ok_or_else(|| format!("`{number}` is no partition; write TOPIC:0,1,2"))
        };
        let numbers = numbers.split(',').filter(|_| text.contains(':')).map(number);
        Ok(Self { topic, partitions: numbers.collect::<Result<_, _>>()? })
    }
}

impl TopicSelection {
    /// The selected partitions. The topic must exist.
    pub(crate) async fn partitions_in(&self, admin: &Admin) -> Result<Vec<TopicPartition>, ClientError> {
        let view = admin.cluster().topic(self.topic.as_str()).await?;
        let numbers = match self.partitions.as_slice() {
            [] => view.partitions.iter().map(|partition| partition.partition).collect(),
            chosen => chosen.to_vec(),
        };
        Ok(numbers.into_iter().map(|number| TopicPartition::new(self.topic.clone(), number)).collect())
    }

    pub(crate) fn has(&self, at: &TopicPartition) -> bool {
        self.topic == at.topic && (self.partitions.is_empty() || self.partitions.contains(&at.partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_a_topic_or_some_of_its_partitions() {
        let read = |text: &str| text.parse::<TopicSelection>();
        let at = |partition| TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(partition));
        let all = read("orders").unwrap();
        assert!(all.has(&at(0)) && all.has(&at(7)));
        let some = read("orders:0,2").unwrap();
        assert!(some.has(&at(0)) && !some.has(&at(1)) && some.has(&at(2)));
        for wrong in ["", "orders:", "orders:x", "orders:-1", "orders:1,,2", "a b"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
