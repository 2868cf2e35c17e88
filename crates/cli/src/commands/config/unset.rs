//! `klamm config unset`.

use std::io::Write;

use klamm_client::ConfigOperation;

use super::change::{ApplyOptions, ChangeRow, Operation, apply};
use super::resource::ResourceArg;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::session::{ConnectArgs, FormatArgs};

/// The settings to reset to their defaults.
#[derive(Debug, clap::Args)]
pub struct UnsetArgs {
    /// The resource: topic/NAME, broker/ID, brokers, loggers/ID, group/NAME or client-metrics/NAME.
    #[arg(value_name = "RESOURCE")]
    resource: ResourceArg,
    /// Names of the settings.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Only validate the request; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &UnsetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let changes: Vec<Operation> =
        args.names.iter().map(|name| (name.clone(), ConfigOperation::Delete)).collect();
    let options = ApplyOptions { dry_run: args.dry_run, confirm: args.confirm, connect: &args.connect };
    apply(&admin, &args.resource.resource, &changes, options).await?;
    ChangeRow::print(stdout, args.format.format(), &args.resource.to_string(), &changes, args.dry_run)?;
    Ok(Exit::Done)
}
