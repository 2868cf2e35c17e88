//! `klamm topic produce`.

use std::io::{self, BufRead, IsTerminal as _, Write};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use klamm_client::{
    Acks, ClientError, Cluster, Delivered, OwnedRecord, ProduceError, Producer, ProducerOptions,
    partition_of_key,
};
use klamm_record::{Codec, CompressionError};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde::Serialize;
use tokio::sync::mpsc;

use super::{complain, say};
use crate::clock::now;
use crate::exit::{Exit, Failure};
use crate::input::places::{TopicArg, known_topic};
use crate::output::{Format, json};
use crate::records::encoding::{EncodingArgs, RecordEncoder};
use crate::records::line::{LineArgs, WrittenRecord};
use crate::session::{ConnectArgs, FormatArgs};

/// Lines that were read and are not sent yet.
const LINES_MAX: usize = 1_024;
/// Records that were sent and are not acknowledged yet.
const UNDER_WAY_MAX: usize = 100_000;
/// Records without a key go to one partition until this many bytes were sent, so that they form large batches.
const BYTES_EACH: usize = 16 << 10;

/// The records to send, and their topic.
#[derive(Debug, clap::Args)]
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

/// A record that arrived, in JSON.
#[derive(Serialize)]
struct DeliveredRow<'a> {
    topic: &'a str,
    partition: i32,
    offset: Option<i64>,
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

/// Chooses partitions as Kafka's producers do.
#[derive(Debug)]
pub(crate) struct Partitioner {
    topic: TopicName,
    partitions: usize,
    current: usize,
    bytes: usize,
}

impl Partitioner {
    pub(crate) fn new(topic: TopicName, partitions: usize) -> Self {
        // Any will do to begin with, and not always the same.
        let current = usize::try_from(now().0).unwrap_or(0) % partitions.max(1);
        Self { topic, partitions, current, bytes: 0 }
    }

    /// The partition of a record with this key, or of the next `size` bytes without one.
    pub(crate) fn choose(&mut self, key: Option<&[u8]>, size: usize) -> TopicPartition {
        let partition = match key {
            Some(key) => partition_of_key(key, self.partitions),
            None => {
                if self.bytes >= BYTES_EACH {
                    self.current = (self.current + 1) % self.partitions.max(1);
                    self.bytes = 0;
                }
                self.bytes += size;
                self.current
            }
        };
        self.at(i32::try_from(partition).unwrap_or(i32::MAX))
    }

    fn at(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), PartitionId(partition))
    }
}

/// Reads standard input on its own thread: the read may block for hours while acknowledgements arrive.
pub(crate) fn lines_of_stdin(end: Vec<u8>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, lines) = mpsc::channel(LINES_MAX);
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        while let Some(line) = next_line(&mut stdin, &end).transpose() {
            let is_error = line.is_err();
            if sender.blocking_send(line).is_err() || is_error {
                return;
            }
        }
    });
    lines
}

/// The bytes up to the next `end`, without it; the last ones may lack it.
fn next_line(input: &mut impl BufRead, end: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let last = end.last().copied().unwrap_or(b'\n');
    loop {
        if input.read_until(last, &mut line)? == 0 {
            return Ok((!line.is_empty()).then_some(line));
        }
        if line.ends_with(end) {
            line.truncate(line.len() - end.len());
            // Lines of Windows end in two characters.
            if end == b"\n" && line.ends_with(b"\r") {
                line.pop();
            }
            return Ok(Some(line));
        }
    }
}

/// The values of the arguments, or else the lines of standard input.
fn input_lines(args: &ProduceArgs) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    if args.value.is_empty() {
        if io::stdin().is_terminal() {
            say("every line is a record; Ctrl-D ends");
        }
        return lines_of_stdin(args.line.end().to_vec());
    }
    let (sender, lines) = mpsc::channel(args.value.len());
    for value in &args.value {
        // There is room for all of them.
        let _ = sender.try_send(Ok(value.clone().into_bytes()));
    }
    lines
}

pub(super) async fn run(args: &ProduceArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let cluster = args.connect.cluster(|_| {}).await?;
    let topic = &args.topic.0;
    let partitions = known_topic(&cluster, topic).await?.partitions.len();
    let encoder = args.encoding.encoder(&cluster, topic).await?;
    let options = ProducerOptions {
        acks: args.acks,
        compression: args.compression.into(),
        delivery_timeout: args.connect.timeout(),
        ..ProducerOptions::default()
    };
    let mut lines = input_lines(args);
    let mut sending = Sending {
        args,
        producer: Producer::new(cluster.clone(), options),
        cluster,
        encoder,
        partitioner: Partitioner::new(topic.clone(), partitions),
        delivered: 0,
        prints_offsets: args.format.format() == Format::Json,
        exit: Exit::Done,
    };
    let mut under_way = FuturesOrdered::new();
    let (mut number, mut is_open, mut stopped) = (0_u64, true, None);
    while is_open || !under_way.is_empty() {
        tokio::select! {
            biased;
            Some((number, at, fate)) = under_way.next() => sending.on_fate(number, &at, fate, stdout)?,
            line = lines.recv(), if is_open && under_way.len() < UNDER_WAY_MAX => match line {
                Some(line) => {
                    number += 1;
                    match sending.send(number, line).await {
                        Ok(Some((at, delivery))) => {
                            under_way.push_back(async move { (number, at, delivery.wait().await) });
                        }
                        Ok(None) => {}
                        // Deliver all earlier records first, so that the user can resume from this line.
                        Err(failure) => (is_open, stopped) = (false, Some(failure)),
                    }
                }
                None => is_open = false,
            },
        }
    }
    if args.format.format() == Format::Table {
        // Without acknowledgements it is unknown whether the broker has stored them.
        let fate = if args.acks == Acks::None { "sent" } else { "delivered" };
        let noun = if sending.delivered == 1 { "record" } else { "records" };
        say(&format!("{} {noun} {fate} to {topic}", sending.delivered));
    }
    stopped.map_or(Ok(sending.exit), Err)
}

struct Sending<'a> {
    args: &'a ProduceArgs,
    cluster: Cluster,
    producer: Producer,
    encoder: RecordEncoder,
    partitioner: Partitioner,
    delivered: u64,
    prints_offsets: bool,
    exit: Exit,
}

impl Sending<'_> {
    /// `None` if the line has no record.
    async fn send(
        &mut self,
        number: u64,
        line: io::Result<Vec<u8>>,
    ) -> Result<Option<(TopicPartition, klamm_client::Delivery)>, Failure> {
        let line = line.map_err(Failure::Input)?;
        let written = if self.args.value.is_empty() {
            self.args.line.read_input(number, &line).map_err(|error| Failure::Line { number, error })?
        } else {
            Some(WrittenRecord { value: Some(Bytes::copy_from_slice(&line)), ..WrittenRecord::default() })
        };
        let Some(written) = written else { return Ok(None) };
        if self.encoder.encodes_values() && written.value.is_some() && line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let mut headers = written.headers;
        let more = self.args.header.iter();
        headers.extend(more.map(|(name, value)| (name.clone().into(), Some(value.clone().into()))));
        let mut record = OwnedRecord {
            timestamp: written.timestamp.unwrap_or_else(now),
            key: written.key.or_else(|| self.args.key.clone().map(Bytes::from)),
            value: written.value,
            headers,
        };
        self.encoder.encode(number, &mut record)?;
        let at = match written.partition.or(self.args.partition) {
            Some(partition) => self.existing(number, partition).await?,
            None => self.partitioner.choose(record.key.as_deref(), line.len()),
        };
        match self.producer.send(&at, record).await {
            Ok(delivery) => Ok(Some((at, delivery))),
            Err(error) => Err(Failure::Produce { number, error }),
        }
    }

    /// The partition that record `number` names. The producer would wait for a missing one until its timeout.
    async fn existing(&self, number: u64, partition: i32) -> Result<TopicPartition, Failure> {
        let at = self.partitioner.at(partition);
        if usize::try_from(partition).is_ok_and(|partition| partition < self.partitioner.partitions) {
            return Ok(at);
        }
        // It may have been added since the start.
        for _ in 0..2 {
            if known_topic(&self.cluster, &at.topic).await?.partition(at.partition).is_some() {
                return Ok(at);
            }
            self.cluster.mark_stale(&at);
        }
        let error = ClientError::UnknownPartition { partition: at.clone() };
        Err(Failure::Produce { number, error: ProduceError::Client { partition: at, error } })
    }

    /// Prints the error of a rejected record and continues. Stops if the cluster cannot be used.
    fn on_fate(
        &mut self,
        number: u64,
        at: &TopicPartition,
        fate: Result<Delivered, ProduceError>,
        stdout: &mut impl Write,
    ) -> Result<(), Failure> {
        match fate {
            Ok(delivered) => {
                self.delivered += 1;
                if self.prints_offsets {
                    let offset = delivered.offset.map(|offset| offset.0);
                    let row = DeliveredRow { topic: at.topic.as_str(), partition: at.partition.0, offset };
                    match json::line(stdout, &row).and_then(|()| stdout.flush()) {
                        // Stopping here would drop the rest of the input, with exit code 0.
                        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                            self.prints_offsets = false;
                        }
                        printed => printed?,
                    }
                }
                Ok(())
            }
            Err(error) if error.is_definite() => {
                self.exit = self.exit.max(complain(&Failure::Produce { number, error }));
                Ok(())
            }
            Err(error) => Err(Failure::Produce { number, error }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
        let mut input = text;
        std::iter::from_fn(|| next_line(&mut input, end).unwrap()).collect()
    }

    #[test]
    fn input_is_cut_where_records_end() {
        assert_eq!(lines(b"a\r\n\nb", b"\n"), [b"a".to_vec(), Vec::new(), b"b".to_vec()]);
        assert_eq!(lines(b"a\nb\0c\0", b"\0"), [b"a\nb".to_vec(), b"c".to_vec()]);
        assert_eq!(lines(b"a;b;;c", b";;"), [b"a;b".to_vec(), b"c".to_vec()]);
        assert!(lines(b"", b"\n").is_empty());
    }

    #[test]
    fn records_without_a_key_fill_one_partition_after_the_other() {
        let mut partitioner = Partitioner::new(TopicName::new("t").unwrap(), 3);
        let first = partitioner.choose(None, BYTES_EACH);
        let second = partitioner.choose(None, 1);
        assert_eq!((first.partition.0 + 1) % 3, second.partition.0);
        assert_eq!(partitioner.choose(None, 1), second);
        assert_eq!(partitioner.choose(Some(b"k"), 1), partitioner.choose(Some(b"k"), BYTES_EACH));
    }
}
