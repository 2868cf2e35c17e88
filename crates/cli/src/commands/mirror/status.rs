//! `klamm mirror status`.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;

use klamm_client::mirror::MirrorState;
use klamm_mirror::{Comparison, ItemState, Mirror, PartitionStatus, Problem};
use klamm_types::TopicName;
use serde::Serialize;

use super::file::{MirrorFile, warn_of_patterns};
use super::items;
use crate::clock::duration;
use crate::exit::{Exit, Failure};
use crate::output::columns::{or_hyphen, printable};
use crate::output::{Format, rows, say};
use crate::session::{ConnectArgs, FormatArgs};

/// What to compare with the source.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Only these topics. Default: all that the file selects.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// The file of `klamm mirror run`.
    #[arg(long, value_name = "FILE")]
    mirror_config: PathBuf,
    /// Show the offsets of groups in both clusters instead. A group that has stopped may move once they are
    /// equal.
    #[arg(long)]
    groups: bool,
    /// List each topic, group, ACL and quota instead, and all else that differs or is unknown.
    #[arg(long, conflicts_with = "groups")]
    items: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON. A number is `null` if it is unknown.
#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    state: &'static str,
    end_offset: Option<i64>,
    source_end_offset: Option<i64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    problem: Option<String>,
    reason: Option<String>,
    gaps: Vec<GapRow>,
    /// When the copy last had all of the source's records.
    complete_at_ms: Option<i64>,
    /// The first offset of a stopped copy that is not the source's.
    stop_offset: Option<i64>,
}

/// Offsets that a copy lacks, in JSON.
#[derive(Serialize)]
struct GapRow {
    start_offset: i64,
    end_offset: i64,
    cause: &'static str,
}

/// A group's offsets for a partition, in JSON.
#[derive(Serialize)]
struct GroupRow {
    group: String,
    topic: String,
    partition: i32,
    offset: Option<i64>,
    source_offset: i64,
    has_members: bool,
    has_moved: bool,
}

pub(super) async fn run(args: &StatusArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mirror = MirrorFile::read(&args.mirror_config, &args.connect)?.mirror(&args.connect).await?;
    let format = args.format.format();
    let comparison = mirror.compare(&args.topics).await?;
    check_selection(&mirror, &args.topics, &comparison.partitions)?;
    if args.groups {
        return groups(comparison, format, stdout);
    }
    let Comparison { partitions, items: found, .. } = comparison;
    if args.items {
        items::print(stdout, format, &found)?;
        return Ok(items::exit(&found));
    }
    let head = ["TOPIC", "PARTITION", "STATE", "END", "SOURCE END", "LAG", "TIME", "PROBLEM"];
    let cells = |row: &PartitionRow| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            row.state.to_owned(),
            or_hyphen(row.end_offset),
            or_hyphen(row.source_end_offset),
            or_hyphen(row.lag),
            or_hyphen(row.lag_ms.map(duration)),
            or_hyphen(row.problem.as_deref().map(printable)),
        ]
    };
    rows::print(stdout, format, partitions.iter().map(PartitionRow::new), (head, cells))?;
    stdout.flush()?;
    if format == Format::Table {
        explain(&partitions);
        items::summarize(&found);
    }
    // If no partition can be compared, the rest is unknown for the same reason.
    if !partitions.iter().all(is_unavailable) {
        items::explain(found.iter().filter(|item| {
            (matches!(item.kind, "gap" | "acl") && item.state == ItemState::Differs)
                || (item.is_left_behind() && item.kind != "topic")
                || item.is_cutover_notice()
        }));
    }
    Ok(items::exit(&found))
}

fn is_unavailable(row: &PartitionStatus) -> bool {
    matches!(row.problem, Some(Problem::Unavailable(_)))
}

/// Fails unless `partitions` has each of `topics`, and at least one.
pub(super) fn check_selection(
    mirror: &Mirror,
    topics: &[TopicName],
    partitions: &[PartitionStatus],
) -> Result<(), Failure> {
    if let Some(name) = topics.iter().find(|name| partitions.iter().all(|row| row.partition.topic != **name))
    {
        let message = format!("topic {name} is not part of this mirror");
        return Err(Failure::Impossible {
            message,
            hint: "check its name, topics.include and topics.exclude",
        });
    }
    // Without the source, the topics that have no copy are unknown.
    if topics.is_empty() && !partitions.iter().any(is_unavailable) {
        warn_of_patterns(mirror, partitions.iter().map(|row| row.partition.topic.as_str()));
    }
    if partitions.is_empty() {
        return Err(Failure::Impossible {
            message: "the file selects no topic of the source".to_owned(),
            hint: "check topics.include, topics.exclude, the ACLs, and whether the source was rebuilt",
        });
    }
    Ok(())
}

/// Names the gaps, and says each reason once for a topic.
pub(super) fn explain(partitions: &[PartitionStatus]) {
    let mut said = BTreeSet::new();
    for PartitionStatus { partition, problem, gaps, .. } in partitions {
        if !gaps.is_empty() {
            let gaps: Vec<_> = gaps.iter().map(ToString::to_string).collect();
            say(&format!("{partition}: the copy lacks {}", gaps.join(", ")));
        }
        let Some(problem) = problem else { continue };
        let text = printable(&problem.to_string());
        if said.insert((&partition.topic, text.clone())) {
            say(&format!("{partition}: {text}"));
        }
    }
}

impl PartitionRow {
    fn new(status: &PartitionStatus) -> Self {
        Self {
            topic: status.partition.topic.to_string(),
            partition: status.partition.partition.0,
            state: status.state.map_or("missing", MirrorState::as_str),
            end_offset: status.end.map(|offset| offset.0),
            source_end_offset: status.source_end.map(|offset| offset.0),
            lag: status.lag,
            lag_ms: status.lag_time.and_then(|time| u64::try_from(time.as_millis()).ok()),
            problem: status.problem.as_ref().map(|problem| problem.code().to_owned()),
            reason: status.problem.as_ref().map(ToString::to_string),
            gaps: status
                .gaps
                .iter()
                .map(|gap| GapRow {
                    start_offset: gap.start.0,
                    end_offset: gap.end.0,
                    cause: gap.cause.as_str(),
                })
                .collect(),
            complete_at_ms: status.complete_at.map(|time| time.0),
            stop_offset: status.stopped_at.map(|offset| offset.0),
        }
    }
}

fn groups(comparison: Comparison, format: Format, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let Comparison { offsets, items: mut notes, .. } = comparison;
    notes.retain(|item| match item.kind {
        "group" | "gap" => item.reason.is_some(),
        "group-setting" => item.state != ItemState::Copied,
        _ => false,
    });
    let found = offsets.into_iter().map(|row| GroupRow {
        group: row.group,
        topic: row.partition.topic.to_string(),
        partition: row.partition.partition.0,
        offset: row.offset.map(|offset| offset.0),
        source_offset: row.source_offset.0,
        has_members: row.has_members,
        has_moved: row.has_moved,
    });
    let head = ["GROUP", "TOPIC", "PARTITION", "OFFSET", "SOURCE OFFSET", "MEMBERS HERE"];
    let cells = |row: &GroupRow| {
        [
            printable(&row.group),
            row.topic.clone(),
            row.partition.to_string(),
            or_hyphen(row.offset),
            row.source_offset.to_string(),
            if row.has_members { "yes" } else { "no" }.to_owned(),
        ]
    };
    rows::print(stdout, format, found, (head, cells))?;
    stdout.flush()?;
    items::explain(notes.iter());
    Ok(items::exit(&notes))
}
