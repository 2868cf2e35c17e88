//! `klamm group`.

use std::io::Write;

use clap::Subcommand;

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
