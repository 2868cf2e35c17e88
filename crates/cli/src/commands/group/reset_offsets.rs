//! `klamm group reset-offsets`.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::{Admin, ClientError, CommittedOffset, GroupDescription, ShareGroup, TopicSelection};
use klamm_protocol::ErrorCode;
use klamm_types::TopicPartition;
use serde::Serialize;

use super::target::{self, TargetArgs};
use super::{complain, say};
use crate::clock::{now, shown};
use crate::exit::{Exit, Failure};
use crate::input::places::partitions_of;
use crate::output::columns::Columns;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The new offsets.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("to").required(true).args([
    "to_earliest", "to_latest", "to_current", "to_offset", "to_datetime", "by_duration", "shift_by",
]))]
#[command(group = clap::ArgGroup::new("scope").required(true).args(["topics", "all_topics"]))]
pub struct ResetArgs {
    /// Id of the group. It must have no members.
    #[arg(value_name = "GROUP")]
    group: String,
    /// Only this topic, or some of its partitions as TOPIC:0,1. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<TopicSelection>,
    /// All topics for which the group has committed offsets.
    #[arg(long)]
    all_topics: bool,
    /// The group is a share group. Only needed to create one; an existing one is recognized.
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Make the change. Otherwise it is only shown.
    #[arg(long)]
    execute: bool,
    /// Only show the change (the default).
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition's change, in JSON.
#[derive(Serialize)]
struct ChangeRow<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    committed_offset: Option<i64>,
    new_offset: i64,
    changed: bool,
}

pub(super) async fn run(args: &ResetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let kind = check_group(args, &admin).await?;
    let committed = CommittedOffset::of_group(&admin, &args.group, kind).await?;
    let partitions = partitions(args, &admin, &committed).await?;
    let now = now();
    if let time @ Some(_) = args.target.time(now) {
        say(&format!("the new offsets are those of the first records at or after {}", shown(time)));
    }
    let targets = target::offsets(&args.target, &admin, &partitions, &committed, now).await?;
    let mut exit = Exit::Done;
    let mut rejected = Vec::new();
    if args.execute {
        for (at, outcome) in CommittedOffset::reset(&admin, &args.group, kind, &targets).await? {
            if let Err(error) = outcome {
                exit = exit.max(complain(&Failure::Rejected { subject: at.to_string(), error }));
                rejected.push(at);
            }
        }
    }
    let rows = targets.iter().map(|(at, target)| ChangeRow {
        group: &args.group,
        topic: at.topic.as_str(),
        partition: at.partition.0,
        committed_offset: committed.get(at).map(|committed| committed.offset.0),
        new_offset: target.0,
        changed: args.execute && !rejected.contains(at),
    });
    match args.format.format() {
        Format::Json => {
            for row in rows {
                json::line(stdout, &row)?;
            }
        }
        Format::Table => {
            let (title, none) =
                if kind == ShareGroup::KIND { ("START", "-") } else { ("COMMITTED", "no commit") };
            let mut columns = Columns::new(["TOPIC", "PARTITION", title, "NEW"]);
            for row in rows {
                columns.row([
                    row.topic.to_owned(),
                    row.partition.to_string(),
                    row.committed_offset.map_or_else(|| none.to_owned(), |offset| offset.to_string()),
                    row.new_offset.to_string(),
                ]);
            }
            columns.print(stdout)?;
        }
    }
    if !args.execute {
        say("nothing is changed yet; --execute makes the change");
    }
    Ok(exit)
}

/// Fails if the change is certain to be rejected, and warns if it may not be what was meant. Returns the
/// group's type.
async fn check_group(args: &ResetArgs, admin: &Admin) -> Result<&'static str, Failure> {
    let subject = format!("group {}", args.group);
    let described = GroupDescription::of_any_kind(admin, &args.group).await;
    let new_kind = if args.share { ShareGroup::KIND } else { "classic" };
    let kind = described.as_ref().map_or(new_kind, |group| group.kind);
    match described {
        Ok(found) if args.share && !found.is_share() => {
            let message = format!("{subject} is a {kind} group");
            return Err(Failure::Usage { message, hint: "leave out --share, or choose another name" });
        }
        Ok(found) if found.members.is_empty() => {}
        Ok(found) if args.execute => {
            found.check_empty().map_err(|error| Failure::Rejected { subject, error })?;
        }
        Ok(_) => say(&format!("{subject} has members; stop them before you use --execute")),
        Err(ClientError::Api(error)) if error.code == ErrorCode::GroupIdNotFound && !args.all_topics => {
            let verb = if args.execute { "is" } else { "would be" };
            say(&format!("{subject} does not exist, and {verb} created"));
        }
        Err(ClientError::Api(error)) => return Err(Failure::Rejected { subject, error }),
        Err(error) => return Err(error.into()),
    }
    Ok(kind)
}

/// The partitions that are meant, in order.
async fn partitions(
    args: &ResetArgs,
    admin: &Admin,
    committed: &BTreeMap<TopicPartition, CommittedOffset>,
) -> Result<Vec<TopicPartition>, Failure> {
    if args.all_topics && committed.is_empty() {
        let message = format!("group {} has no committed offsets", args.group);
        return Err(Failure::Usage { message, hint: "name its topics with --topic" });
    }
    if args.all_topics && args.target.is_relative() {
        return Ok(committed.keys().cloned().collect());
    }
    if args.all_topics {
        return Ok(CommittedOffset::whole_topics(admin, committed).await?);
    }
    let mut partitions = Vec::new();
    for selection in &args.topics {
        let numbers: Vec<_> = selection.partitions.iter().map(|partition| partition.0).collect();
        partitions.extend(partitions_of(admin.cluster(), &selection.topic, &numbers).await?);
    }
    partitions.sort_unstable();
    partitions.dedup();
    Ok(partitions)
}
