//! `klamm group describe`.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::{DeadLetterTopic, GroupDescription, GroupMember, PartitionLag};
use klamm_types::{Timestamp, TopicPartition};
use serde::Serialize;

use super::{complain, share, streams};
use crate::clock::{duration, now};
use crate::exit::{Exit, Failure};
use crate::output::columns::{Columns, or_hyphen, printable};
use crate::output::{Format, json, say};
use crate::session::{ConnectArgs, FormatArgs};

/// The groups to describe.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// Ids of the groups.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Show the members instead of the partitions; those of a Streams group with their tasks.
    #[arg(long)]
    members: bool,
    /// Show only the group itself: its state, and its dead-letter topic or its statuses.
    #[arg(long, conflicts_with = "members")]
    state: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A group, in JSON.
#[derive(Serialize)]
struct StateRow<'a> {
    group: &'a str,
    r#type: &'a str,
    state: &'a str,
    members: usize,
    dead_letter_topic: Option<&'a str>,
    dead_letter_topic_records: Option<u64>,
    statuses: Vec<StatusRow<'a>>,
}

#[derive(Serialize)]
struct StatusRow<'a> {
    status: &'a str,
    detail: &'a str,
}

/// A partition, in JSON. What is unknown is `null`; so is the committed offset where there is none.
#[derive(Serialize)]
struct PartitionRow<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    committed_offset: Option<i64>,
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    member: Option<&'a str>,
    client_id: Option<&'a str>,
    host: Option<&'a str>,
}

/// A member, in JSON.
#[derive(Serialize)]
pub(super) struct MemberRow<'a> {
    group: &'a str,
    pub(super) member: &'a str,
    pub(super) instance: Option<&'a str>,
    pub(super) client_id: &'a str,
    pub(super) host: &'a str,
    partitions: Vec<String>,
}

impl<'a> MemberRow<'a> {
    pub(super) fn new(group: &'a GroupDescription, member: &'a GroupMember) -> Self {
        Self {
            group: &group.group,
            member: &member.member,
            instance: member.instance.as_deref(),
            client_id: &member.client_id,
            host: &member.host,
            partitions: member.partitions.iter().map(ToString::to_string).collect(),
        }
    }
}

pub(super) async fn run(args: &DescribeArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut exit = Exit::Done;
    for group in &args.groups {
        let group = match GroupDescription::of_any_kind(&admin, group).await {
            Ok(found) => found,
            Err(klamm_client::ClientError::Api(error)) => {
                exit = exit.max(complain(&Failure::Rejected { subject: format!("group {group}"), error }));
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let format = args.format.format();
        if format == Format::Table || args.state {
            let dead_letters = share::dead_letter_topic(&admin, &group).await?;
            print_state(&group, dead_letters.as_ref(), format, stdout)?;
        }
        match (args.state, args.members) {
            (true, _) => {}
            (_, true) if group.is_streams() => streams::print_members(&group, format, stdout)?,
            (_, true) => print_members(&group, format, stdout)?,
            _ if group.is_share() => share::print_partitions(&admin, &group, format, stdout).await?,
            _ => print_partitions(&group, &admin.group_lag(&group).await?, format, stdout)?,
        }
    }
    Ok(exit)
}

fn print_state(
    group: &GroupDescription,
    dead_letters: Option<&DeadLetterTopic>,
    format: Format,
    stdout: &mut impl Write,
) -> std::io::Result<()> {
    let GroupDescription { group: id, kind, state, assignor, members, statuses, .. } = group;
    if format == Format::Json {
        let row = StateRow {
            group: id,
            r#type: kind,
            state,
            members: members.len(),
            dead_letter_topic: dead_letters.map(|topic| topic.name.as_str()),
            dead_letter_topic_records: dead_letters.and_then(|topic| topic.records),
            statuses: statuses
                .iter()
                .map(|one| StatusRow { status: &one.name, detail: &one.detail })
                .collect(),
        };
        return json::line(stdout, &row);
    }
    let assignor = if assignor.is_empty() { String::new() } else { format!(", assignor {assignor}") };
    let noun = if members.len() == 1 { "member" } else { "members" };
    let title = format!("{id}: {kind} group, {state}, {} {noun}{assignor}", members.len());
    let statuses = statuses.iter().map(|status| format!("{}: {}", status.name, status.detail));
    let mut lines = [title].into_iter().chain(dead_letters.map(share::dead_letter_line)).chain(statuses);
    lines.try_for_each(|line| writeln!(stdout, "{}", printable(&line)))
}

fn print_partitions(
    group: &GroupDescription,
    lags: &[PartitionLag],
    format: Format,
    stdout: &mut impl Write,
) -> Result<(), Failure> {
    warn_of_unknown_ends(lags);
    let now = now();
    let owners: BTreeMap<&TopicPartition, &GroupMember> = group
        .members
        .iter()
        .flat_map(|member| member.partitions.iter().map(move |at| (at, member)))
        .collect();
    let rows = lags.iter().map(|lag| row(&group.group, lag, owners.get(&lag.partition).copied(), now));
    if format == Format::Json {
        for row in rows {
            json::line(stdout, &row)?;
        }
        return Ok(());
    }
    let mut columns =
        Columns::new(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "BEHIND", "MEMBER", "HOST"]);
    for row in rows {
        columns.row([
            row.topic.to_owned(),
            row.partition.to_string(),
            row.committed_offset.map_or_else(|| "no commit".to_owned(), |offset| offset.to_string()),
            or_hyphen(row.log_end_offset),
            or_hyphen(row.lag),
            row.lag_ms.map_or_else(|| "-".to_owned(), duration),
            or_hyphen(row.member.map(printable)),
            or_hyphen(row.host),
        ]);
    }
    Ok(columns.print(stdout)?)
}

fn warn_of_unknown_ends(lags: &[PartitionLag]) {
    let mut unknown = lags.iter().filter(|lag| lag.log_end.is_none()).map(|lag| &lag.partition);
    let Some(first) = unknown.next() else { return };
    let others = match unknown.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    say(&format!("the lag of {first}{others} is unknown, since no leader responds; try `klamm why {first}`"));
}

fn row<'a>(
    group: &'a str,
    lag: &'a PartitionLag,
    owner: Option<&'a GroupMember>,
    now: Timestamp,
) -> PartitionRow<'a> {
    PartitionRow {
        group,
        topic: lag.partition.topic.as_str(),
        partition: lag.partition.partition.0,
        committed_offset: lag.committed.as_ref().map(|committed| committed.offset.0),
        log_start_offset: lag.log_start.map(|offset| offset.0),
        log_end_offset: lag.log_end.map(|offset| offset.0),
        lag: lag.records(),
        lag_ms: lag.millis(now),
        member: owner.map(|member| member.member.as_str()),
        client_id: owner.map(|member| member.client_id.as_str()),
        host: owner.map(|member| member.host.as_str()),
    }
}

fn print_members(group: &GroupDescription, format: Format, stdout: &mut impl Write) -> Result<(), Failure> {
    let rows = group.members.iter().map(|member| MemberRow::new(group, member));
    if format == Format::Json {
        for row in rows {
            json::line(stdout, &row)?;
        }
        return Ok(());
    }
    let mut columns = Columns::new(["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]);
    for row in rows {
        let owned = if row.partitions.is_empty() { "none".to_owned() } else { row.partitions.join(",") };
        columns.row([
            printable(row.member),
            or_hyphen(row.instance.map(printable)),
            printable(row.client_id),
            row.host.to_owned(),
            owned,
        ]);
    }
    Ok(columns.print(stdout)?)
}
