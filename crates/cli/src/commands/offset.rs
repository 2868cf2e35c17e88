//! `klamm offset`.

use std::io::Write;

use clap::Subcommand;

use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod list;

/// Show offsets of partitions.
#[derive(Debug, Subcommand)]
pub enum OffsetCommand {
    /// Show each partition's offset at its end, at its beginning, or at a time.
    List(list::ListArgs),
}

impl OffsetCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list::run(&args, stdout)),
        }
    }
}
