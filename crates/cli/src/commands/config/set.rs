//! `klamm config set`.

use std::io::Write;

use klamm_client::{Admin, ConfigOperation, ConfigResource, ShareGroup};
use klamm_config::dead_letters::GROUP_TOPIC;

use super::change::{ChangeRow, Operation, apply, operation};
use super::resource::ResourceArg;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::say;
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
    warn_of_dead_letter_topic(&admin, args).await;
    Ok(Exit::Done)
}

/// The cluster accepts any dead-letter topic, as Kafka does, because it may be created or changed later.
async fn warn_of_dead_letter_topic(admin: &Admin, args: &SetArgs) {
    let ConfigResource::Group(group) = &args.resource.resource else { return };
    let change = args.changes.iter().find(|(setting, _)| setting == GROUP_TOPIC);
    let Some((_, ConfigOperation::Set(name))) = change else { return };
    if name.is_empty() {
        return;
    }
    match ShareGroup::new(admin, group).dead_letter_problem(name).await {
        Ok(None) => {}
        Ok(Some(problem)) => say(&format!("warning: dead letters cannot be written: {problem}")),
        Err(error) => say(&format!("warning: the dead-letter topic could not be checked: {error}")),
    }
}
