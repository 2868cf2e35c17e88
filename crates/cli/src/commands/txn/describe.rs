//! `klamm txn describe`.

use std::io::Write;

use klamm_client::{ClientError, TransactionDescription};
use klamm_types::Timestamp;
use serde::Serialize;

use super::complain;
use crate::clock::{duration, now};
use crate::exit::{Exit, Failure};
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// Which transactional ids to describe.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// The transactional ids.
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A transactional id, in JSON.
#[derive(Serialize)]
struct DescriptionRow<'a> {
    id: &'a str,
    state: &'a str,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    open_ms: Option<i64>,
    partitions: Vec<String>,
}

pub(super) async fn run(args: &DescribeArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut exit = Exit::Done;
    for id in &args.ids {
        match admin.describe_transaction(id).await {
            Ok(found) => print(&found, args.format.format(), stdout)?,
            Err(ClientError::Api(error)) => {
                let subject = format!("transactional id {id}");
                exit = exit.max(complain(&Failure::Rejected { subject, error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}

/// For how long a transaction has been open, in milliseconds.
pub(super) fn open_ms(found: &TransactionDescription, now: Timestamp) -> Option<i64> {
    let is_open = !matches!(found.state.as_str(), "Empty" | "CompleteCommit" | "CompleteAbort");
    found.started.filter(|_| is_open).map(|started| now.millis_since(started).max(0))
}

fn print(found: &TransactionDescription, format: Format, stdout: &mut impl Write) -> std::io::Result<()> {
    let row = DescriptionRow {
        id: &found.id,
        state: &found.state,
        producer_id: found.producer.0,
        producer_epoch: found.producer.1,
        timeout_ms: found.timeout_ms,
        open_ms: open_ms(found, now()),
        partitions: found.partitions.iter().map(ToString::to_string).collect(),
    };
    if format == Format::Json {
        return json::line(stdout, &row);
    }
    let (producer, epoch) = found.producer;
    writeln!(stdout, "{}: {}, producer {producer} epoch {epoch}", row.id, row.state)?;
    if let Some(open) = row.open_ms {
        let left = i64::from(row.timeout_ms).saturating_sub(open);
        let span = |millis: i64| duration(u64::try_from(millis).unwrap_or(0));
        if row.state == "Ongoing" {
            writeln!(stdout, "  open for {}, aborted in {} unless it ends before", span(open), span(left))?;
        } else {
            writeln!(stdout, "  open for {}, decided, and waiting for its markers", span(open))?;
        }
    }
    row.partitions.iter().try_for_each(|partition| writeln!(stdout, "  {partition}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_an_undecided_transaction_is_said_to_time_out() {
        for (state, times_out) in [("Ongoing", true), ("PrepareCommit", false), ("CompleteCommit", false)] {
            let found = TransactionDescription {
                id: "billing".to_owned(),
                state: state.to_owned(),
                producer: (7, 0),
                timeout_ms: 60_000,
                started: Some(Timestamp(10)),
                partitions: BTreeSet::new(),
                client_id: None,
                client_address: None,
            };
            let mut text = Vec::new();
            print(&found, Format::Table, &mut text).unwrap();
            assert_eq!(String::from_utf8(text).unwrap().contains("aborted in"), times_out, "{state}");
        }
    }
}
