//! `klamm partition dirs` and `klamm partition move-dir`.

use std::io::Write;
use std::time::Duration;

use klamm_client::{Admin, LogDirDescription, LogDirReplica};
use klamm_types::{BrokerId, TopicPartition};
use serde::Serialize;
use tokio::time::sleep;

use super::say;
use crate::exit::{Exit, Failure};
use crate::input::places::PartitionArg;
use crate::output::columns::{or_hyphen, printable};
use crate::output::progress::Progress;
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

const INTERVAL: Duration = Duration::from_millis(250);

/// The replicas to show.
#[derive(Debug, clap::Args)]
pub struct DirsArgs {
    /// The partitions, such as orders-0. Default: all on the broker.
    #[arg(value_name = "PARTITION")]
    partitions: Vec<PartitionArg>,
    /// The broker.
    #[arg(long, value_name = "ID")]
    broker: i32,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The replicas to move.
#[derive(Debug, clap::Args)]
pub struct MoveDirArgs {
    /// The partitions, such as orders-0.
    #[arg(value_name = "PARTITION", required = true)]
    partitions: Vec<PartitionArg>,
    /// The broker.
    #[arg(long, value_name = "ID")]
    broker: i32,
    /// One of its log directories, as written in log.dirs. Naming its current directory cancels a move.
    #[arg(long, value_name = "DIR")]
    to: String,
    /// Wait until all moves are complete.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A replica, in JSON.
#[derive(Serialize)]
struct DirRow {
    topic: String,
    partition: i32,
    dir: String,
    bytes: u64,
    moving_to: Option<String>,
    bytes_copied: Option<u64>,
}

pub(super) async fn list(args: &DirsArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let broker = BrokerId(args.broker);
    let partitions = named(&args.partitions);
    let found = look(&admin, broker, &partitions).await?;
    if let Err(missing) = check_found(broker, &partitions, &found) {
        say(&format!("warning: {missing}"));
    }
    print(stdout, &args.format, found)
}

fn check_found(broker: BrokerId, partitions: &[TopicPartition], found: &[DirRow]) -> Result<(), Failure> {
    let is_found = |at: &TopicPartition| {
        found.iter().any(|row| row.topic == at.topic.as_str() && row.partition == at.partition.0)
    };
    match partitions.iter().find(|at| !is_found(at)) {
        Some(missing) => Err(Failure::Usage {
            message: format!("broker {broker} has no online replica of {missing}"),
            hint: "`klamm partition list` shows the replicas",
        }),
        None => Ok(()),
    }
}

pub(super) async fn relocate(args: &MoveDirArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let broker = BrokerId(args.broker);
    let partitions = named(&args.partitions);
    let dirs = describe(&admin, broker, Some(&partitions)).await?;
    if !dirs.iter().any(|dir| dir.path == args.to) {
        let paths: Vec<_> = dirs.iter().map(|dir| printable(&dir.path)).collect();
        return Err(Failure::Usage {
            message: format!("the log directories of broker {broker} are {}", paths.join(", ")),
            hint: "give one of them with --to",
        });
    }
    // Missing replicas are rejected here. Otherwise the broker would remember the directory for a later
    // replica, although the command fails.
    check_found(broker, &partitions, &rows_of(&dirs))?;
    LogDirReplica::move_all(&admin, broker, &partitions, &args.to).await?;
    let mut progress = Progress::new();
    let found = loop {
        let found = look(&admin, broker, &partitions).await?;
        let moving = || found.iter().filter(|row| row.moving_to.as_ref() == Some(&args.to));
        if !args.wait || moving().count() == 0 {
            break found;
        }
        let left: u64 = moving().map(|row| row.bytes.saturating_sub(row.bytes_copied.unwrap_or(0))).sum();
        progress.show(&format!("{} replicas and {} MiB left", moving().count(), left >> 20));
        sleep(INTERVAL).await;
    };
    drop(progress);
    let is_right = |row: &&DirRow| *row.moving_to.as_ref().unwrap_or(&row.dir) == args.to;
    let failed = partitions.len().saturating_sub(found.iter().filter(is_right).count());
    print(stdout, &args.format, found)?;
    if failed > 0 {
        say(&format!("{failed} moves have failed or were cancelled; the log of broker {broker} says why"));
        return Ok(Exit::Failed);
    }
    Ok(Exit::Done)
}

fn named(partitions: &[PartitionArg]) -> Vec<TopicPartition> {
    let mut named: Vec<_> = partitions.iter().map(|at| at.0.clone()).collect();
    named.sort();
    named.dedup();
    named
}

async fn describe(
    admin: &Admin,
    broker: BrokerId,
    partitions: Option<&[TopicPartition]>,
) -> Result<Vec<LogDirDescription>, Failure> {
    let described = admin.describe_log_dirs(&[broker], partitions).await.pop();
    Ok(described.map_or(Ok(Vec::new()), |(_, dirs)| dirs)?)
}

async fn look(
    admin: &Admin,
    broker: BrokerId,
    partitions: &[TopicPartition],
) -> Result<Vec<DirRow>, Failure> {
    Ok(rows_of(&describe(admin, broker, Some(partitions).filter(|named| !named.is_empty())).await?))
}

fn rows_of(dirs: &[LogDirDescription]) -> Vec<DirRow> {
    let all = || dirs.iter().flat_map(|dir| dir.replicas.iter().map(move |replica| (dir, replica)));
    let futures = all().filter(|(_, replica)| replica.is_future);
    let futures: std::collections::HashMap<_, _> =
        futures.map(|(dir, copy)| ((&copy.topic, copy.partition), (&dir.path, copy.size))).collect();
    let rows = all().filter(|(_, replica)| !replica.is_future).map(|(dir, replica)| {
        let future = futures.get(&(&replica.topic, replica.partition));
        DirRow {
            topic: replica.topic.clone(),
            partition: replica.partition.0,
            dir: dir.path.clone(),
            bytes: replica.size,
            moving_to: future.map(|(path, _)| (*path).clone()),
            bytes_copied: future.map(|(_, size)| *size),
        }
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    rows
}

fn print(stdout: &mut impl Write, format: &FormatArgs, found: Vec<DirRow>) -> Result<Exit, Failure> {
    let cells = |row: &DirRow| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            printable(&row.dir),
            row.bytes.to_string(),
            or_hyphen(row.moving_to.as_deref().map(printable)),
            or_hyphen(row.bytes_copied),
        ]
    };
    let head = ["TOPIC", "PARTITION", "DIRECTORY", "BYTES", "MOVING TO", "COPIED"];
    rows::print(stdout, format.format(), found, (head, cells))?;
    Ok(Exit::Done)
}
