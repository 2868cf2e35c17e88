//! The loop of `klamm topic produce` and `kafka-console-producer.sh`: reads lines, sends their records, and awaits
//! the acknowledgements in the order of the lines.
//!
//! The loop prints nothing. It returns to its caller for each [`SendEvent`] that the caller may have to print.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::io;
use std::task::Poll;

use futures_util::future::LocalBoxFuture;
use klamm_client::{ClientError, Cluster, Delivery, ProduceError, Producer, ProducerOptions};
use klamm_schema::RecordPlace;
use klamm_types::{Offset, TopicName, TopicPartition};

use crate::kafka::LineReader;
use crate::record_reader::{ReadError, ReadRecord, RecordReader};

mod input;
mod partitioner;

pub use input::Input;
pub(crate) use input::next_line;
use partitioner::Partitioner;

/// The most records that are sent and not acknowledged yet.
const IN_FLIGHT_MAX: usize = 100_000;

/// How a line becomes a record.
#[derive(Debug)]
pub enum LineParser {
    Klamm(Box<RecordReader>),
    Kafka(Box<LineReader>),
}

/// Where the records go, and which events the caller wants.
#[derive(Debug)]
pub struct SendOptions {
    pub topic: TopicName,
    /// The number of the topic's partitions.
    pub partitions: usize,
    pub producer: ProducerOptions,
    /// Whether each record must be acknowledged before the next line is read.
    pub is_sync: bool,
    /// Longer lines are not sent, but reported as [`SendEvent::TooLong`].
    pub line_bytes_max: usize,
    /// Whether to report [`SendEvent::LineRead`].
    pub reports_lines: bool,
    /// Whether to report [`SendEvent::Delivered`].
    pub reports_deliveries: bool,
}

/// Something that the caller may have to print. Lines are numbered from 1.
#[derive(Debug)]
pub enum SendEvent {
    /// A line was handled, and a terminal needs its next prompt.
    LineRead,
    /// A line was left out. This replaces its [`Self::LineRead`].
    TooLong { number: u64, bytes: usize },
    /// A record has arrived. Its offset is unknown without acknowledgements.
    Delivered { at: TopicPartition, offset: Option<Offset> },
    /// A record did not arrive, or may not have.
    Failed { place: RecordPlace, error: ProduceError },
}

/// Why the input was not read to its end.
#[derive(Debug)]
pub enum SendError {
    Input(io::Error),
    Read(ReadError),
    /// A [`LineReader`] rejected a line, with the message of Kafka's tool.
    KafkaLine(String),
    /// The partitions of the topic could not be looked up.
    Topic {
        topic: TopicName,
        error: ClientError,
    },
    Produce {
        place: Box<RecordPlace>,
        error: ProduceError,
    },
}

/// A record that is not acknowledged yet.
struct InFlight {
    place: RecordPlace,
    at: TopicPartition,
    delivery: Delivery,
}

/// A running producer of lines.
pub struct Sending {
    cluster: Cluster,
    producer: Producer,
    options: SendOptions,
    input: Input,
    parser: LineParser,
    partitioner: Partitioner,
    in_flight: VecDeque<InFlight>,
    lines_read: u64,
    delivered: u64,
    /// Why no more lines are read: the input has ended, or a line could not be sent.
    end: Option<Result<(), SendError>>,
}

impl Sending {
    pub fn new(cluster: Cluster, options: SendOptions, input: Input, parser: LineParser) -> Self {
        Self {
            producer: Producer::new(cluster.clone(), options.producer.clone()),
            partitioner: Partitioner::new(options.topic.clone(), options.partitions),
            cluster,
            options,
            input,
            parser,
            in_flight: VecDeque::new(),
            lines_read: 0,
            delivered: 0,
            end: None,
        }
    }

    /// Sends lines until there is something to report. Returns `None` when no more lines are read and every record has
    /// its result. So after a bad line all earlier records are still delivered, and the user can resume from that line.
    pub fn next_event(&mut self) -> LocalBoxFuture<'_, Option<SendEvent>> {
        Box::pin(async move {
            while self.end.is_none() || !self.in_flight.is_empty() {
                if let Some(event) = self.step().await {
                    return Some(event);
                }
            }
            None
        })
    }

    /// The number of records that have arrived so far.
    pub fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Returns the error of the line at which reading has stopped, if any.
    pub fn finish(self) -> Result<(), SendError> {
        self.end.unwrap_or(Ok(()))
    }

    /// Handles the result of the oldest record, or else the next line.
    async fn step(&mut self) -> Option<SendEvent> {
        let room = if self.options.is_sync { 1 } else { IN_FLIGHT_MAX };
        let may_read = self.end.is_none() && self.in_flight.len() < room;
        let has_rest = self.parser.has_rest();
        let oldest = poll_fn(|context| match self.in_flight.front_mut() {
            Some(oldest) => oldest.delivery.poll(context),
            None => Poll::Pending,
        });
        tokio::select! {
            biased;
            result = oldest => {
                let InFlight { place, at, .. } = self.in_flight.pop_front()?;
                match result {
                    Ok(delivered) => self.on_delivered(at, delivered.offset),
                    Err(error) => Some(SendEvent::Failed { place, error }),
                }
            }
            () = ready(()), if may_read && has_rest => self.on_rest_of_line().await,
            line = self.input.lines.recv(), if may_read && !has_rest => self.on_line(line).await,
        }
    }

    fn on_delivered(&mut self, at: TopicPartition, offset: Option<Offset>) -> Option<SendEvent> {
        self.delivered += 1;
        self.options.reports_deliveries.then_some(SendEvent::Delivered { at, offset })
    }

    async fn on_line(&mut self, line: Option<io::Result<Vec<u8>>>) -> Option<SendEvent> {
        let Some(line) = line else {
            self.end = Some(self.parser.finish());
            return None;
        };
        self.lines_read += 1;
        match self.send_line(self.lines_read, line).await {
            Ok(Some(event)) => return Some(event),
            Ok(None) => {}
            Err(error) => self.end = Some(Err(error)),
        }
        self.options.reports_lines.then_some(SendEvent::LineRead)
    }

    /// Sends the next item of an array. Items are sent one by one, so that a long array respects the limit on
    /// records in flight.
    async fn on_rest_of_line(&mut self) -> Option<SendEvent> {
        let result = match self.parser.next_record().await {
            Ok(Some(read)) => self.send(read, 0).await,
            other => other.map(drop),
        };
        self.end = result.err().map(Err);
        None
    }

    /// Sends the first record of a line, if it has one. Returns an event if the line is too long.
    async fn send_line(
        &mut self,
        number: u64,
        line: io::Result<Vec<u8>>,
    ) -> Result<Option<SendEvent>, SendError> {
        let line = line.map_err(SendError::Input)?;
        let bytes = line.len();
        let Some(read) = self.parser.read(number, line).await? else { return Ok(None) };
        if bytes > self.options.line_bytes_max {
            return Ok(Some(SendEvent::TooLong { number, bytes }));
        }
        self.send(read, bytes).await.map(|()| None)
    }

    async fn send(&mut self, read: ReadRecord, line_bytes: usize) -> Result<(), SendError> {
        let ReadRecord { place, record, partition } = read;
        let bytes = line_bytes.max(record.value.as_ref().map_or(0, |value| value.len()));
        let at = match partition {
            Some(partition) => self.existing(place, partition).await?,
            None => self.partitioner.choose(record.key.as_deref(), bytes),
        };
        let delivery = self
            .producer
            .send(&at, record)
            .await
            .map_err(|error| SendError::Produce { place: place.into(), error })?;
        self.in_flight.push_back(InFlight { place, at, delivery });
        Ok(())
    }

    /// Checks the partition that a record names. The producer would wait for a missing one until its timeout.
    async fn existing(&self, place: RecordPlace, partition: i32) -> Result<TopicPartition, SendError> {
        let at = self.partitioner.at(partition);
        if usize::try_from(partition).is_ok_and(|partition| partition < self.options.partitions) {
            return Ok(at);
        }
        // The partition may have been added since the start.
        for _ in 0..2 {
            let topic = self.cluster.topic_with_retries(at.topic.as_str()).await;
            let topic = topic.map_err(|error| SendError::Topic { topic: at.topic.clone(), error })?;
            if topic.partition(at.partition).is_some() {
                return Ok(at);
            }
            self.cluster.mark_stale(&at);
        }
        let error = ClientError::UnknownPartition { partition: at.clone() };
        Err(SendError::Produce { place: place.into(), error: ProduceError::Client { partition: at, error } })
    }
}

impl LineParser {
    /// Returns the first record that ends in a line, if there is one.
    async fn read(&mut self, number: u64, line: Vec<u8>) -> Result<Option<ReadRecord>, SendError> {
        match self {
            Self::Klamm(reader) => reader.read(number, line.into()).await.map_err(SendError::Read),
            Self::Kafka(reader) => {
                let record = reader.read(&line, number).map_err(SendError::KafkaLine)?;
                Ok(Some(ReadRecord { place: RecordPlace::Line(number), record, partition: None }))
            }
        }
    }

    fn has_rest(&self) -> bool {
        matches!(self, Self::Klamm(reader) if reader.has_rest())
    }

    async fn next_record(&mut self) -> Result<Option<ReadRecord>, SendError> {
        let Self::Klamm(reader) = self else { return Ok(None) };
        reader.next_record().await.map_err(SendError::Read)
    }

    fn finish(&self) -> Result<(), SendError> {
        let Self::Klamm(reader) = self else { return Ok(()) };
        reader.finish().map_err(SendError::Read)
    }
}
