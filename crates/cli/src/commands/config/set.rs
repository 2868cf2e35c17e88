//! `klamm config set`.

use std::io::Write;

use super::change::{ChangeRow, Operation, apply, operation};
use super::resource::ResourceArg;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::session::{ConnectArgs, FormatArgs};

/// The settings to change. All are changed, or none.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// The resource: topic/NAME, broker/ID, brokers, loggers/ID, group/NAME or client-metrics/NAME.
    #[arg(value_name = "RESOURCE")]
    resource: ResourceArg,
    /// The new values; += and -= add and remove items of a list.
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = operation)]
    changes: Vec<Operation>,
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

pub(super) async fn run(args: &SetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    apply(&admin, &args.resource.resource, &args.changes, args.dry_run, args.confirm).await?;
    let resource = args.resource.to_string();
    ChangeRow::print(stdout, args.format.format(), &resource, &args.changes, args.dry_run)?;
    Ok(Exit::Done)
}
