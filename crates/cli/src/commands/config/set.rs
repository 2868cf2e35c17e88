//! `klamm config set`.

use std::io::Write;
use std::time::Duration;

use klamm_client::shell::quoted;
use klamm_client::{Admin, ApiError, ClientError, ConfigOperation, ConfigResource, ShareGroup};
use klamm_config::dead_letters::GROUP_TOPIC;
use klamm_protocol::ErrorCode;
use tokio::time::timeout;

use super::change::{ApplyOptions, ChangeRow, Operation, apply, operation};
use super::resource::ResourceArg;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::say;
use crate::session::{ConnectArgs, FormatArgs};

const OFFSET_RESET: &str = "share.auto.offset.reset";
/// How long the search for start offsets may take. The change is made by then.
const NOTE_PATIENCE: Duration = Duration::from_secs(2);

/// The settings to change. All are changed, or none.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// The resource: topic/NAME, broker/ID, brokers, loggers/ID, group/NAME or client-metrics/NAME.
    #[arg(value_name = "RESOURCE")]
    resource: ResourceArg,
    /// The new values, such as retention.ms=7d; += and -= add and remove items of a list.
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
    let options = ApplyOptions { dry_run: args.dry_run, confirm: args.confirm, connect: &args.connect };
    apply(&admin, &args.resource.resource, &args.changes, options).await?;
    let resource = args.resource.to_string();
    ChangeRow::print(stdout, args.format.format(), &resource, &args.changes, args.dry_run)?;
    warn_of_dead_letter_topic(&admin, args).await;
    if let Ok(Some(note)) = timeout(NOTE_PATIENCE, Box::pin(note_of_start_offsets(&admin, args))).await {
        say(&note);
    }
    Ok(Exit::Done)
}

/// Returns a note if the change says where a share group begins, and the group has begun already.
async fn note_of_start_offsets(admin: &Admin, args: &SetArgs) -> Option<String> {
    let ConfigResource::Group(group) = &args.resource.resource else { return None };
    args.changes.iter().find(|(setting, _)| setting == OFFSET_RESET)?;
    // Without this topic there is no group, and the search for a coordinator would create the topic.
    if let Err(ClientError::Api(ApiError { code: ErrorCode::UnknownTopicOrPartition, .. })) =
        admin.cluster().topic("__consumer_offsets").await
    {
        return None;
    }
    let starts = ShareGroup::new(admin, group).start_offsets().await.ok()?;
    let topic = &starts.keys().next()?.topic;
    Some(format!(
        "{OFFSET_RESET} applies only where the group has no start offset yet; to move those that it has, run \
         for example `klamm group reset-offsets {} --topic {topic} --to-earliest --execute`",
        quoted(group)
    ))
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
