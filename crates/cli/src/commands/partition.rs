//! `klamm partition`.

use std::io::Write;

use clap::Subcommand;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod accept_loss;
mod cancel;
mod dirs;
mod elect;
mod list;
mod progress;
mod relocate;
mod strays;

/// List partitions, elect leaders and move replicas.
#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// List all partitions, or those that match filters.
    List(list::ListArgs),
    /// Reassign partitions to other brokers.
    Move(relocate::MoveArgs),
    /// Show the progress of running reassignments.
    Progress(progress::ProgressArgs),
    /// Cancel reassignments and restore the previous replicas.
    Cancel(cancel::CancelArgs),
    /// Show the log directories of a broker's replicas, and their moves.
    Dirs(dirs::DirsArgs),
    /// Move replicas to another log directory of their broker.
    MoveDir(dirs::MoveDirArgs),
    /// List or remove the logs that belong to no replica.
    Strays(strays::StraysArgs),
    /// Elect the preferred replicas as leaders.
    Elect(elect::ElectArgs),
    /// Accept the loss of records that are corrupt on every replica.
    AcceptLoss(accept_loss::AcceptLossArgs),
}

impl PartitionCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list::run(&args, stdout)),
            Self::Move(args) => block_on(relocate::run(&args, stdout)),
            Self::Progress(args) => block_on(progress::run(&args, stdout)),
            Self::Cancel(args) => block_on(cancel::run(&args, stdout)),
            Self::Dirs(args) => block_on(dirs::list(&args, stdout)),
            Self::MoveDir(args) => block_on(dirs::relocate(&args, stdout)),
            Self::Strays(args) => strays::run(&args, stdout),
            Self::Elect(args) => elect::run(&args, stdout),
            Self::AcceptLoss(args) => accept_loss::run(&args, stdout),
        }
    }
}
