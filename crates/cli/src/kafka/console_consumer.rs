//! `kafka-console-consumer.sh`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::{
    Admin, Cluster, ConsumedRecord, Consumer, ConsumerOptions, GroupConsumer, Isolation, Position, Reset,
    Subscription,
};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::connect::Connect;
use super::patterns::Pattern;
use super::properties::{property, value, with_file};
use super::{Ended, auto_create, parse};
use crate::exit::{Exit, Failure};
use crate::new_partitions::NewPartitions;
use crate::places::partitions_of;
use crate::session::block_on;

mod formatter;
mod reader;

use formatter::Formatter;
use reader::Reader;

/// How long one look for new records takes.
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
    #[arg(long)]
    partition: Option<i32>,
    /// An offset, earliest or latest.
    #[arg(long, requires = "partition", value_parser = offset)]
    offset: Option<Position>,
    /// Start with the earliest message.
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// End after this many messages.
    #[arg(long)]
    max_messages: Option<u64>,
    /// End if no message arrives for this many milliseconds.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// read_committed leaves out what transactions have not committed.
    #[arg(long)]
    isolation_level: Option<String>,
    /// Output options: print.key, print.value, print.timestamp, print.offset, print.partition, print.headers,
    /// print.epoch, key.separator, line.separator, headers.separator, null.literal, key.deserializer and
    /// value.deserializer.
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
    #[command(flatten)]
    idle: Idle,
}

/// Accepted, as they steer Kafka's client in Java.
#[derive(Debug, clap::Args)]
struct Idle {
    #[arg(long, hide = true)]
    formatter: Option<String>,
    #[arg(long, hide = true)]
    skip_message_on_error: bool,
    #[arg(long, hide = true)]
    enable_systest_events: bool,
}

fn offset(text: &str) -> Result<Position, String> {
    match text {
        "earliest" => Ok(Position::Beginning),
        "latest" => Ok(Position::End),
        number => match number.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(Position::Offset(Offset(offset))),
            _ => Err("must be earliest, latest or an offset".to_owned()),
        },
    }
}

impl Args {
    /// Applies the client's properties that have the meaning of an option.
    fn apply(&mut self, properties: &[(String, String)]) -> Result<(), Ended> {
        let given = |name| value(properties, name).map(str::trim).filter(|text| !text.is_empty());
        if let Some(id) = given("group.id") {
            let group = self.group.get_or_insert_with(|| id.to_owned());
            if group != id {
                return Err(Ended::err(format!(
                    "The group ids provided in different places do not match. Detected group ids: '{group}', '{id}'"
                )));
            }
            if self.partition.is_some() {
                return Err(Ended::err("Options group and partition cannot be specified together."));
            }
        }
        match given("auto.offset.reset") {
            Some("earliest") => self.from_beginning = true,
            Some(other) if self.from_beginning => {
                return Err(Ended::err(format!(
                    "Can't simultaneously specify --from-beginning and 'auto.offset.reset={other}', please remove one option"
                )));
            }
            Some("latest") | None => {}
            Some(other) => {
                return Err(Ended::err(format!("auto.offset.reset must be earliest or latest, not {other}")));
            }
        }
        if self.isolation_level.is_none() {
            self.isolation_level = given("isolation.level").map(str::to_owned);
        }
        Ok(())
    }

    fn isolation(&self) -> Result<Isolation, Ended> {
        match self.isolation_level.as_deref() {
            Some("read_committed") => Ok(Isolation::ReadCommitted),
            Some("read_uncommitted") | None => Ok(Isolation::ReadUncommitted),
            Some(other) => Err(Ended::err(format!(
                "isolation.level must be read_committed or read_uncommitted, not {other}"
            ))),
        }
    }

    /// The topic of `--topic`, or the existing ones that match `pattern`.
    async fn topics(&self, cluster: &Cluster, pattern: Option<&Pattern>) -> Result<Vec<TopicName>, Ended> {
        let names: Vec<String> = match pattern {
            None => self.topic.iter().cloned().collect(),
            Some(pattern) => {
                let topics = Admin::new(cluster.clone()).list_topics().await?;
                let names = topics.into_iter().map(|topic| topic.view.name);
                names.filter(|name| pattern.matches(name)).collect()
            }
        };
        let name = |name: &String| TopicName::new(name).map_err(|error| Ended::err(error.to_string()));
        names.iter().map(name).collect()
    }

    async fn reader(&self, cluster: &Cluster, options: ConsumerOptions) -> Result<Reader, Ended> {
        let pattern = self.include.as_deref().map(Pattern::new).transpose()?;
        let (topics, start) = (self.topics(cluster, pattern.as_ref()).await?, self.start());
        let is_missing = match (&pattern, topics.first()) {
            (None, Some(topic)) => auto_create::request(cluster, topic).await?,
            _ => false,
        };
        if let Some(group) = &self.group {
            let subscription = Subscription { group: group.clone(), topics, start };
            return Ok(Reader::Group(Box::new(GroupConsumer::new(cluster, options, subscription))));
        }
        let mut partitions = Vec::new();
        for name in topics {
            match self.partition {
                // Wait for a partition that does not exist yet, like Kafka's tool.
                Some(number) => partitions.push(TopicPartition::new(name, PartitionId(number))),
                None if is_missing => {}
                None => partitions.extend(partitions_of(cluster, &name, &[]).await?),
            }
        }
        let mut consumer = Consumer::new(cluster, options);
        partitions.iter().for_each(|at| consumer.assign(at.clone(), start));
        if self.partition.is_some() {
            return Ok(Reader::Partition(consumer));
        }
        let added = NewPartitions::new(cluster, self.topic.clone().map(|name| vec![name]), &partitions);
        Ok(Reader::Topics(consumer, Box::new(added), pattern))
    }

    fn start(&self) -> Position {
        match self.offset {
            Some(position) => position,
            None if self.from_beginning => Position::Beginning,
            None => Position::End,
        }
    }
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let mut args: Args = parse(arguments)?;
    args.apply(&args.connect.properties(&args.command_property)?)?;
    let isolation = args.isolation()?;
    if let Some(class) = &args.idle.formatter
        && !class.ends_with("DefaultMessageFormatter")
    {
        return Err(Ended::err(format!("there is no formatter {class} here; the default one is")));
    }
    let format = with_file(args.formatter_config.as_deref(), &args.formatter_property)?;
    let formatter = Formatter::new(&format, &args.key_deserializer, &args.value_deserializer);
    let count = block_on(async {
        let cluster = args.connect.cluster().await?;
        // The value of auto.offset.reset in Kafka's tool.
        let reset = if args.from_beginning { Reset::Earliest } else { Reset::Latest };
        let options = ConsumerOptions { isolation, reset, ..ConsumerOptions::default() };
        let mut reader = args.reader(&cluster, options).await?;
        let mut count = 0;
        let mut terminated = signal(SignalKind::terminate()).map_err(Failure::Runtime)?;
        let ended = tokio::select! {
            ended = read(&args, &mut reader, |records| {
                count += records.len();
                records.iter().try_for_each(|record| formatter.print(stdout, record))?;
                stdout.flush()
            }) => ended,
            _ = tokio::signal::ctrl_c() => Ok(()),
            _ = terminated.recv() => Ok(()),
        };
        // Leave the group however this ends, or its next member waits for the session timeout.
        let closed = reader.close().await;
        ended?;
        closed?;
        Ok::<_, Ended>(count)
    })?;
    // Nothing can be done if stderr is closed.
    let _ = writeln!(io::stderr(), "Processed a total of {count} messages");
    Ok(Exit::Done)
}

async fn read(
    args: &Args,
    reader: &mut Reader,
    mut print: impl FnMut(&[ConsumedRecord]) -> io::Result<()>,
) -> Result<(), Ended> {
    let mut left = args.max_messages.unwrap_or(u64::MAX);
    let idle = args.timeout_ms.map(Duration::from_millis);
    let mut last = Instant::now();
    while left > 0 {
        let patience = idle.map_or(PATIENCE, |idle| idle.saturating_sub(last.elapsed()).min(PATIENCE));
        // The client retries temporary errors, such as a missing partition, for the operation timeout.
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
        polled.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        print(&polled)?;
        for record in &polled {
            reader.printed(record);
            left -= 1;
        }
        if !polled.is_empty() {
            last = Instant::now();
        } else if idle.is_some_and(|idle| last.elapsed() >= idle) {
            return Ok(());
        }
    }
    Ok(())
}
