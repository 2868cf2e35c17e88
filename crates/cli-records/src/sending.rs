//! The loop of `klamm topic produce` and `kafka-console-producer.sh`: reads lines, sends a record for each, and awaits
//! the acknowledgements in the order of the lines.
//!
//! The loop prints nothing. It returns to its caller for each [`SendEvent`] that the caller may have to print.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use futures_util::future::LocalBoxFuture;
use klamm_client::{ClientError, Cluster, Delivery, OwnedRecord, ProduceError, Producer, ProducerOptions};
use klamm_types::{Offset, TopicName, TopicPartition};

use crate::encoding::EncodeError;
use crate::kafka::LineReader;
use crate::line::LineError;
use crate::record_parser::RecordParser;

mod input;
mod partitioner;

pub use input::Input;
use partitioner::Partitioner;

/// The most records that are sent and not acknowledged yet.
const IN_FLIGHT_MAX: usize = 100_000;

/// How a line becomes a record.
#[derive(Debug)]
pub enum LineParser {
    Klamm(Box<RecordParser>),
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
    Failed { number: u64, error: ProduceError },
}

/// Why the input was not read to its end.
#[derive(Debug)]
pub enum SendError {
    Input(io::Error),
    Line {
        number: u64,
        error: LineError,
    },
    /// A [`LineReader`] rejected a line, with the message of Kafka's tool.
    KafkaLine(String),
    Encode(EncodeError),
    /// The partitions of the topic could not be looked up.
    Topic {
        topic: TopicName,
        error: ClientError,
    },
    Produce {
        number: u64,
        error: ProduceError,
    },
}

/// A record that is not acknowledged yet.
struct InFlight {
    number: u64,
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
        let oldest = poll_fn(|context| match self.in_flight.front_mut() {
            Some(oldest) => oldest.delivery.poll(context),
            None => Poll::Pending,
        });
        tokio::select! {
            biased;
            result = oldest => {
                let InFlight { number, at, .. } = self.in_flight.pop_front()?;
                match result {
                    Ok(delivered) => self.on_delivered(at, delivered.offset),
                    Err(error) => Some(SendEvent::Failed { number, error }),
                }
            }
            line = self.input.lines.recv(), if may_read => self.on_line(line).await,
        }
    }

    fn on_delivered(&mut self, at: TopicPartition, offset: Option<Offset>) -> Option<SendEvent> {
        self.delivered += 1;
        self.options.reports_deliveries.then_some(SendEvent::Delivered { at, offset })
    }

    async fn on_line(&mut self, line: Option<io::Result<Vec<u8>>>) -> Option<SendEvent> {
        let Some(line) = line else {
            self.end = Some(Ok(()));
            return None;
        };
        self.lines_read += 1;
        match self.send(self.lines_read, line).await {
            Ok(Some(event)) => return Some(event),
            Ok(None) => {}
            Err(error) => self.end = Some(Err(error)),
        }
        self.options.reports_lines.then_some(SendEvent::LineRead)
    }

    /// Sends the record of a line, if it has one. Returns an event if the line is too long.
    async fn send(&mut self, number: u64, line: io::Result<Vec<u8>>) -> Result<Option<SendEvent>, SendError> {
        let line = line.map_err(SendError::Input)?;
        let Some((record, partition)) = self.parser.parse(number, &line)? else { return Ok(None) };
        if line.len() > self.options.line_bytes_max {
            return Ok(Some(SendEvent::TooLong { number, bytes: line.len() }));
        }
        let at = match partition {
            Some(partition) => self.existing(number, partition).await?,
            None => self.partitioner.choose(record.key.as_deref(), line.len()),
        };
        let delivery =
            self.producer.send(&at, record).await.map_err(|error| SendError::Produce { number, error })?;
        self.in_flight.push_back(InFlight { number, at, delivery });
        Ok(None)
    }

    /// Checks the partition that record `number` names. The producer would wait for a missing one until its timeout.
    async fn existing(&self, number: u64, partition: i32) -> Result<TopicPartition, SendError> {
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
        Err(SendError::Produce { number, error: ProduceError::Client { partition: at, error } })
    }
}

impl LineParser {
    /// Returns the record of a line with the partition that it names, or `None` if the line has no record.
    fn parse(&self, number: u64, line: &[u8]) -> Result<Option<(OwnedRecord, Option<i32>)>, SendError> {
        match self {
            Self::Klamm(parser) => {
                let written =
                    parser.parse(number, line).map_err(|error| SendError::Line { number, error })?;
                written.map(|written| parser.complete(number, written).map_err(SendError::Encode)).transpose()
            }
            Self::Kafka(reader) => Ok(Some((reader.read(line, number).map_err(SendError::KafkaLine)?, None))),
        }
    }
}
