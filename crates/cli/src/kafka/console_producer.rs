//! `kafka-console-producer.sh`.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use klamm_client::{Acks, Admin, Delivered, OwnedRecord, ProduceError, Producer, ProducerOptions};
use klamm_record::Codec;
use klamm_types::TopicName;

use super::connect::Connect;
use super::properties::{property, value, with_file};
use super::{Ended, auto_create, parse};
use crate::clock::now;
use crate::commands::topic::produce::{Partitioner, acks, lines_of_stdin};
use crate::exit::Exit;
use crate::places::known_topic;
use crate::session::block_on;

/// Records that were sent and are not acknowledged yet.
const UNDER_WAY_MAX: usize = 100_000;

/// Read data from standard input and publish it to Kafka: a line is a record.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-console-producer.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// The topic to produce messages to.
    #[arg(long)]
    topic: String,
    /// Wait for each record's acknowledgement before the next is sent.
    #[arg(long)]
    sync: bool,
    /// none, gzip, snappy, lz4 or zstd; gzip without a value.
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip", value_parser = crate::commands::topic::produce::codec)]
    compression_codec: Option<Codec>,
    /// The required acknowledgements: all, 1 or 0.
    #[arg(long, alias = "acks", allow_hyphen_values = true, value_parser = acks)]
    request_required_acks: Option<Acks>,
    /// Bytes of a batch.
    #[arg(long)]
    batch_size: Option<usize>,
    /// Milliseconds that a batch waits for more records.
    #[arg(long)]
    timeout: Option<u64>,
    /// Input options: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, null.marker and ignore.error.
    #[arg(long, alias = "property", value_parser = property)]
    reader_property: Vec<(String, String)>,
    /// A file with input options; --reader-property takes precedence.
    #[arg(long)]
    reader_config: Option<PathBuf>,
    /// Properties of the client.
    #[arg(long, alias = "producer-property", value_parser = property)]
    command_property: Vec<(String, String)>,
    #[command(flatten)]
    idle: Idle,
}

/// Accepted, as they steer Kafka's client in Java.
#[derive(Debug, clap::Args)]
struct Idle {
    #[arg(long, hide = true)]
    line_reader: Option<String>,
    #[arg(long, hide = true)]
    message_send_max_retries: Option<String>,
    #[arg(long, hide = true)]
    retry_backoff_ms: Option<String>,
    #[arg(long, hide = true)]
    request_timeout_ms: Option<String>,
    #[arg(long, hide = true)]
    metadata_expiry_ms: Option<String>,
    #[arg(long, hide = true)]
    max_block_ms: Option<String>,
    #[arg(long, hide = true)]
    max_memory_bytes: Option<String>,
    #[arg(long, hide = true)]
    max_partition_memory_bytes: Option<String>,
    #[arg(long, hide = true)]
    socket_buffer_size: Option<String>,
}

/// How a line becomes a record.
#[derive(Debug)]
struct LineReader {
    key: Option<String>,
    headers: Option<HeaderForm>,
    null: Option<String>,
    ignores_errors: bool,
}

#[derive(Debug)]
struct HeaderForm {
    delimiter: String,
    separator: String,
    key_separator: String,
}

impl LineReader {
    fn new(properties: &[(String, String)]) -> Self {
        let is_true =
            |name| value(properties, name).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        let or = |name, otherwise: &str| value(properties, name).unwrap_or(otherwise).to_owned();
        Self {
            key: is_true("parse.key").then(|| or("key.separator", "\t")),
            headers: is_true("parse.headers").then(|| HeaderForm {
                delimiter: or("headers.delimiter", "\t"),
                separator: or("headers.separator", ","),
                key_separator: or("headers.key.separator", ":"),
            }),
            null: value(properties, "null.marker").map(str::to_owned),
            ignores_errors: is_true("ignore.error"),
        }
    }

    fn read(&self, line: &[u8], number: u64) -> Result<OwnedRecord, String> {
        let text = String::from_utf8_lossy(line);
        let missing = |what: &str| format!("No {what} found on line number {number}: '{text}'");
        let mut rest: &[u8] = line;
        let mut headers = Vec::new();
        if let Some(form) = &self.headers {
            match split(rest, form.delimiter.as_bytes()) {
                Some((written, after)) => {
                    headers = form.read(written).map_err(|header| {
                        format!("No header key separator found in pair '{header}' on line number {number}")
                    })?;
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => return Err(missing("headers delimiter")),
            }
        }
        let mut key = None;
        if let Some(separator) = &self.key {
            match split(rest, separator.as_bytes()) {
                Some((written, after)) => {
                    key = self.bytes(written);
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => return Err(missing("key separator")),
            }
        }
        Ok(OwnedRecord { timestamp: now(), key, value: self.bytes(rest), headers })
    }

    fn bytes(&self, text: &[u8]) -> Option<Bytes> {
        let is_null = self.null.as_ref().is_some_and(|null| null.as_bytes() == text);
        (!is_null).then(|| Bytes::copy_from_slice(text))
    }
}

impl HeaderForm {
    /// The first pair without a separator is the error.
    fn read(&self, text: &[u8]) -> Result<Vec<(Bytes, Option<Bytes>)>, String> {
        let text = String::from_utf8_lossy(text);
        let pairs = text.split(&self.separator).filter(|pair| !pair.is_empty());
        let pair = |pair: &str| {
            let (name, value) = pair.split_once(&self.key_separator).ok_or_else(|| pair.to_owned())?;
            Ok((Bytes::from(name.to_owned()), Some(Bytes::from(value.to_owned()))))
        };
        pairs.map(pair).collect()
    }
}

fn split<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len().max(1)).position(|window| window == separator)?;
    Some((text.get(..at)?, text.get(at + separator.len()..)?))
}

impl Args {
    fn options(&self, properties: &[(String, String)]) -> Result<ProducerOptions, Ended> {
        let bad = |name: &str| Ended::err(format!("{name} has a value that it cannot have"));
        let given = |name| value(properties, name);
        let mut options = ProducerOptions::default();
        if let Some(text) = given("acks") {
            options.acks = acks(text).map_err(|_| bad("acks"))?;
        }
        options.acks = self.request_required_acks.unwrap_or(options.acks);
        let codec = match given("compression.type") {
            Some(text) => Some(text.parse::<Codec>().map_err(|_| bad("compression.type"))?),
            None => self.compression_codec,
        };
        options.compression = codec.unwrap_or(Codec::None).into();
        if let Some(bytes) = self.batch_size {
            options.batch_bytes = bytes.max(1);
        }
        let linger = match given("linger.ms") {
            Some(text) => text.parse().map_err(|_| bad("linger.ms"))?,
            None => self.timeout.unwrap_or(0),
        };
        options.linger = Duration::from_millis(linger);
        Ok(options)
    }
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    let properties = args.connect.properties(&args.command_property)?;
    let options = args.options(&properties)?;
    let largest = value(&properties, "max.request.size").and_then(|text| text.parse().ok());
    let reader = LineReader::new(&with_file(args.reader_config.as_deref(), &args.reader_property)?);
    let topic = TopicName::new(&args.topic).map_err(|error| Ended::err(error.to_string()))?;
    let has_prompt = io::stdin().is_terminal();
    block_on(async {
        let cluster = args.connect.cluster().await?;
        if auto_create::request(&cluster, &topic).await? {
            Admin::new(cluster.clone()).wait_for_leaders(topic.as_str()).await?;
        }
        let partitions = known_topic(&cluster, &topic).await?.partitions.len();
        let mut partitioner = Partitioner::new(topic, partitions);
        let producer = Producer::new(cluster, options);
        let mut lines = lines_of_stdin(b"\n".to_vec());
        let mut under_way = FuturesOrdered::new();
        let (mut number, mut is_open, mut stopped) = (0_u64, true, None);
        let mut prompt =
            || if has_prompt { write!(stdout, ">").and_then(|()| stdout.flush()) } else { Ok(()) };
        prompt()?;
        while is_open || !under_way.is_empty() {
            let room = if args.sync { 1 } else { UNDER_WAY_MAX };
            tokio::select! {
                biased;
                Some(fate) = under_way.next() => print_if_failed(fate),
                line = lines.recv(), if is_open && under_way.len() < room => {
                    let Some(line) = line else { is_open = false; continue };
                    number += 1;
                    let line = line.map_err(crate::exit::Failure::Input)?;
                    let record = match reader.read(&line, number) {
                        Ok(record) => record,
                        Err(message) => {
                            // Deliver all earlier records first, like Kafka's tool.
                            stopped = Some(Ended::err(format!("org.apache.kafka.common.KafkaException: {message}")));
                            is_open = false;
                            continue;
                        }
                    };
                    if largest.is_some_and(|largest: usize| line.len() > largest) {
                        complain(&format!(
                            "org.apache.kafka.common.errors.RecordTooLargeException: The message is {} bytes when serialized \
                             which is larger than the value of the max.request.size configuration.",
                            line.len()
                        ));
                        continue;
                    }
                    let at = partitioner.choose(record.key.as_deref(), line.len());
                    let delivery = producer.send(&at, record).await.map_err(|error| Ended::err(error.to_string()))?;
                    under_way.push_back(delivery.wait());
                    prompt()?;
                }
            }
        }
        stopped.map_or(Ok(Exit::Done), Err)
    })
}

/// Kafka's tool continues after a failed record and exits with 0; only its output shows the error.
fn print_if_failed(fate: Result<Delivered, ProduceError>) {
    if let Err(error) = fate {
        complain(&error.to_string());
    }
}

fn complain(text: &str) {
    // Nothing can be done if stderr is closed.
    let _ = writeln!(io::stderr(), "ERROR Error when sending message to topic: {text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(properties: &[&str], line: &str) -> Result<OwnedRecord, String> {
        let properties: Vec<_> = properties.iter().map(|text| property(text).unwrap()).collect();
        LineReader::new(&properties).read(line.as_bytes(), 1)
    }

    #[test]
    fn lines_are_read_as_properties_say() {
        let plain = read(&[], "a:b").unwrap();
        assert_eq!((plain.key, plain.value.as_deref()), (None, Some(&b"a:b"[..])));
        let keyed = ["parse.key=true", "key.separator=:", "null.marker=NULL"];
        let record = read(&keyed, "k:NULL").unwrap();
        assert_eq!((record.key.as_deref(), record.value), (Some(&b"k"[..]), None));
        let rejected = read(&keyed, "no separator").unwrap_err();
        assert_eq!(rejected, "No key separator found on line number 1: 'no separator'");
        let headed = read(&["parse.headers=true", "parse.key=true"], "trace:1,empty:\tk\tv").unwrap();
        assert_eq!(headed.headers, [("trace".into(), Some("1".into())), ("empty".into(), Some("".into()))]);
        assert_eq!(headed.value.as_deref(), Some(&b"v"[..]));
    }
}
