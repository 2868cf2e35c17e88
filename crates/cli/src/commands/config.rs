//! `klamm config`.

use std::io::Write;

use clap::Subcommand;

use crate::exit::{Exit, Failure};
use crate::session::block_on;

pub(crate) mod change;
mod diff;
pub(crate) mod get;
pub(crate) mod resource;
mod set;
mod unset;

/// Show and change dynamic settings.
///
/// A resource is topic/NAME, broker/ID, brokers (the default of all brokers), loggers/ID (the levels of a broker's
/// loggers), group/NAME or client-metrics/NAME.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show settings with the source of each value.
    Get(get::GetArgs),
    /// Change settings.
    Set(set::SetArgs),
    /// Reset settings to their defaults.
    Unset(unset::UnsetArgs),
    /// Show how a resource's settings differ from the defaults or from another resource.
    Diff(diff::DiffArgs),
}

impl ConfigCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Get(args) => block_on(get::run(&args, stdout)),
            Self::Set(args) => block_on(set::run(&args, stdout)),
            Self::Unset(args) => block_on(unset::run(&args, stdout)),
            Self::Diff(args) => block_on(diff::run(&args, stdout)),
        }
    }
}
