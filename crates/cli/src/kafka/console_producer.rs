//! `kafka-console-producer.sh`.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use klamm_client::{Admin, Cluster, Delivery, OwnedRecord, ProduceError, Producer};
use klamm_types::TopicName;
use regex_lite::Regex;

use super::connect::{Connect, wait};
use super::properties::{property, value, warn_of_unknown, with_file};
use super::{Ended, auto_create, parse, warn};
use crate::clock::now;
use crate::commands::topic::produce::{Partitioner, lines_of_stdin};
use crate::exit::{Exit, Failure};
use crate::input::places::known_topic;
use crate::session::block_on;

mod settings;

use settings::{PropertyArgs, Settings};

/// Records that were sent and are not acknowledged yet.
const UNDER_WAY_MAX: usize = 100_000;
const READER_PROPERTIES: [&str; 8] = [
    "parse.key",
    "key.separator",
    "parse.headers",
    "headers.delimiter",
    "headers.separator",
    "headers.key.separator",
    "null.marker",
    "ignore.error",
];

/// Read data from standard input and publish it to Kafka: a line is a record.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-console-producer.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// The topic to produce messages to.
    #[arg(long)]
    topic: String,
    /// Wait for each record's acknowledgement before the next is sent, and stop at the first error.
    #[arg(long)]
    sync: bool,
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
    /// The class that reads lines; only LineMessageReader exists.
    #[arg(long)]
    line_reader: Option<String>,
    #[command(flatten)]
    properties: PropertyArgs,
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
    /// The separator as a regular expression, as Kafka reads it. `None` for texts such as `|` that mean themselves.
    pattern: Option<Regex>,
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
                pattern: value(properties, "headers.separator")
                    .filter(|text| text.len() > 1)
                    .and_then(|text| Regex::new(text).ok())
                    .filter(|pattern| !pattern.is_match("")),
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
                    headers = form.read(written, self.null.as_deref(), number)?;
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
    /// The null marker may stand for all headers or for the value of one.
    fn read(
        &self,
        text: &[u8],
        null: Option<&str>,
        number: u64,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, String> {
        let text = String::from_utf8_lossy(text);
        let pairs: Vec<&str> = match &self.pattern {
            _ if null == Some(&*text) => Vec::new(),
            Some(pattern) => pattern.split(&text).collect(),
            None => text.split(&self.separator).collect(),
        };
        let header = |pair: &str| {
            let (name, value) = pair.split_once(&self.key_separator).ok_or_else(|| {
                format!("No header key separator found in pair '{pair}' on line number {number}")
            })?;
            if null == Some(name) {
                return Err(format!(
                    "Header keys should not be equal to the null marker '{name}' as they can't be null"
                ));
            }
            Ok((Bytes::from(name.to_owned()), (null != Some(value)).then(|| Bytes::from(value.to_owned()))))
        };
        pairs.into_iter().filter(|pair| !pair.is_empty()).map(header).collect()
    }
}

fn split<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len().max(1)).position(|window| window == separator)?;
    Some((text.get(..at)?, text.get(at + separator.len()..)?))
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    if let Some(class) = args.line_reader.as_ref().filter(|class| !class.ends_with("LineMessageReader")) {
        return Err(Ended::err(format!("there is no reader {class} here; leave --line-reader out")));
    }
    let mut properties = args.connect.properties(&args.command_property)?;
    let settings = Settings::new(&args.properties, &mut properties)?;
    let form = with_file(args.reader_config.as_deref(), &args.reader_property)?;
    warn_of_unknown(&form, &READER_PROPERTIES);
    let topic = TopicName::new(&args.topic).map_err(|error| Ended::err(error.to_string()))?;
    let cluster = args.connect.cluster(properties, "console-producer")?;
    block_on(async {
        wait(&cluster, settings.block_max).await?;
        let sending = Sending {
            reader: LineReader::new(&form),
            partitioner: partitioner(&cluster, topic).await?,
            producer: Producer::new(cluster, settings.options),
            line_bytes_max: settings.request_bytes_max,
            is_sync: args.sync,
            exit: Exit::Done,
        };
        sending.run(stdout).await
    })
}

async fn partitioner(cluster: &Cluster, topic: TopicName) -> Result<Partitioner, Ended> {
    if auto_create::request(cluster, &topic, true).await? {
        Admin::new(cluster.clone()).wait_for_leaders(topic.as_str()).await?;
    }
    let partitions = known_topic(cluster, &topic).await?.partitions.len();
    Ok(Partitioner::new(topic, partitions))
}

struct Sending {
    reader: LineReader,
    partitioner: Partitioner,
    producer: Producer,
    line_bytes_max: usize,
    is_sync: bool,
    exit: Exit,
}

impl Sending {
    async fn run(mut self, stdout: &mut impl Write) -> Result<Exit, Ended> {
        let has_prompt = io::stdin().is_terminal();
        let mut prompt =
            || if has_prompt { write!(stdout, ">").and_then(|()| stdout.flush()) } else { Ok(()) };
        let room = if self.is_sync { 1 } else { UNDER_WAY_MAX };
        let mut lines = lines_of_stdin(b"\n".to_vec());
        let mut under_way = FuturesOrdered::new();
        let (mut number, mut is_open, mut stopped) = (0_u64, true, None);
        prompt()?;
        while is_open || !under_way.is_empty() {
            tokio::select! {
                biased;
                Some((number, fate)) = under_way.next() => {
                    let fate: Result<_, ProduceError> = fate;
                    if let Err(error) = fate {
                        let is_at_fault = matches!(&error, ProduceError::Rejected { error, .. } if error.is_about_records());
                        self.on_failure(number, &error.to_string(), is_at_fault)?;
                    }
                }
                line = lines.recv(), if is_open && under_way.len() < room => {
                    let Some(line) = line else { is_open = false; continue };
                    number += 1;
                    match self.send(number, line).await {
                        Ok(Some(delivery)) => under_way.push_back(async move { (number, delivery.wait().await) }),
                        Ok(None) => {}
                        // Deliver all earlier records first, like Kafka's tool.
                        Err(ended) => (is_open, stopped) = (false, Some(ended)),
                    }
                    prompt()?;
                }
            }
        }
        stopped.map_or(Ok(self.exit), Err)
    }

    /// `None` if the line is too long to be sent.
    async fn send(&mut self, number: u64, line: io::Result<Vec<u8>>) -> Result<Option<Delivery>, Ended> {
        let line = line.map_err(Failure::Input)?;
        let record = self.reader.read(&line, number);
        let record = record
            .map_err(|message| Ended::err(format!("org.apache.kafka.common.KafkaException: {message}")))?;
        if line.len() > self.line_bytes_max {
            let error = format!(
                "org.apache.kafka.common.errors.RecordTooLargeException: The message is {} bytes when serialized \
                 which is larger than the value of the max.request.size configuration.",
                line.len()
            );
            return self.on_failure(number, &error, true).map(|()| None);
        }
        let at = self.partitioner.choose(record.key.as_deref(), line.len());
        self.producer.send(&at, record).await.map(Some).map_err(|error| Ended::err(error.to_string()))
    }

    /// Kafka's tool continues after any failed record and exits with 0, unless it has `--sync`. This one exits with 1
    /// in the end if a line was lost through no fault of its own.
    fn on_failure(&mut self, number: u64, error: &str, is_at_fault: bool) -> Result<(), Ended> {
        let message = format!("ERROR Error when sending message to topic, line {number}: {error}");
        if self.is_sync {
            return Err(Ended::err(message));
        }
        warn(&message);
        if !is_at_fault {
            self.exit = Exit::Failed;
        }
        Ok(())
    }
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

    #[test]
    fn headers_may_be_null_and_separated_by_a_pattern() {
        let headers = |separator: &str, line: &str| {
            let separator = format!("headers.separator={separator}");
            read(&["parse.headers=true", "null.marker=N", &separator], line).map(|record| record.headers)
        };
        for (separator, line) in [
            (",", "a:1,b:N\tv"),
            (r"\|", "a:1|b:N\tv"),
            ("[;,] *", "a:1;  b:N\tv"),
            ("|", "a:1|b:N\tv"),
            ("||", "a:1||b:N\tv"),
        ] {
            let expected = [(Bytes::from("a"), Some(Bytes::from("1"))), (Bytes::from("b"), None)];
            assert_eq!(headers(separator, line).unwrap(), expected, "{separator}");
        }
        assert!(headers(",", "N\tv").unwrap().is_empty());
        assert!(headers(",", "N:1\tv").unwrap_err().contains("null marker"));
    }
}
