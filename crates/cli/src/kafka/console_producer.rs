//! `kafka-console-producer.sh`: its options and messages. It shares its loop with `klamm topic produce`.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;

use klamm_cli_records::kafka::{HeaderForm, LineReader};
use klamm_cli_records::{Input, LineParser, SendError, SendEvent, SendOptions, Sending};
use klamm_client::{Admin, Cluster, ProduceError};
use klamm_types::TopicName;
use regex_lite::Regex;

use super::connect::{Connect, wait};
use super::properties::{property, value, warn_of_unknown, with_file};
use super::{Ended, auto_create, parse, warn};
use crate::exit::{Exit, Failure};
use crate::input::places::known_topic;
use crate::session::block_on;

mod settings;

use settings::{PropertyArgs, Settings};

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

fn line_reader(properties: &[(String, String)]) -> LineReader {
    let is_true = |name| value(properties, name).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let or = |name, otherwise: &str| value(properties, name).unwrap_or(otherwise).to_owned();
    LineReader {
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
        let options = SendOptions {
            partitions: partition_count(&cluster, &topic).await?,
            topic,
            producer: settings.options,
            is_sync: args.sync,
            line_bytes_max: settings.request_bytes_max,
            reports_lines: io::stdin().is_terminal(),
            reports_deliveries: false,
        };
        let has_prompt = options.reports_lines;
        let parser = LineParser::Kafka(Box::new(line_reader(&form)));
        let sending = Sending::new(cluster, options, Input::stdin(b"\n".to_vec()), parser);
        report(sending, args.sync, || {
            if has_prompt { write!(stdout, ">").and_then(|()| stdout.flush()) } else { Ok(()) }
        })
        .await
    })
}

/// Returns the number of the topic's partitions. A missing topic is created, if the cluster allows that.
async fn partition_count(cluster: &Cluster, topic: &TopicName) -> Result<usize, Ended> {
    if auto_create::request(cluster, topic, true).await? {
        Admin::new(cluster.clone()).wait_for_leaders(topic.as_str()).await?;
    }
    Ok(known_topic(cluster, topic).await?.partitions.len())
}

/// Prints the prompts and errors until all lines are sent.
///
/// Kafka's tool continues after any failed record and exits with 0, unless it has `--sync`. Klamm exits with 1 in the
/// end if a line was lost for a reason other than its own size or content.
async fn report(
    mut sending: Sending,
    is_sync: bool,
    mut prompt: impl FnMut() -> io::Result<()>,
) -> Result<Exit, Ended> {
    let on_failure = |number: u64, error: &str| {
        let message = format!("ERROR Error when sending message to topic, line {number}: {error}");
        if is_sync {
            return Err(Ended::err(message));
        }
        warn(&message);
        Ok(())
    };
    let mut exit = Exit::Done;
    prompt()?;
    while let Some(event) = sending.next_event().await {
        match event {
            SendEvent::LineRead => prompt()?,
            SendEvent::TooLong { number, bytes } => {
                let error = format!(
                    "org.apache.kafka.common.errors.RecordTooLargeException: The message is {bytes} bytes when serialized \
                     which is larger than the value of the max.request.size configuration."
                );
                let result = on_failure(number, &error);
                prompt()?;
                result?;
            }
            SendEvent::Failed { place, error } => {
                let number = place.first_line();
                on_failure(number, &error.to_string())?;
                if !matches!(&error, ProduceError::Rejected { error, .. } if error.is_about_records()) {
                    exit = Exit::Failed;
                }
            }
            SendEvent::Delivered { .. } => {}
        }
    }
    match sending.finish() {
        Ok(()) => Ok(exit),
        Err(SendError::Produce { error, .. }) => Err(Ended::err(error.to_string())),
        Err(error) => Err(Failure::from(error).into()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_client::OwnedRecord;

    use super::*;

    fn read(properties: &[&str], line: &str) -> Result<OwnedRecord, String> {
        let properties: Vec<_> = properties.iter().map(|text| property(text).unwrap()).collect();
        line_reader(&properties).read(line.as_bytes(), 1)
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
