//! `klamm txn abort`.

use std::io::Write;

use klamm_client::ClientError;
use serde::Serialize;

use super::complain;
use crate::exit::{Exit, Failure};
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// Which transactions to abort.
#[derive(Debug, clap::Args)]
pub struct AbortArgs {
    /// The transactional ids. Their producers are fenced and must restart.
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    /// Only check that the ids exist.
    #[arg(long)]
    dry_run: bool,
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

pub(super) async fn run(args: &AbortArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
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
                exit = exit.max(complain(&Failure::Refused { subject, error }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(exit)
}
