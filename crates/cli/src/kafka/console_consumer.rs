//! `kafka-console-consumer.sh`.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use klamm_cli_records::kafka::PrintError;
use klamm_client::{ConsumedRecord, Position};
use klamm_types::{Offset, PartitionId, TopicName};
use tokio::time::Instant;

use super::connect::{Connect, wait};
use super::patterns::Pattern;
use super::properties::{property, with_file};
use super::{Ended, parse, warn};
use crate::exit::Exit;
use crate::records::signals::StopSignals;
use crate::session::block_on;

mod formatter;
mod reader;
mod settings;

use reader::{Reader, Selection};
use settings::Settings;

/// How long one poll waits for records.
const PATIENCE: Duration = Duration::from_millis(500);

/// Read data from Kafka topics and print it to standard output.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-console-consumer.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// The topic to consume on.
    #[arg(long, required_unless_present = "include")]
    topic: Option<String>,
    /// The topics, as a regular expression.
    #[arg(long, alias = "whitelist", conflicts_with = "topic")]
    include: Option<String>,
    /// Only this partition; from the end, unless --offset is given.
    #[arg(long, conflicts_with = "include")]
    partition: Option<i32>,
    /// An offset, earliest or latest.
    #[arg(long, requires = "partition", value_parser = offset)]
    offset: Option<Position>,
    /// Start with the earliest message.
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// End after this many messages; -1 for no limit.
    #[arg(long)]
    max_messages: Option<i64>,
    /// End if no message arrives for this many milliseconds; -1 for no limit.
    #[arg(long)]
    timeout_ms: Option<i64>,
    /// read_committed leaves out what transactions have not committed.
    #[arg(long)]
    isolation_level: Option<String>,
    /// Output options: print.key, print.value, print.timestamp, print.offset, print.partition, print.headers,
    /// print.epoch, print.delivery, key.separator, line.separator, headers.separator, null.literal,
    /// key.deserializer and value.deserializer.
    #[arg(long, alias = "property", value_parser = property)]
    formatter_property: Vec<(String, String)>,
    /// A file with output options; --formatter-property takes precedence.
    #[arg(long)]
    formatter_config: Option<PathBuf>,
    /// Properties of the client, such as group.id, auto.offset.reset and isolation.level.
    #[arg(long, alias = "consumer-property", value_parser = property)]
    command_property: Vec<(String, String)>,
    /// The class of the deserializer for keys.
    #[arg(long)]
    key_deserializer: Option<String>,
    /// The class of the deserializer for values.
    #[arg(long)]
    value_deserializer: Option<String>,
    /// The consumer group.
    #[arg(long, conflicts_with = "partition")]
    group: Option<String>,
    /// The class of the formatter: DefaultMessageFormatter, NoOpMessageFormatter, or for internal topics
    /// OffsetsMessageFormatter, GroupMetadataMessageFormatter or TransactionLogMessageFormatter.
    #[arg(long)]
    formatter: Option<String>,
    /// Continue after a record that the formatter cannot read.
    #[arg(long)]
    skip_message_on_error: bool,
    /// Accepted without effect: it serves Kafka's own system tests.
    #[arg(long, hide = true)]
    enable_systest_events: bool,
}

fn offset(text: &str) -> Result<Position, String> {
    match text.to_lowercase().as_str() {
        "earliest" => Ok(Position::Beginning),
        "latest" => Ok(Position::End),
        number => match number.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(Position::Offset(Offset(offset))),
            _ => Err("must be earliest, latest or an offset".to_owned()),
        },
    }
}

impl Args {
    fn selection(&self, settings: &Settings) -> Result<Selection, Ended> {
        if let Some(text) = &self.include {
            let with_internal = settings.matches_internal_topics;
            return Ok(Selection::Matching { pattern: Pattern::new(text)?, with_internal });
        }
        let name = TopicName::new(self.topic.as_deref().unwrap_or_default());
        let name = name.map_err(|error| Ended::err(error.to_string()))?;
        Ok(match self.partition {
            Some(number) => Selection::Partition(name, PartitionId(number)),
            None => Selection::Topic(name),
        })
    }

    /// How long to wait for a record. More than 49 days are no limit.
    fn idle_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(u32::try_from(self.timeout_ms?).ok()?.into()))
    }
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    let mut properties = args.connect.properties(&args.command_property)?;
    let settings = Settings::new(&args, &mut properties)?;
    let selection = args.selection(&settings)?;
    let mut format = Vec::new();
    format.extend(args.key_deserializer.clone().map(|class| ("key.deserializer".to_owned(), class)));
    format.extend(args.value_deserializer.clone().map(|class| ("value.deserializer".to_owned(), class)));
    format.extend_from_slice(&args.formatter_property);
    let format = with_file(args.formatter_config.as_deref(), &format)?;
    let formatter = formatter::formatter(args.formatter.as_deref(), &format)?;
    let cluster = args.connect.cluster(properties, "console-consumer")?;
    let warn_of_record: fn(&PrintError) = |error| warn(&format!("ERROR {error}"));
    let skip = args.skip_message_on_error.then_some(warn_of_record);
    let mut count = 0;
    block_on(async {
        wait(&cluster, args.idle_max().unwrap_or(Duration::MAX)).await?;
        let mut reader = Reader::open(cluster, selection, settings).await?;
        let mut stop = StopSignals::new()?;
        let print = |records: &[ConsumedRecord]| {
            count += records.len();
            formatter.print_all(stdout, records, skip).map_err(|error| match error {
                PrintError::Output(error) => Ended::from(error),
                error => Ended::err(error.to_string()),
            })
        };
        let ended = tokio::select! {
            ended = read(&args, &mut reader, print) => ended,
            () = stop.next() => Ok(()),
        };
        // Leave the group however this ends, or its next member waits for the session timeout.
        let closed = tokio::select! {
            closed = reader.close() => closed.map_err(Ended::from),
            () = stop.insisted() => Err(Ended::err("Stopped before the group's offsets were committed.")),
        };
        ended.and(closed)
    })?;
    warn(&format!("Processed a total of {count} messages"));
    Ok(Exit::Done)
}

async fn read(
    args: &Args,
    reader: &mut Reader,
    mut print: impl FnMut(&[ConsumedRecord]) -> Result<(), Ended>,
) -> Result<(), Ended> {
    // Kafka's tool reads nothing with other negative numbers.
    let limit = args.max_messages.filter(|count| *count != -1);
    let mut left = limit.map_or(usize::MAX, |count| usize::try_from(count).unwrap_or(0));
    let idle = args.idle_max();
    let mut last = Instant::now();
    while left > 0 {
        let patience = idle.map_or(PATIENCE, |idle| idle.saturating_sub(last.elapsed()).min(PATIENCE));
        // A poll takes longer while a broker does not respond.
        let mut polled = match idle {
            Some(idle) => {
                let end = last + idle + PATIENCE;
                match tokio::time::timeout_at(end, reader.poll(patience)).await {
                    Ok(polled) => polled?,
                    Err(_) => return Ok(()),
                }
            }
            None => reader.poll(patience).await?,
        };
        polled.truncate(left);
        print(&polled)?;
        reader.printed(&polled);
        left -= polled.len();
        if !polled.is_empty() {
            last = Instant::now();
        } else if idle.is_some_and(|idle| last.elapsed() >= idle) {
            return Ok(());
        }
    }
    Ok(())
}
