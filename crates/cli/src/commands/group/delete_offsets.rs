//! `klamm group delete-offsets`.

use std::io::Write;

use klamm_client::{ClientError, CommittedOffset, GroupDescription, ShareGroup, TopicSelection};
use serde::Serialize;

use super::complain;
use crate::exit::{Exit, Failure};
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The offsets to delete.
#[derive(Debug, clap::Args)]
pub struct DeleteOffsetsArgs {
    /// Id of the group.
    #[arg(value_name = "GROUP")]
    group: String,
    /// A topic outside the subscription of the group, or some of its partitions as TOPIC:0,1. May be repeated. A share
    /// group must have no members, and loses its state for whole topics.
    #[arg(long = "topic", value_name = "TOPIC", required = true)]
    topics: Vec<TopicSelection>,
    /// Only show which offsets are selected.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// An offset that was deleted, in JSON.
#[derive(Serialize)]
struct DeletedRow<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    deleted: bool,
}

pub(super) async fn run(args: &DeleteOffsetsArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let kind = match GroupDescription::of_any_kind(&admin, &args.group).await {
        Ok(group) => group.kind,
        // Committed offsets can be deleted without the permission to describe all topics of the group.
        Err(ClientError::Api(_)) => "",
        Err(error) => return Err(error.into()),
    };
    let is_share = kind == ShareGroup::KIND;
    if is_share && args.topics.iter().any(|topic| !topic.partitions.is_empty()) {
        return Err(Failure::Usage {
            message: format!(
                "the offsets of share group {} can only be deleted for whole topics",
                args.group
            ),
            hint: "leave out the partitions, or move them with `klamm group reset-offsets`",
        });
    }
    let committed = CommittedOffset::of_group(&admin, &args.group, kind).await?;
    let is_chosen = |at: &&klamm_types::TopicPartition| args.topics.iter().any(|topic| topic.has(at));
    let partitions: Vec<_> = committed.keys().filter(is_chosen).cloned().collect();
    if partitions.is_empty() {
        return Err(Failure::Usage {
            message: format!("group {} has no committed offsets there", args.group),
            hint: "`klamm group describe` shows those that it has",
        });
    }
    let outcomes = if args.dry_run {
        partitions.into_iter().map(|at| (at, Ok(()))).collect()
    } else if is_share {
        ShareGroup::new(&admin, &args.group).delete_start_offsets(&partitions).await?
    } else {
        admin.delete_committed_offsets(&args.group, &partitions).await?
    };
    let deleted = !args.dry_run;
    let mut exit = Exit::Done;
    for (at, outcome) in outcomes {
        match outcome {
            Ok(()) => match args.format.format() {
                Format::Json => {
                    let (topic, partition) = (at.topic.as_str(), at.partition.0);
                    json::line(stdout, &DeletedRow { group: &args.group, topic, partition, deleted })?;
                }
                Format::Table if args.dry_run => writeln!(stdout, "{at} would be deleted")?,
                Format::Table => writeln!(stdout, "{at} deleted")?,
            },
            Err(error) => {
                exit = exit.max(complain(&Failure::Rejected { subject: at.to_string(), error }));
            }
        }
    }
    Ok(exit)
}
