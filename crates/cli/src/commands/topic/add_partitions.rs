//! `klamm topic add-partitions`.

use std::io::Write;

use klamm_client::ClientError;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::input::places::{TopicArg, known_topic};
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The topic and the number of partitions to add.
///
/// Afterwards, new records of a key may go to another partition than its existing ones, which do not move.
#[derive(Debug, clap::Args)]
pub struct AddPartitionsArgs {
    /// The topic.
    #[arg(value_name = "TOPIC")]
    topic: TopicArg,
    /// How many partitions to add.
    #[arg(value_name = "N", value_parser = clap::value_parser!(i32).range(1..), required_unless_present = "to")]
    add: Option<i32>,
    /// The total number of partitions afterwards, instead of the number to add.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..), conflicts_with = "add")]
    to: Option<i32>,
    /// Only validate the request; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A topic that has grown, in JSON.
#[derive(Serialize)]
struct GrownRow<'a> {
    topic: &'a str,
    partitions_before: usize,
    partitions: i32,
    done: bool,
}

pub(super) async fn run(args: &AddPartitionsArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let name = &args.topic.0;
    let before = known_topic(admin.cluster(), name).await?.partitions.len();
    let count = i32::try_from(before).unwrap_or(i32::MAX);
    let wanted = args.to.unwrap_or_else(|| count.saturating_add(args.add.unwrap_or(0)));
    let answer = if args.dry_run {
        admin.check_partitions(name.as_str(), wanted, &[]).await
    } else {
        admin.create_partitions(name.as_str(), wanted, &[]).await
    };
    answer.map_err(|error| match error {
        ClientError::Api(error) => Failure::Rejected { subject: format!("topic {name}"), error },
        error => error.into(),
    })?;
    match args.format.format() {
        Format::Json => {
            let done = !args.dry_run;
            json::line(
                stdout,
                &GrownRow { topic: name.as_str(), partitions_before: before, partitions: wanted, done },
            )?;
        }
        Format::Table => {
            let verb = if args.dry_run { "could have" } else { "has" };
            writeln!(stdout, "{name} {verb} {wanted} partitions, before {before}")?;
        }
    }
    Ok(Exit::Done)
}
