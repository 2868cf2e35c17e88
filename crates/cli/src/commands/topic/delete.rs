//! `klamm topic delete`.

use std::io::Write;

use klamm_client::loss;
use klamm_protocol::ErrorCode;
use klamm_registry::RegistryOptions;
use klamm_registry::client::SCHEMA_TOPIC_WARNING;
use klamm_types::TopicId;
use serde::Serialize;

use super::trash::Undo;
use super::{complain, say, schema_topic};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The topics to delete.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Erase at once, so that the topics cannot be restored. A topic that is already deleted needs --id.
    #[arg(long)]
    pub(super) permanently: bool,
    /// Erase only the topic with this id, which `klamm topic list --deleted` shows.
    #[arg(long, requires = "permanently")]
    pub(super) id: Option<TopicId>,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    /// Do not fail if a topic does not exist.
    #[arg(long)]
    pub(super) if_exists: bool,
    /// Only show which of them exist.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A topic that was deleted, in JSON.
#[derive(Serialize)]
struct DeletedRow<'a> {
    topic: &'a str,
    deleted: bool,
}

/// Says what is lost and asks. Returns how far the deletion can be undone.
pub(super) fn confirm(args: &DeleteArgs) -> Result<Option<Undo>, Failure> {
    let mut undo = None;
    // A command that cannot be confirmed fails at once, without a connection.
    if args.dry_run || args.confirm.is_possible() {
        block_on(async {
            let admin = args.connect.admin().await?;
            for warning in loss::before_deletion(&admin, &args.names).await {
                say(&warning);
            }
            if !args.permanently {
                undo = Undo::announce(&admin, &args.names).await;
            }
            schema_topic::warn(admin.cluster(), &args.names).await
        })?;
    } else if args.names.iter().any(|name| name == RegistryOptions::TOPIC) {
        say(&format!("{} {SCHEMA_TOPIC_WARNING}", RegistryOptions::TOPIC));
    }
    if args.dry_run {
        return Ok(None);
    }
    let question = format!("delete {} with all records?", args.names.join(", "));
    args.confirm.confirm(
        &args.connect,
        &question,
        "this deletes all records of the topics; confirm with --yes",
    )?;
    Ok(undo)
}

pub(super) async fn run(
    args: &DeleteArgs,
    undo: Option<&Undo>,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let results = if args.dry_run {
        let described = admin.describe_topics(&args.names).await?;
        described.into_iter().map(|(name, result)| (name, result.map(|_| ()))).collect()
    } else {
        admin.delete_topics(&args.names).await?
    };
    let mut exit = Exit::Done;
    let mut deleted = Vec::new();
    for (name, result) in results {
        match result {
            Ok(()) => {
                print(args, &name, "deleted", stdout)?;
                deleted.push(name);
            }
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition && args.if_exists => {
                say(&format!("{name} does not exist"));
            }
            Err(mut error) => {
                if error.code == ErrorCode::UnknownTopicOrPartition {
                    // The broker's text is Kafka's, which suggests that another broker has the topic.
                    error.message = Some("the topic does not exist".to_owned());
                }
                exit = exit.max(complain(&Failure::Rejected { subject: format!("topic {name}"), error }));
            }
        }
    }
    if let Some(undo) = undo.filter(|_| args.format.format() == Format::Table) {
        stdout.flush()?;
        undo.note(&deleted);
    }
    Ok(exit)
}

/// Prints the result for one topic. `verb` says what was done to it.
pub(super) fn print(
    args: &DeleteArgs,
    name: &str,
    verb: &str,
    stdout: &mut impl Write,
) -> std::io::Result<()> {
    match args.format.format() {
        Format::Json => json::line(stdout, &DeletedRow { topic: name, deleted: !args.dry_run }),
        Format::Table if args.dry_run => writeln!(stdout, "{name} would be {verb}"),
        Format::Table => writeln!(stdout, "{name} {verb}"),
    }
}
