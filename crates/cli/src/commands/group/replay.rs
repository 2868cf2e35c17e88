//! `klamm group replay`.

use std::io::Write;

use klamm_client::replay::{Outcome, RecordAddress, Replay, ReplayError};
use serde::Serialize;

use crate::clock::now;
use crate::exit::{Exit, Failure};
use crate::output::columns::{or_hyphen, printable};
use crate::output::{Format, json, rows};
use crate::session::{ConnectArgs, FormatArgs};

/// The dead letters to send back.
#[derive(Debug, clap::Args)]
pub struct ReplayArgs {
    /// Id of the share group.
    #[arg(value_name = "GROUP")]
    group: String,
    /// Only this record, as TOPIC-PARTITION:OFFSET in its own topic. May be repeated.
    #[arg(long = "record", value_name = "RECORD", value_delimiter = ',')]
    records: Vec<RecordAddress>,
    /// Only list the records that have not been sent back yet.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A record that has not been sent back yet, in JSON.
#[derive(Serialize)]
struct WaitingRow<'a> {
    group: &'a str,
    record: String,
    dead_letter: String,
    delivery_count: Option<u16>,
    cause: &'a str,
}

/// What has happened to a record, in JSON.
#[derive(Serialize)]
struct OutcomeRow<'a> {
    group: &'a str,
    record: String,
    outcome: &'static str,
    problem: Option<String>,
}

pub(super) async fn run(args: &ReplayArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut replay = Replay::open(&admin, &args.group).await.map_err(failure)?;
    if !args.records.is_empty() {
        replay.choose(&args.records).map_err(failure)?;
    }
    if args.dry_run {
        print_waiting(args, &replay, stdout)?;
        return Ok(Exit::Done);
    }
    let format = args.format.format();
    let mut sent = 0_u64;
    let mut sent_before = 0_u64;
    let mut failed = 0_u64;
    while let Some(outcomes) = replay.step(now()).await.map_err(failure)? {
        for (record, outcome) in outcomes {
            let (name, count) = match outcome {
                Outcome::Sent => ("sent", &mut sent),
                Outcome::SentBefore => ("sent-before", &mut sent_before),
                Outcome::Gone => ("gone", &mut failed),
                Outcome::NotRead => ("not-read", &mut failed),
                Outcome::Refused(_) => ("refused", &mut failed),
            };
            *count += 1;
            let problem = outcome.problem();
            if format == Format::Json {
                json::line(
                    stdout,
                    &OutcomeRow { group: &args.group, record: record.to_string(), outcome: name, problem },
                )?;
            } else if let Some(problem) = problem {
                writeln!(stdout, "{record} is not sent: {}", printable(&problem))?;
            }
        }
    }
    if format == Format::Table {
        writeln!(stdout, "{sent} sent, {sent_before} sent before, {failed} not sent")?;
    }
    Ok(if failed == 0 { Exit::Done } else { Exit::Failed })
}

fn print_waiting(args: &ReplayArgs, replay: &Replay, stdout: &mut impl Write) -> std::io::Result<()> {
    let waiting =
        replay.remaining().filter(|(_, _, is_sent)| !is_sent).map(|(record, letter, _)| WaitingRow {
            group: &args.group,
            record: record.to_string(),
            dead_letter: letter.address.to_string(),
            delivery_count: letter.delivery_count,
            cause: &letter.cause,
        });
    let cells = |row: &WaitingRow<'_>| {
        [row.record.clone(), row.dead_letter.clone(), or_hyphen(row.delivery_count), printable(row.cause)]
    };
    rows::print(
        stdout,
        args.format.format(),
        waiting,
        (["RECORD", "DEAD-LETTER", "DELIVERIES", "CAUSE"], cells),
    )
}

fn failure(error: ReplayError) -> Failure {
    let message = printable(&error.to_string());
    let hint = match error {
        ReplayError::Client(error) => return error.into(),
        ReplayError::Build(error) => return error.into(),
        ReplayError::NoLetter(_) => {
            return Failure::Usage { message, hint: "--dry-run lists the records that can be sent" };
        }
        ReplayError::NoTopic { .. } => "`klamm group describe` shows where its dead letters go",
        ReplayError::NameTooLong(_) => "give the group a dead-letter topic with a shorter name",
        ReplayError::ForeignEntry(_) => {
            "use the newest version of klamm, and let no other program write to that topic"
        }
        ReplayError::Journal(_) => {
            "repair that topic or its ACLs and run the command again, which sends nothing twice"
        }
    };
    Failure::Impossible { message, hint }
}
