//! `klamm topic produce`: its options and messages. The loop that sends the lines is in `klamm-cli-records`.

use std::io::{self, IsTerminal as _, Write};

use klamm_cli_records::{
    Input, LineArgs, LineError, LineParser, LineUse, RecordParser, RecordReader, SendEvent, SendOptions,
    Sending, print_delivery,
};
use klamm_client::{Acks, ProducerOptions};
use klamm_record::{Codec, CompressionError};

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::input::places::{TopicArg, known_topic};
use crate::output::{Format, warn_unused};
use crate::records::encoding::EncodingArgs;
use crate::session::{ConnectArgs, FormatArgs};

/// The records to send, and their topic.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  klamm topic produce orders --key anna --value tea
  echo anna:tea | klamm topic produce orders --fields key,value --separator :
  klamm topic produce orders --schema < orders.json")]
pub struct ProduceArgs {
    /// The topic.
    #[arg(value_name = "TOPIC")]
    topic: TopicArg,
    /// A value to send, instead of the lines of standard input; may be repeated.
    #[arg(long, short, value_name = "TEXT")]
    value: Vec<String>,
    /// The key for records that have none.
    #[arg(long, short, value_name = "TEXT")]
    key: Option<String>,
    /// A header for every record; may be repeated.
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = super::setting)]
    header: Vec<(String, String)>,
    /// The partition for records that do not specify one. By default the key determines it, as in Kafka.
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The required acknowledgements: all, 1 (only the leader) or 0.
    #[arg(long, default_value = "all", value_name = "ACKS", value_parser = acks)]
    acks: Acks,
    /// How batches are compressed: none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_name = "CODEC", value_parser = codec)]
    compression: Codec,
    #[command(flatten)]
    line: LineArgs,
    #[command(flatten)]
    encoding: EncodingArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(crate) fn codec(name: &str) -> Result<Codec, CompressionError> {
    name.parse()
}

pub(crate) fn acks(text: &str) -> Result<Acks, &'static str> {
    match text {
        "all" | "-1" => Ok(Acks::All),
        "1" => Ok(Acks::Leader),
        "0" => Ok(Acks::None),
        _ => Err("one of all, 1, 0"),
    }
}

fn undecodable(option: &str, error: &LineError) -> Failure {
    Failure::Usage { message: format!("--{option} {error}"), hint: "correct it, or choose another encoding" }
}

/// The values of the arguments, or else the lines of standard input.
fn input(args: &ProduceArgs) -> Input {
    if !args.value.is_empty() {
        return Input::values(args.value.iter().cloned().map(String::into_bytes).collect());
    }
    if io::stdin().is_terminal() {
        let unit = if args.encoding.encodes_values() { "JSON value" } else { "line" };
        say(&format!("every {unit} is a record; Ctrl-D ends"));
    }
    Input::stdin(args.line.end().to_vec())
}

async fn start(args: &ProduceArgs) -> Result<Sending, Failure> {
    let usage = LineUse::Read {
        has_key: args.key.is_some(),
        has_value: !args.value.is_empty(),
        has_partition: args.partition.is_some(),
    };
    for (option, reason) in args.line.unused(usage) {
        warn_unused(option, reason);
    }
    if !args.line.is_json() {
        args.encoding.warn_of_unused_registry();
    }
    // No value is sent if one of them is wrong.
    for text in &args.value {
        args.line.decode_value(text.as_bytes()).map_err(|error| undecodable("value", &error))?;
    }
    let key = args.key.as_deref().map(|text| args.line.decode_key(text.as_bytes()));
    let key = key.transpose().map_err(|error| undecodable("key", &error))?.flatten();
    let cluster = args.connect.cluster(|_| {}).await?;
    let topic = &args.topic.0;
    let partitions = known_topic(&cluster, topic).await?.partitions.len();
    let header = |(name, value): &(String, String)| (name.clone().into(), Some(value.clone().into()));
    let parser = RecordParser {
        format: args.line.clone(),
        has_only_values: !args.value.is_empty(),
        key,
        headers: args.header.iter().map(header).collect(),
        partition: args.partition,
        encoder: args.encoding.encoder(&cluster, topic).await?,
    };
    let options = SendOptions {
        topic: topic.clone(),
        partitions,
        producer: ProducerOptions {
            acks: args.acks,
            compression: args.compression.into(),
            delivery_timeout: args.connect.timeout(),
            ..ProducerOptions::default()
        },
        is_sync: false,
        line_bytes_max: usize::MAX,
        reports_lines: false,
        reports_deliveries: args.format.format() == Format::Json,
    };
    let schemas = args.encoding.writer_schemas(&cluster, topic);
    let parser = LineParser::Klamm(Box::new(RecordReader::new(parser, schemas)));
    Ok(Sending::new(cluster, options, input(args), parser))
}

pub(super) async fn run(args: &ProduceArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut sending = start(args).await?;
    let mut exit = Exit::Done;
    let mut is_stdout_open = true;
    while let Some(event) = sending.next_event().await {
        match event {
            SendEvent::Delivered { at, offset } if is_stdout_open => {
                match print_delivery(stdout, &at, offset) {
                    // Stopping here would drop the rest of the input, with exit code 0.
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => is_stdout_open = false,
                    printed => printed?,
                }
            }
            // The cluster has rejected this record, but may accept the others.
            SendEvent::Failed { place, error } if error.is_definite() => {
                exit = exit.max(complain(&Failure::Produce { place: place.into(), error }));
            }
            SendEvent::Failed { place, error } => {
                return Err(Failure::Produce { place: place.into(), error });
            }
            SendEvent::Delivered { .. } | SendEvent::LineRead | SendEvent::TooLong { .. } => {}
        }
    }
    if args.format.format() == Format::Table {
        // Without acknowledgements it is unknown whether the broker has stored the records.
        let verb = if args.acks == Acks::None { "sent" } else { "delivered" };
        let noun = if sending.delivered() == 1 { "record" } else { "records" };
        say(&format!("{} {noun} {verb} to {}", sending.delivered(), args.topic.0));
    }
    sending.finish()?;
    Ok(exit)
}
