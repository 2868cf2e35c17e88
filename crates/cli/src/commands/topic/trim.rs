//! `klamm topic trim`.

use std::io::Write;

use klamm_client::status::{Cut, LogRange};
use klamm_client::{ClientError, Isolation};
use klamm_protocol::ErrorCode;
use klamm_types::TopicPartition;
use serde::Serialize;

use super::{complain, schema_topic};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::input::places::{Place, TopicArg, partitions_of, place, resolve};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The records to delete: those before a position in each partition.
#[derive(Debug, clap::Args)]
pub struct TrimArgs {
    /// The topic.
    #[arg(value_name = "TOPIC")]
    topic: TopicArg,
    /// The first record to keep in each partition: end to keep none, an offset, -N for the last N records, or a time
    /// such as 2026-01-31T12:00:00Z or 7d (ago).
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = place)]
    before: Place,
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition that was trimmed, in JSON.
#[derive(Serialize)]
struct TrimmedRow {
    topic: String,
    partition: i32,
    log_start_offset_before: i64,
    log_start_offset: i64,
    records: i64,
    done: bool,
}

pub(super) fn run(args: &TrimArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let cuts = block_on(plan(args))?;
    if !args.dry_run && !cuts.is_empty() {
        let records: u64 = cuts.iter().filter_map(|(_, cut)| cut.records().ok()).sum();
        let question = format!("delete {records} records of {}?", args.topic.0);
        args.confirm.confirm(
            &args.connect,
            &question,
            "deleted records cannot be recovered; confirm with --yes",
        )?;
    }
    block_on(cut(args, cuts, stdout))
}

async fn plan(args: &TrimArgs) -> Result<Vec<(TopicPartition, Cut)>, Failure> {
    let cluster = args.connect.cluster(|_| {}).await?;
    let partitions = partitions_of(&cluster, &args.topic.0, &args.partition).await?;
    schema_topic::warn(&cluster, &[args.topic.0.to_string()]).await?;
    let isolation = Isolation::ReadUncommitted;
    let starts = resolve(&cluster, &partitions, Place::Beginning, isolation).await?;
    let befores = resolve(&cluster, &partitions, args.before, isolation).await?;
    let ends = resolve(&cluster, &partitions, Place::End, isolation).await?;
    let cuts = starts.into_iter().filter_map(|(at, start)| {
        let cut = Cut::new(LogRange { start, end: *ends.get(&at)? }, *befores.get(&at)?)?;
        Some((at, cut))
    });
    Ok(cuts.collect())
}

async fn cut(
    args: &TrimArgs,
    cuts: Vec<(TopicPartition, Cut)>,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let (mut exit, mut trimmed) = (Exit::Done, Vec::new());
    for (at, cut) in cuts {
        let start = cut.log.start;
        let after = match cut.records() {
            Err(error) => Err(error.into()),
            Ok(_) if args.dry_run => Ok(cut.before),
            Ok(_) => admin.delete_records(&at, Some(cut.before)).await,
        };
        match after {
            Ok(after) => trimmed.push(TrimmedRow {
                topic: at.topic.to_string(),
                partition: at.partition.0,
                log_start_offset_before: start.0,
                log_start_offset: after.0,
                records: after.0 - start.0,
                done: !args.dry_run,
            }),
            Err(ClientError::Api(mut error)) if error.code == ErrorCode::PolicyViolation => {
                // A DeleteRecords response has no error message, so the possible reasons are added here.
                let reason = "the topic is only compacted, or it is a mirror, whose start follows its source";
                error.message = Some(reason.to_owned());
                exit = exit.max(complain(&Failure::Partition { partition: at, error: error.into() }));
            }
            Err(error) => exit = exit.max(complain(&Failure::Partition { partition: at, error })),
        }
    }
    let head =
        ["TOPIC", "PARTITION", "START BEFORE", "START", if args.dry_run { "WOULD GO" } else { "DELETED" }];
    rows::print(
        stdout,
        args.format.format(),
        trimmed,
        (head, |row: &TrimmedRow| {
            [
                row.topic.clone(),
                row.partition.to_string(),
                row.log_start_offset_before.to_string(),
                row.log_start_offset.to_string(),
                row.records.to_string(),
            ]
        }),
    )?;
    Ok(exit)
}
