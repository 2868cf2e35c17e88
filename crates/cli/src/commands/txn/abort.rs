//! `klamm txn abort`.

use std::io::Write;

use klamm_client::{Admin, ClientError};
use klamm_types::TopicPartition;
use serde::Serialize;

use super::{complain, why};
use crate::exit::{Exit, Failure};
use crate::input::places::partitions_of;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// Which transactions to abort.
#[derive(Debug, clap::Args)]
pub struct AbortArgs {
    /// The transactional ids. Their producers are fenced and must restart.
    #[arg(required_unless_present = "hanging", value_name = "ID")]
    ids: Vec<String>,
    /// Abort the oldest transaction of this partition, given as TOPIC-N, if no coordinator knows it.
    #[arg(long, value_name = "PARTITION", value_parser = why::partition, conflicts_with = "ids")]
    hanging: Option<TopicPartition>,
    /// Only show what would be aborted.
    #[arg(long)]
    dry_run: bool,
    /// Accepted for compatibility; this command does not ask for confirmation.
    #[arg(long = "yes", short = 'y')]
    _yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A transactional id whose transaction was aborted, in JSON.
#[derive(Serialize)]
struct AbortedRow<'a> {
    id: &'a str,
    aborted: bool,
}

/// A partition in which a hanging transaction was looked for, in JSON.
#[derive(Serialize)]
struct HangingRow<'a> {
    topic: &'a str,
    partition: i32,
    /// Null if the oldest transaction does not hang.
    producer_id: Option<i64>,
    aborted: bool,
}

pub(super) async fn run(args: &AbortArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    if let Some(at) = &args.hanging {
        return abort_hanging(&admin, at, args, stdout).await;
    }
    let mut exit = Exit::Done;
    for id in &args.ids {
        let outcome = if args.dry_run {
            admin.describe_transaction(id).await.map(drop)
        } else {
            admin.abort_transaction(id).await
        };
        match outcome {
            Ok(()) => match args.format.format() {
                Format::Json => json::line(stdout, &AbortedRow { id, aborted: !args.dry_run })?,
                Format::Table if args.dry_run => {
                    writeln!(stdout, "{id}: an open transaction would be aborted, and its producer fenced")?;
                }
                Format::Table => {
                    writeln!(stdout, "{id}: no transaction is open any more; its producer is fenced")?;
                }
            },
            Err(ClientError::Api(error)) => {
                let subject = format!("transactional id {id}");
                exit = exit.max(complain(&Failure::Rejected { subject, error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}

async fn abort_hanging(
    admin: &Admin,
    at: &TopicPartition,
    args: &AbortArgs,
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    // This call only checks that the topic and the partition exist.
    partitions_of(admin.cluster(), &at.topic, &[at.partition.0]).await?;
    let hanging = why::hanging_producer(admin, at).await?;
    let aborted = hanging.as_ref().filter(|_| !args.dry_run);
    if let Some(open) = aborted {
        admin.abort_in_partition(at, open).await?;
    }
    let (producer_id, aborted) = (hanging.as_ref().map(|open| open.producer.0), aborted.is_some());
    match (args.format.format(), producer_id) {
        (Format::Json, _) => {
            let (topic, partition) = (at.topic.as_str(), at.partition.0);
            json::line(stdout, &HangingRow { topic, partition, producer_id, aborted })?;
        }
        (Format::Table, Some(id)) => {
            let verb = if aborted { "is" } else { "would be" };
            writeln!(stdout, "{at}: the hanging transaction of producer {id} {verb} aborted")?;
        }
        (Format::Table, None) => {
            writeln!(stdout, "{at}: no hanging transaction holds it back; see `klamm txn why {at}`")?;
        }
    }
    Ok(if producer_id.is_some() { Exit::Done } else { Exit::Failed })
}
