//! `klamm topic`.

use std::io::Write;

use clap::Subcommand;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod add_partitions;
mod alter;
pub(crate) mod consume;
mod create;
mod delete;
mod describe;
mod erase;
mod list;
mod pattern;
pub(crate) mod produce;
mod schema_topic;
mod trash;
mod trim;
mod undelete;

pub(crate) use create::setting;

/// Create, inspect, change and delete topics, and write or read their records.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create topics.
    Create(create::CreateArgs),
    /// List the topics with their partition counts and replication factors.
    List(list::ListArgs),
    /// Show leader, replicas and in-sync replicas of every partition, and any problems.
    Describe(describe::DescribeArgs),
    /// Change settings of topics.
    Alter(alter::AlterArgs),
    /// Add partitions to a topic.
    AddPartitions(add_partitions::AddPartitionsArgs),
    /// Delete topics with all their records. By default they can be restored for a day, if the disks have room.
    Delete(delete::DeleteArgs),
    /// Bring a deleted topic back, with its records and settings.
    Undelete(undelete::UndeleteArgs),
    /// Delete the oldest records of a topic.
    Trim(trim::TrimArgs),
    /// Send records from standard input, one per line, or from --value.
    Produce(produce::ProduceArgs),
    /// Print records.
    Consume(consume::ConsumeArgs),
}

impl TopicCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Create(args) => block_on(create::run(&args, stdout)),
            Self::List(args) => block_on(list::run(&args, stdout)),
            Self::Describe(args) => block_on(describe::run(&args, stdout)),
            Self::Alter(args) => block_on(alter::run(&args, stdout)),
            Self::AddPartitions(args) => block_on(add_partitions::run(&args, stdout)),
            Self::Delete(args) if args.permanently => erase::run(&args, stdout),
            Self::Delete(args) => {
                let undo = delete::confirm(&args)?;
                block_on(delete::run(&args, undo.as_ref(), stdout))
            }
            Self::Undelete(args) => block_on(undelete::run(&args, stdout)),
            Self::Trim(args) => trim::run(&args, stdout),
            Self::Produce(args) => block_on(produce::run(&args, stdout)),
            Self::Consume(args) => block_on(consume::run(&args, stdout)),
        }
    }
}
