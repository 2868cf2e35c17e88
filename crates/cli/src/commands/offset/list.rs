//! `klamm offset list`.

use std::io::Write;

use klamm_client::{Isolation, OffsetSpec};
use serde::Serialize;

use crate::clock::{shown, time};
use crate::exit::{Exit, Failure};
use crate::input::places::{TopicArg, offsets, partitions_of};
use crate::output::columns::or_hyphen;
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// The offsets to show.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<TopicArg>,
    /// The position: end, beginning, newest (the record with the greatest timestamp), or a time such as
    /// 2026-01-31T12:00:00Z or 15m (ago), for the first record at or after it.
    #[arg(long, default_value = "end", value_name = "PLACE", value_parser = spec)]
    at: OffsetSpec,
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Count only records of committed transactions.
    #[arg(long)]
    committed: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// An offset, in JSON.
#[derive(Serialize)]
struct OffsetRow {
    topic: String,
    partition: i32,
    /// `null` if no record is as late.
    offset: Option<i64>,
    timestamp_ms: Option<i64>,
    leader_epoch: Option<i32>,
}

fn spec(text: &str) -> Result<OffsetSpec, String> {
    match text {
        "end" | "latest" => Ok(OffsetSpec::Latest),
        "beginning" | "earliest" | "start" => Ok(OffsetSpec::Earliest),
        "newest" | "max-timestamp" => Ok(OffsetSpec::MaxTimestamp),
        other => time(other).map(OffsetSpec::since),
    }
}

pub(super) async fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let cluster = args.connect.cluster(|_| {}).await?;
    let mut partitions = Vec::new();
    for topic in &args.topics {
        partitions.extend(partitions_of(&cluster, &topic.0, &args.partition).await?);
    }
    let isolation = if args.committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let found = offsets(&cluster, &partitions, args.at, isolation).await?;
    let row = found.into_iter().map(|(at, found)| OffsetRow {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        offset: found.offset.map(|offset| offset.0),
        timestamp_ms: found.timestamp.map(|timestamp| timestamp.0),
        leader_epoch: found.leader_epoch.map(|epoch| epoch.0),
    });
    let head = ["TOPIC", "PARTITION", "OFFSET", "TIME"];
    rows::print(
        stdout,
        args.format.format(),
        row,
        (head, |row: &OffsetRow| {
            let time = shown(row.timestamp_ms.map(klamm_types::Timestamp));
            [row.topic.clone(), row.partition.to_string(), or_hyphen(row.offset), time]
        }),
    )?;
    Ok(Exit::Done)
}
