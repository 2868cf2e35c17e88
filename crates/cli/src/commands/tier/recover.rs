//! `klamm tier recover`: copies the deleted records of a tiered topic into a new topic. Brokers read the
//! objects, so the command needs no access to the store.

use std::cell::RefCell;
use std::io::Write;
use std::ops::Range;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_client::{Admin, ClientError, Isolation, NewTopic, OffsetSpec, Recovery, RecoveryPlan, TopicView};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};
use serde::Serialize;

use super::offsets;
use crate::clock::time;
use crate::exit::{Exit, Failure};
use crate::output::columns::{printable, size};
use crate::output::progress::Progress;
use crate::output::{rows, say};
use crate::session::{ConnectArgs, FormatArgs};

mod commits;
mod groups;
mod skips;

const PARTITIONS_AT_ONCE: usize = 4;

/// The topic whose records were deleted.
#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// The topic that retention or a trim has shortened. It stays as it is.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// The name of the new topic. Default: TOPIC-recovered.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// The number of replicas of the new topic. Default: as many as TOPIC has.
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// When the deletion began, such as 2026-01-31T12:00:00Z or 2h (ago). Finds the groups that have
    /// skipped records since.
    #[arg(long, value_name = "TIME", value_parser = time)]
    deleted_at: Option<Timestamp>,
    /// Only show which offsets would be recovered.
    #[arg(long)]
    dry_run: bool,
    /// Skip the records in corrupt objects instead of stopping.
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The plan of a partition, in JSON. Ends are exclusive.
#[derive(Serialize)]
struct PlanRow {
    partition: i32,
    log_start_offset: i64,
    recoverable: Vec<Range<i64>>,
    missing: Vec<Range<i64>>,
    bytes: u64,
    unusable_segments: u64,
}

impl PlanRow {
    fn new(recovery: &Recovery, plan: &RecoveryPlan) -> Self {
        let recoverable: Vec<_> = plan.stored.iter().map(|range| range.start.0..range.end.0).collect();
        let starts = [0].into_iter().chain(recoverable.iter().map(|range| range.end));
        let ends = recoverable.iter().map(|range| range.start).chain([recovery.end.0]);
        let missing = starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect();
        Self {
            partition: recovery.source.partition.0,
            log_start_offset: recovery.end.0,
            recoverable,
            missing,
            bytes: plan.bytes,
            unusable_segments: plan.unusable_segments,
        }
    }
}

pub(super) async fn run(args: &RecoverArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let topic = &args.topic;
    let name = args.new_name.clone().unwrap_or_else(|| format!("{topic}-recovered"));
    let target = TopicName::new(&name).map_err(|error| Failure::Usage {
        message: error.to_string(),
        hint: "choose another name with --as",
    })?;
    let admin = args.connect.admin().await?;
    let source = admin.cluster().topic(topic.as_str()).await.map_err(|error| not_found(topic, error))?;
    let recoveries = deleted_offsets(&admin, topic, &source, &target).await?;
    let plans = plan(&admin, &recoveries).await?;
    show(args, &plans, stdout)?;
    say(&format!(
        "warning: consumers and sink connectors whose topic pattern matches {target} read its records too, as \
         duplicates; use --as with a name that no pattern matches"
    ));
    let advice = Box::pin(groups::advice(&admin, &source, &recoveries, args.deleted_at)).await;
    let advice = advice.unwrap_or_else(|error| {
        vec![printable(&format!("cannot check which groups have skipped records: {error}"))]
    });
    let mut new_topic = NewTopic::recovering(&source, &name);
    new_topic.replication_factor = args.replication_factor.or(new_topic.replication_factor);
    let is_new = create(&admin, new_topic, args.dry_run).await?;
    if !is_new {
        say(&format!(
            "{target} exists, and is continued at its end; offsets that an earlier run has left out come back only \
             in another topic, with --as"
        ));
    }
    if args.dry_run {
        advice.iter().for_each(|text| say(text));
        say(&format!(
            "nothing was changed; without --dry-run these records are copied into the topic {target}"
        ));
        return Ok(Exit::Done);
    }
    let progress = RefCell::new(Progress::new());
    let copies = recoveries.iter().zip(&plans).filter(|(_, plan)| !plan.recoverable.is_empty());
    let copies =
        copies.map(|(recovery, plan)| Box::pin(copy(&admin, recovery, plan, args.skip_damaged, &progress)));
    let copied: Result<Vec<_>, _> =
        stream::iter(copies).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await;
    drop(progress);
    let exits =
        copied.inspect_err(|_| say(&format!("{target} is incomplete; the same command continues it")))?;
    let which = if is_new { "the records" } else { "the remaining records" };
    say(&format!("{which} are in {target}, at their old offsets; it keeps them until you delete it"));
    advice.iter().for_each(|text| say(text));
    if deleted_offsets(&admin, topic, &source, &target).await.is_ok_and(|now| now != recoveries) {
        say(&format!(
            "{topic} has deleted more meanwhile; correct its retention, and run this command again"
        ));
    }
    Ok(exits.into_iter().max().unwrap_or(Exit::Done))
}

/// The offsets below the log start of each partition.
async fn deleted_offsets(
    admin: &Admin,
    topic: &TopicName,
    view: &TopicView,
    target: &TopicName,
) -> Result<Vec<Recovery>, Failure> {
    let partitions = view.partitions.iter().map(|one| TopicPartition::new(topic.clone(), one.partition));
    let queries: Vec<_> = partitions.map(|at| (at, OffsetSpec::Earliest)).collect();
    let starts = admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await;
    let recoveries = starts.into_iter().map(|(source, start)| match start {
        Ok(start) => {
            Ok(Recovery { source, target: target.clone(), end: start.offset.unwrap_or(Offset::ZERO) })
        }
        Err(error) => Err(Failure::Partition { partition: source, error }),
    });
    recoveries.collect()
}

async fn plan(admin: &Admin, recoveries: &[Recovery]) -> Result<Vec<PlanRow>, Failure> {
    let mut plans = Vec::new();
    for recovery in recoveries {
        let plan = recovery.plan(admin).await.map_err(|error| failed(recovery, error))?;
        plans.push(PlanRow::new(recovery, &plan));
    }
    Ok(plans)
}

/// Prints the plans, and fails if they recover nothing.
fn show(args: &RecoverArgs, plans: &[PlanRow], stdout: &mut impl Write) -> Result<(), Failure> {
    let list = |ranges: &[Range<i64>]| {
        let ranges: Vec<_> = ranges.iter().map(|range| offsets(range.start, range.end)).collect();
        if ranges.is_empty() { "-".to_owned() } else { ranges.join(",") }
    };
    let head = ["PARTITION", "LOG START", "RECOVERABLE", "SIZE", "MISSING"];
    let cells = |row: &&PlanRow| {
        let start = row.log_start_offset.to_string();
        [row.partition.to_string(), start, list(&row.recoverable), size(row.bytes), list(&row.missing)]
    };
    rows::print(stdout, args.format.format(), plans, (head, cells))?;
    stdout.flush()?;
    let unusable: u64 =
        plans.iter().filter(|row| !row.missing.is_empty()).map(|row| row.unusable_segments).sum();
    if unusable > 0 {
        say(&format!(
            "segments that are incomplete, or not known as committed, are left out ({unusable}); an older backup may \
             name them: see `klamm restore --at`"
        ));
    }
    if plans.iter().all(|row| row.recoverable.is_empty()) {
        return Err(Failure::Impossible {
            message: format!("the object store has no deleted records of {}", args.topic),
            hint: "only uploaded records of a topic that is not compacted come back, within klamm.trash.retention.ms",
        });
    }
    Ok(())
}

/// Returns `false` if an earlier run has created the topic. Brokers copy into no other topic of that name.
async fn create(admin: &Admin, topic: NewTopic, validate_only: bool) -> Result<bool, Failure> {
    match admin.create_topics(&[topic], validate_only).await?.pop() {
        Some((_, Err(error))) if error.code == ErrorCode::TopicAlreadyExists => Ok(false),
        Some((name, Err(error))) => Err(Failure::Rejected { subject: format!("topic {name}"), error }),
        _ => Ok(true),
    }
}

/// Returns `Exit::Failed` if offsets are missing that the plan has promised.
async fn copy(
    admin: &Admin,
    recovery: &Recovery,
    plan: &PlanRow,
    skips_damage: bool,
    progress: &RefCell<Progress>,
) -> Result<Exit, Failure> {
    // A broker answers the requests of one connection in order, so each partition gets its own.
    let admin = Admin::new(admin.cluster().apart());
    let at = &recovery.source;
    let mut exit = Exit::Done;
    let mut end = Offset::ZERO;
    while end < recovery.end {
        let step = recovery.step(&admin, skips_damage).await.map_err(|error| failed(recovery, error))?;
        for gap in step.gaps.iter().filter(|gap| !plan.missing.contains(&(gap.start.0..gap.end.0))) {
            let gap = offsets(gap.start.0, gap.end.0);
            progress
                .borrow_mut()
                .say(&format!("{at}: the offsets {gap} are corrupt or gone, and are skipped"));
            exit = Exit::Failed;
        }
        let waits = if step.end == end { "; waiting for the new topic's uploads" } else { "" };
        end = step.end;
        if end < recovery.end {
            progress.borrow_mut().show(&format!("{at}: at offset {end} of {}{waits}", recovery.end));
        }
    }
    Ok(exit)
}

fn not_found(topic: &TopicName, error: ClientError) -> Failure {
    match error {
        ClientError::Api(error) if error.code == ErrorCode::UnknownTopicOrPartition => Failure::Impossible {
            message: format!("topic {topic} does not exist"),
            hint: "if it was deleted, first bring it back with `klamm topic undelete`",
        },
        error => Failure::of_topic(topic, error),
    }
}

fn failed(recovery: &Recovery, error: ClientError) -> Failure {
    let partition = recovery.source.clone();
    let ClientError::Api(refusal) = &error else { return Failure::Partition { partition, error } };
    let reason = printable(refusal.message.as_deref().unwrap_or_default());
    let (message, hint) = match refusal.code {
        ErrorCode::TopicAlreadyExists => (reason, "choose another name with --as"),
        ErrorCode::InvalidRecord => (
            format!("partition {partition}: {reason}"),
            "put the object back, or continue with --skip-damaged",
        ),
        ErrorCode::InvalidRequest => {
            ("this cluster cannot recover records".to_owned(), "upgrade its brokers")
        }
        ErrorCode::TopicAuthorizationFailed => (
            format!(
                "this needs Read and Delete on {}, and Read and Create on {}",
                partition.topic, recovery.target
            ),
            "ask an administrator for the permissions, or choose another name with --as",
        ),
        _ => return Failure::Partition { partition, error },
    };
    Failure::Impossible { message, hint }
}
