//! `klamm txn`.

use std::io::Write;

use clap::Subcommand;

use super::complain;
use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod abort;
mod describe;
mod list;
pub(super) mod why;

/// What can be done with transactions.
#[derive(Debug, Subcommand)]
pub enum TxnCommand {
    /// List the transactional ids with their state.
    List(list::ListArgs),
    /// Show the open transaction of an id: its start, its timeout and its partitions.
    Describe(describe::DescribeArgs),
    /// Abort the open transaction of an id, and fence its producer; or abort a hanging transaction.
    Abort(abort::AbortArgs),
    /// Show which producer's open transaction blocks read_committed consumers of a partition, and how to resolve it.
    Why(why::WhyArgs),
}

impl TxnCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list::run(&args, stdout)),
            Self::Describe(args) => block_on(describe::run(&args, stdout)),
            Self::Abort(args) => block_on(abort::run(&args, stdout)),
            Self::Why(args) => block_on(why::run(&args, stdout)),
        }
    }
}
