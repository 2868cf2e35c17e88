//! `klamm schema`.

use std::io::Write;

use clap::Subcommand;
use klamm_registry::client::RegistryClient;

use crate::exit::{Exit, Failure};
use crate::output::Format;
use crate::session::registry::RegistryArgs;
use crate::session::{ConnectArgs, FormatArgs, block_on};

mod check;
mod config;
mod delete;
mod diff;
mod file;
mod get;
mod import;
mod list;
mod register;

/// Show, check, register and delete the schemas of a schema registry.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects with their latest versions, or the versions of one subject.
    List(list::ListArgs),
    /// Print a schema.
    Get(get::GetArgs),
    /// Register a file as the next version of a subject.
    Register(register::RegisterArgs),
    /// Check whether a file could become the next version of a subject; exit code 1 if not.
    Check(check::CheckArgs),
    /// Show what has changed between two versions, or between a version and a file.
    Diff(diff::DiffArgs),
    /// Delete a subject, or one of its versions.
    Delete(delete::DeleteArgs),
    /// Show or change the compatibility level and the mode of a subject or of the registry.
    Config(config::ConfigArgs),
    /// Copy all schemas of another registry, with their ids, versions and compatibility levels.
    Import(import::ImportArgs),
}

impl SchemaCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list::run(&args, stdout)),
            Self::Get(args) => block_on(get::run(&args, stdout)),
            Self::Register(args) => block_on(register::run(&args, stdout)),
            Self::Check(args) => block_on(check::run(&args, stdout)),
            Self::Diff(args) => block_on(diff::run(&args, stdout)),
            Self::Delete(args) => {
                delete::confirm(&args)?;
                block_on(delete::run(&args, stdout))
            }
            Self::Config(args) => block_on(config::run(&args, stdout)),
            Self::Import(args) => block_on(import::run(&args, stdout)),
        }
    }
}

/// The options of all verbs.
#[derive(Debug, clap::Args)]
struct SharedArgs {
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

impl SharedArgs {
    async fn client(&self) -> Result<RegistryClient, Failure> {
        self.registry.client(&self.connect).await
    }

    fn format(&self) -> Format {
        self.format.format()
    }
}
