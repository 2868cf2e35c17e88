//! `klamm context`.

use std::io::Write;

use clap::Subcommand;

use crate::exit::{Exit, Failure};

mod change;
mod list;
mod remove;
mod select;
mod set;

/// Manage names for clusters.
///
/// They are stored in ~/.config/klamm/contexts. A command connects to the brokers of --bootstrap-server, else of
/// --context, else of KLAMM_BOOTSTRAP_SERVER, else of the selected context, else to 127.0.0.1:9092.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List the contexts, and mark the cluster that commands go to.
    List(list::ListArgs),
    /// Save a cluster's brokers, and optionally its TLS and SASL settings, under a name.
    Set(set::SetArgs),
    /// Select the context that later commands use.
    Use(select::UseArgs),
    /// Remove a context.
    Remove(remove::RemoveArgs),
}

impl ContextCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => list::run(&args, stdout),
            Self::Set(args) => set::run(&args, stdout),
            Self::Use(args) => select::run(&args, stdout),
            Self::Remove(args) => remove::run(&args, stdout),
        }
    }
}
