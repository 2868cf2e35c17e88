//! `klamm partition progress`.

use std::io::Write;
use std::time::Duration;

use klamm_types::BrokerId;
use serde::Serialize;
use tokio::time::sleep;

use super::say;
use crate::exit::{Exit, Failure};
use crate::output::columns::ids;
use crate::output::rows;
use crate::reassignment::moves::{Copy, copies};
use crate::session::{ConnectArgs, FormatArgs};

/// The time between two requests for the progress.
const INTERVAL: Duration = Duration::from_secs(2);

/// How to look.
#[derive(Debug, clap::Args)]
pub struct ProgressArgs {
    /// Keep showing the progress until all reassignments are complete.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A move that is under way, in JSON.
#[derive(Serialize)]
struct ProgressRow {
    topic: String,
    partition: i32,
    adding: Vec<i32>,
    removing: Vec<i32>,
    bytes_copied: u64,
    bytes_to_copy: u64,
}

pub(super) async fn run(args: &ProgressArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    loop {
        let under_way = admin.list_reassignments().await?;
        let copies = copies(&admin, &under_way).await;
        let is_done = under_way.is_empty();
        if is_done {
            say("nothing moves");
        }
        let found = under_way.into_iter().map(|one| {
            let Copy { bytes, bytes_all } = copies.get(&one.partition).copied().unwrap_or_default();
            ProgressRow {
                topic: one.partition.topic.to_string(),
                partition: one.partition.partition.0,
                adding: numbers(&one.adding),
                removing: numbers(&one.removing),
                bytes_copied: bytes,
                bytes_to_copy: bytes_all,
            }
        });
        if !is_done {
            let head = ["TOPIC", "PARTITION", "ADDING", "REMOVING", "COPIED"];
            rows::print(
                stdout,
                args.format.format(),
                found,
                (head, |row: &ProgressRow| {
                    let copied = format!("{} of {} MiB", row.bytes_copied >> 20, row.bytes_to_copy >> 20);
                    [
                        row.topic.clone(),
                        row.partition.to_string(),
                        ids(&row.adding),
                        ids(&row.removing),
                        copied,
                    ]
                }),
            )?;
            stdout.flush()?;
        }
        if is_done || !args.watch {
            return Ok(Exit::Done);
        }
        sleep(INTERVAL).await;
    }
}
