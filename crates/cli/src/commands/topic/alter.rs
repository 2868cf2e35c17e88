//! `klamm topic alter`.

use std::io::Write;

use klamm_client::{ConfigOperation, ConfigResource};

use super::complain;
use crate::commands::config::change::{ChangeRow, Operation, apply, operation};
use crate::exit::{Exit, Failure};
use crate::session::{ConnectArgs, FormatArgs};

/// The topics and settings to change.
#[derive(Debug, clap::Args)]
pub struct AlterArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// A setting, such as retention.ms=60000; += and -= add and remove items of a list. May be repeated.
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = operation)]
    config: Vec<Operation>,
    /// A setting to reset to its default; may be repeated.
    #[arg(long, value_name = "NAME", required_unless_present = "config")]
    unset: Vec<String>,
    /// Only validate the request; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn run(args: &AlterArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let unset = args.unset.iter().map(|name| (name.clone(), ConfigOperation::Delete));
    let changes: Vec<Operation> = args.config.iter().cloned().chain(unset).collect();
    let mut exit = Exit::Done;
    for name in &args.names {
        let resource = ConfigResource::Topic(name.clone());
        match apply(&admin, &resource, &changes, args.dry_run).await {
            Ok(()) => ChangeRow::print(
                stdout,
                args.format.format(),
                &format!("topic/{name}"),
                &changes,
                args.dry_run,
            )?,
            Err(failure) => exit = exit.max(complain(&failure)),
        }
    }
    Ok(exit)
}
