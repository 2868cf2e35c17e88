//! The producer.
//!
//! One task per partition collects records into batches and sends them in order, with up to five batches in flight. A
//! batch keeps its sequence numbers across retries. After any error, all batches in flight are sent again in order.
//! So the broker detects duplicates (KIP-98), and no record is lost, duplicated or reordered. With acks other than
//! all there are no sequence numbers, and a retry may write a record twice.
//!
//! A batch that the broker rejects for its size or for one of its records is split, until only the records at fault fail.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use klamm_record::{BuildError, Compression};
use klamm_types::{Offset, Timestamp, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::cluster::Cluster;
use crate::error::{ApiError, ClientError};

mod partition_sender;
mod window;

use partition_sender::PartitionSender;
use window::Item;

/// The maximum number of batches in flight per partition. Brokers remember this many batches to detect duplicates.
const IN_FLIGHT_MAX: usize = 5;
/// The maximum buffer size, limited by the range of the semaphore.
const BUFFER_BYTES_MAX: usize = 1 << 30;

/// The replicas that must have a record before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgement: the broker sends no response.
    None,
    Leader,
    /// All in-sync replicas, and at least `min.insync.replicas`.
    #[default]
    All,
}

/// Settings of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// Default all. With other values, the producer is not idempotent.
    pub acks: Acks,
    /// Whether batches have sequence numbers if acks is all (`enable.idempotence`); default true.
    pub is_idempotent: bool,
    /// The compression of batches; default none.
    pub compression: Compression,
    /// The maximum size of a batch before compression, in bytes; default 128 KiB. A larger record is sent alone.
    pub batch_bytes: usize,
    /// How long a batch waits for more records; default 0.
    pub linger: Duration,
    /// The maximum number of batches in flight per partition, from 1 to 5; default 5. Without idempotence it is 1.
    pub in_flight_max: usize,
    /// The maximum time from the start of a record's batch to its acknowledgement (`delivery.timeout.ms`); default
    /// 120 s.
    pub delivery_timeout: Duration,
    /// The maximum size of buffered records in bytes. [`Producer::send`] waits while the buffer is full. Default 32
    /// MiB, maximum 1 GiB.
    pub buffer_bytes: usize,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            is_idempotent: true,
            compression: Compression::NONE,
            batch_bytes: 128 << 10,
            linger: Duration::ZERO,
            in_flight_max: IN_FLIGHT_MAX,
            delivery_timeout: Duration::from_secs(120),
            buffer_bytes: 32 << 20,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRecord {
    /// The record's timestamp, from the sender's clock.
    pub timestamp: Timestamp,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// An acknowledged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// The record's offset. `None` if the broker does not report it: with acks=0, or for a duplicate of an old batch.
    pub offset: Option<Offset>,
}

/// The reason why a record was not, or may not have been, written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// The broker rejected the batch, which was not written.
    #[error("{partition}: {error}")]
    Rejected { partition: TopicPartition, error: ApiError },
    /// The delivery timeout was exceeded. The record may or may not have been written.
    #[error("{partition}: not delivered in time: {last}")]
    TimedOut {
        partition: TopicPartition,
        /// The error of the last attempt.
        last: Box<ClientError>,
    },
    /// An earlier batch failed, and may or may not have been written. This record may or may not have been written.
    #[error("{partition}: a batch before this one failed")]
    Behind { partition: TopicPartition },
    /// The record cannot be added to a batch.
    #[error("{partition}: {error}")]
    Build {
        partition: TopicPartition,
        /// For example, the record is too large.
        error: BuildError,
    },
    /// The producer could not get a producer id, or the broker does not support a required API.
    #[error("{partition}: {error}")]
    Client {
        partition: TopicPartition,
        /// The error of the failed request.
        error: ClientError,
    },
    /// The producer was closed. The record may or may not have been written.
    #[error("the producer was closed")]
    Closed,
}

impl ProduceError {
    /// Whether the record was certainly not written.
    pub fn is_definite(&self) -> bool {
        matches!(self, Self::Rejected { .. } | Self::Build { .. })
    }

    /// Whether a new attempt to send the record may succeed. The record may then be written twice, unless the error
    /// [is definite](Self::is_definite).
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Rejected { error, .. } => error.is_retryable(),
            Self::TimedOut { .. } | Self::Behind { .. } => true,
            Self::Client { error, .. } => error.is_retryable(),
            Self::Build { .. } | Self::Closed => false,
        }
    }
}

/// The pending result for a record.
#[derive(Debug)]
#[must_use]
pub struct Delivery {
    outcome: oneshot::Receiver<Result<Delivered, ProduceError>>,
}

impl Delivery {
    /// Waits for the acknowledgement.
    pub async fn wait(mut self) -> Result<Delivered, ProduceError> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Like [`wait`](Self::wait), for a caller that keeps many deliveries. It must not be called again once it is ready.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Delivered, ProduceError>> {
        Pin::new(&mut self.outcome).poll(context).map(|outcome| outcome.unwrap_or(Err(ProduceError::Closed)))
    }
}

/// Sends records to partitions that the caller chooses. Cheap to clone. Buffered records are still sent after the
/// last clone is dropped.
#[derive(Clone, Debug)]
pub struct Producer {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    cluster: Cluster,
    options: Arc<ProducerOptions>,
    room: Arc<Semaphore>,
    senders: Mutex<HashMap<TopicPartition, mpsc::Sender<Item>>>,
}

impl Producer {
    /// Creates a producer. It connects with the first record.
    pub fn new(cluster: Cluster, mut options: ProducerOptions) -> Self {
        options.in_flight_max = options.in_flight_max.clamp(1, IN_FLIGHT_MAX);
        options.buffer_bytes = options.buffer_bytes.clamp(1, BUFFER_BYTES_MAX);
        let room = Arc::new(Semaphore::new(options.buffer_bytes));
        let shared = Shared { cluster, options: Arc::new(options), room, senders: Mutex::default() };
        Self { shared: Arc::new(shared) }
    }

    /// Queues a record for a partition, in order. Waits while the buffer is full.
    pub async fn send(&self, at: &TopicPartition, record: OwnedRecord) -> Result<Delivery, ProduceError> {
        let size = record.size().min(self.shared.options.buffer_bytes);
        let permits = u32::try_from(size).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.shared.room).acquire_many_owned(permits).await;
        let room = room.map_err(|_| ProduceError::Closed)?;
        let (done, outcome) = oneshot::channel();
        let item = Item { record, done, _room: room };
        self.partition_sender(at).send(item).await.map_err(|_| ProduceError::Closed)?;
        Ok(Delivery { outcome })
    }

    fn partition_sender(&self, at: &TopicPartition) -> mpsc::Sender<Item> {
        let mut senders = self.shared.senders.lock();
        if let Some(sender) = senders.get(at) {
            return sender.clone();
        }
        let sender =
            PartitionSender::spawn(self.shared.cluster.clone(), Arc::clone(&self.shared.options), at.clone());
        senders.insert(at.clone(), sender.clone());
        sender
    }
}

impl OwnedRecord {
    /// A record with a value, but without a key or headers.
    pub fn of_value(timestamp: Timestamp, value: Bytes) -> Self {
        Self { timestamp, key: None, value: Some(value), headers: Vec::new() }
    }

    /// The size that counts towards the buffer limit. It has a fixed part, so that empty records count, too.
    fn size(&self) -> usize {
        48 + self.encoded_size()
    }

    /// An estimate of the size in a batch before compression, rather too high than too low.
    fn encoded_size(&self) -> usize {
        let optional = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(key, value)| 4 + key.len() + optional(value)).sum();
        16 + optional(&self.key) + optional(&self.value) + headers
    }
}
