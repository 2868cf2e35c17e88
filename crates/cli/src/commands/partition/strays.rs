//! `klamm partition strays`.

use std::io::Write;

use klamm_client::{ClientError, StrayLog};
use serde::Serialize;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::{or_hyphen, printable, size};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// The stray logs to list or to remove.
#[derive(Debug, clap::Args)]
pub struct StraysArgs {
    /// Only the logs on this broker.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Only the logs of topics with this name.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only the log in this directory, as the list shows it.
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Erase the listed logs. Records that only they have are lost.
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A stray log, in JSON.
#[derive(Serialize)]
struct StrayRow<'a> {
    broker: i32,
    topic: Option<&'a str>,
    partition: Option<i32>,
    topic_state: &'a str,
    bytes: u64,
    path: &'a str,
}

pub(super) fn run(args: &StraysArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let (logs, exit) = block_on(find(args))?;
    print(args, &logs, stdout)?;
    stdout.flush()?;
    if !args.remove {
        return Ok(exit);
    }
    if logs.is_empty() {
        say("no such stray log was found, so nothing is erased");
        return Ok(exit);
    }
    let bytes = size(logs.iter().map(|log| log.bytes).sum());
    let question = format!("erase the listed logs ({bytes})? Records that only they have are lost");
    args.confirm.confirm(
        &args.connect,
        &question,
        "a stray log may be the only copy of its records; confirm with --yes",
    )?;
    Ok(exit.max(block_on(remove(args, &logs))?))
}

/// A broker that cannot be asked makes the command fail in the end, since it may have such logs.
async fn find(args: &StraysArgs) -> Result<(Vec<StrayLog>, Exit), Failure> {
    let admin = args.connect.admin().await?;
    let mut brokers = admin.describe_cluster().await?.brokers;
    brokers.retain(|broker| args.broker.is_none_or(|id| id == broker.id.0));
    if let Some(id) = args.broker.filter(|_| brokers.is_empty()) {
        let message = format!("the cluster has no broker {id}");
        return Err(Failure::Usage { message, hint: "`klamm cluster brokers` lists them" });
    }
    let mut logs = Vec::new();
    let mut exit = Exit::Done;
    for broker in brokers {
        if broker.is_fenced {
            let message = format!("broker {} is down, so its stray logs are not listed", broker.id);
            exit = exit.max(complain(&Failure::Impossible { message, hint: "repeat this when it is back" }));
            continue;
        }
        match StrayLog::list(&admin, broker.id).await {
            Ok(found) => logs.extend(found),
            Err(error) => exit = exit.max(report(format!("broker {}", broker.id), error)),
        }
    }
    logs.retain(|log| args.topic.is_none() || log.topic == args.topic);
    logs.retain(|log| args.path.as_ref().is_none_or(|path| path.trim_end_matches('/') == log.path));
    logs.sort_by(|a, b| (a.broker, &a.path).cmp(&(b.broker, &b.path)));
    Ok((logs, exit))
}

/// Removes exactly the logs that were shown, and none that has become a stray since.
async fn remove(args: &StraysArgs, logs: &[StrayLog]) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut exit = Exit::Done;
    let mut erased = 0;
    for log in logs {
        match log.remove(&admin).await {
            Ok(()) => erased += 1,
            Err(error) => {
                exit = exit.max(report(format!("{} on broker {}", printable(&log.path), log.broker), error));
            }
        }
    }
    say(&format!("erased {erased} of {} stray logs", logs.len()));
    Ok(exit)
}

fn report(subject: String, error: ClientError) -> Exit {
    complain(&match error {
        ClientError::Api(error) => Failure::Rejected { subject, error },
        error => Failure::Impossible {
            message: format!("{subject}: {error}"),
            hint: "repeat this when it responds",
        },
    })
}

fn print(args: &StraysArgs, logs: &[StrayLog], stdout: &mut impl Write) -> Result<(), Failure> {
    let found = logs.iter().map(|log| StrayRow {
        broker: log.broker.0,
        topic: log.topic.as_deref(),
        partition: log.partition.map(|id| id.0),
        topic_state: &log.topic_state,
        bytes: log.bytes,
        path: &log.path,
    });
    let cells = |row: &StrayRow<'_>| {
        [
            row.broker.to_string(),
            or_hyphen(row.topic.map(printable)),
            or_hyphen(row.partition),
            printable(row.topic_state),
            row.bytes.to_string(),
            printable(row.path),
        ]
    };
    let head = ["BROKER", "TOPIC", "PARTITION", "TOPIC STATE", "BYTES", "PATH"];
    rows::print(stdout, args.format.format(), found, (head, cells))?;
    Ok(())
}
