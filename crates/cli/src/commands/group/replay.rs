//! `klamm group replay`.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::replay::{Doubtful, Outcome, RecordAddress, Replay, ReplayError};
use serde::Serialize;

use crate::clock::now;
use crate::exit::{Exit, Failure};
use crate::output::columns::{or_hyphen, printable};
use crate::output::{Format, json, rows, say};
use crate::records::signals::StopSignals;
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
    /// Also send records of aborted transactions, which makes them committed.
    #[arg(long)]
    allow_aborted: bool,
    /// If a record is deleted, send its dead letter's copy. Any producer to that topic can forge one.
    #[arg(long)]
    allow_copies: bool,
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
    /// Why it would not be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<&'a str>,
}

/// What has happened to a record, in JSON.
#[derive(Serialize)]
struct OutcomeRow<'a> {
    group: &'a str,
    record: String,
    outcome: &'static str,
    problem: Option<String>,
}

/// The numbers of records by their outcome.
#[derive(Default)]
struct Counts {
    sent: u64,
    sent_before: u64,
    failed: u64,
}

pub(super) async fn run(args: &ReplayArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    if args.dry_run {
        Box::pin(print_waiting(args, stdout)).await?;
        return Ok(Exit::Done);
    }
    let mut stop = StopSignals::new()?;
    let mut counts = Counts::default();
    let is_complete = tokio::select! {
        ended = Box::pin(send(args, &mut counts, stdout)) => ended.map(|()| true)?,
        () = stop.next() => false,
    };
    let Counts { sent, sent_before, failed } = counts;
    if args.format.format() == Format::Table {
        writeln!(stdout, "{sent} sent, {sent_before} sent before, {failed} not sent")?;
    }
    if !is_complete {
        say(
            "stopped, perhaps with one more batch sent; run the command again for the rest, which sends nothing twice",
        );
    }
    Ok(if is_complete && failed == 0 { Exit::Done } else { Exit::Failed })
}

async fn open(args: &ReplayArgs) -> Result<Replay, Failure> {
    let admin = args.connect.admin().await?;
    let mut replay = Replay::open(&admin, &args.group).await.map_err(failure)?;
    replay.allow(Doubtful { aborted: args.allow_aborted, copies: args.allow_copies });
    if !args.records.is_empty() {
        replay.choose(&args.records).map_err(failure)?;
    }
    Ok(replay)
}

async fn send(args: &ReplayArgs, counts: &mut Counts, stdout: &mut impl Write) -> Result<(), Failure> {
    let mut replay = open(args).await?;
    let format = args.format.format();
    while let Some(outcomes) = replay.step(now()).await.map_err(failure)? {
        for (record, outcome) in outcomes {
            let (name, count) = match outcome {
                Outcome::Sent => ("sent", &mut counts.sent),
                Outcome::SentBefore => ("sent-before", &mut counts.sent_before),
                Outcome::Gone => ("gone", &mut counts.failed),
                Outcome::Aborted => ("aborted", &mut counts.failed),
                Outcome::Undecided => ("undecided", &mut counts.failed),
                Outcome::OnlyCopy => ("only-copy", &mut counts.failed),
                Outcome::BatchedWith(_) => ("claimed", &mut counts.failed),
                Outcome::NotRead => ("not-read", &mut counts.failed),
                Outcome::NotAuthorized => ("not-authorized", &mut counts.failed),
                Outcome::Refused(_) => ("refused", &mut counts.failed),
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
    Ok(())
}

async fn print_waiting(args: &ReplayArgs, stdout: &mut impl Write) -> Result<(), Failure> {
    let mut replay = open(args).await?;
    let unsent = replay.remaining().filter(|(_, _, is_sent)| !is_sent);
    let mut waiting =
        Vec::from_iter(unsent.map(|(record, letter, _)| (record.clone(), letter.clone(), None)));
    let mut unreadable = BTreeMap::new();
    for (record, _, problem) in &mut waiting {
        if !unreadable.contains_key(&record.partition) {
            match replay.foresee(record).await {
                Ok(outcome) => *problem = outcome.and_then(|outcome| outcome.problem()),
                Err(error) => drop(unreadable.insert(record.partition.clone(), error.to_string())),
            }
        }
        *problem = problem.take().or_else(|| unreadable.get(&record.partition).cloned());
    }
    let table = waiting.iter().map(|(record, letter, problem)| WaitingRow {
        group: &args.group,
        record: record.to_string(),
        dead_letter: letter.address.to_string(),
        delivery_count: letter.delivery_count,
        cause: &letter.cause,
        problem: problem.as_deref(),
    });
    let cells = |row: &WaitingRow<'_>| {
        [row.record.clone(), row.dead_letter.clone(), or_hyphen(row.delivery_count), printable(row.cause)]
    };
    rows::print(
        stdout,
        args.format.format(),
        table,
        (["RECORD", "DEAD-LETTER", "DELIVERIES", "CAUSE"], cells),
    )?;
    for (record, _, problem) in &waiting {
        if let (Some(problem), Format::Table) = (problem, args.format.format()) {
            say(&format!("{record} would not be sent: {}", printable(problem)));
        }
    }
    Ok(())
}

fn failure(error: ReplayError) -> Failure {
    let message = printable(&error.to_string());
    let hint = match error {
        ReplayError::Client(error) => return error.into(),
        ReplayError::Build(error) => return error.into(),
        ReplayError::NoLetter(_) => {
            return Failure::Usage {
                message,
                hint: "--dry-run lists the records that have not been sent back",
            };
        }
        ReplayError::NoGroup { .. } | ReplayError::NotShareGroup { .. } => {
            "`klamm group list` shows the groups that exist, and their types"
        }
        ReplayError::NoTopic { .. } => {
            "set its errors.deadletterqueue.topic.name to keep the records that it gives up from then on"
        }
        ReplayError::MissingTopic { .. } => "`klamm group describe` shows how to repair it",
        ReplayError::Denied { .. } => {
            "ask an administrator for `klamm acl allow USER OPERATION --on RESOURCE`, and run the command again"
        }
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
