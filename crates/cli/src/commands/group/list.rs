//! `klamm group list`.

use std::io::Write;

use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::columns::{Columns, or_hyphen, printable};
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The states of all types of groups.
const STATES: [&str; 8] = [
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];

/// The groups to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only groups in this state.
    #[arg(long, value_parser = STATES, ignore_case = true)]
    state: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A group, in JSON.
#[derive(Serialize)]
struct GroupRow<'a> {
    group: &'a str,
    r#type: &'a str,
    state: &'a str,
    protocol_type: &'a str,
}

pub(super) async fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let groups = args.connect.admin().await?.list_groups().await?;
    let wanted = |state: &str| args.state.as_deref().is_none_or(|wanted| state.eq_ignore_ascii_case(wanted));
    let rows = groups.iter().filter(|group| wanted(&group.state)).map(|group| GroupRow {
        group: &group.group,
        r#type: &group.kind,
        state: &group.state,
        protocol_type: &group.protocol_type,
    });
    match args.format.format() {
        Format::Json => {
            for row in rows {
                json::line(stdout, &row)?;
            }
        }
        Format::Table => {
            let mut columns = Columns::new(["GROUP", "TYPE", "STATE", "PROTOCOL"]);
            let shown = |text: &str| or_hyphen(Some(printable(text)).filter(|text| !text.is_empty()));
            for row in rows {
                columns.row([
                    printable(row.group),
                    shown(row.r#type),
                    shown(row.state),
                    shown(row.protocol_type),
                ]);
            }
            columns.print(stdout)?;
        }
    }
    Ok(Exit::Done)
}
