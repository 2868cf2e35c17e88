//! Producers that offer a fixed number of bytes per second, and the check that no acknowledged record is lost.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{
    Acks, Cluster as Client, Consumer, ConsumerOptions, Isolation, NodeAddress, OffsetSpec, OwnedRecord,
    Position, Producer, ProducerOptions,
};
use klamm_types::{Offset, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::cluster::HarnessError;
use crate::quiet::patient_client;
use crate::setup;

/// The bytes that may await their acknowledgement: the `buffer.memory` of Kafka's Java client.
const BUFFER_BYTES: usize = 32 << 20;
/// The requests that a producer has in flight for one partition.
const IN_FLIGHT_MAX: usize = 5;
/// Each request has one batch, and Kafka handles one request of a connection at a time.
const PRODUCERS: usize = 16;
/// What a batch of one record adds to its value, at most.
const OVERHEAD_BYTES: usize = 72;
const READ_TIME_MAX: Duration = Duration::from_secs(600);

/// A load that goes to the partitions in turn.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub acks: Acks,
    /// The size of a batch with one record.
    pub record_bytes: usize,
    /// Records that wait for the same partition are joined up to this size.
    pub batch_bytes: usize,
    pub bytes_per_second: f64,
    /// Records that the buffer has not taken by then are not sent.
    pub duration: Duration,
}

impl Pace {
    /// The number of records that may be unacknowledged.
    pub fn window(&self, partitions: usize) -> usize {
        let per_batch = (self.batch_bytes / self.record_bytes).max(1);
        (BUFFER_BYTES / self.record_bytes).min(partitions * IN_FLIGHT_MAX * per_batch)
    }

    /// When each record is due.
    pub fn schedule(&self, start: Instant) -> impl Iterator<Item = Instant> + use<> {
        let period = Duration::from_secs_f64(self.record_bytes as f64 / self.bytes_per_second);
        let end = start + self.duration;
        (0..).map(move |index| start + period * index).take_while(move |due| Instant::now().max(*due) < end)
    }
}

/// The result of a [`Pace`].
#[derive(Clone, Debug, Default)]
pub struct Sent {
    /// For each acknowledged record, the time since it was due.
    pub latencies: Vec<Duration>,
    /// The size of those records.
    pub bytes: usize,
    /// The number of records that have failed.
    pub errors: usize,
}

/// Writes numbered records to one topic, and remembers which were acknowledged.
pub struct PacedProducers {
    clients: Vec<Client>,
    partitions: Vec<TopicPartition>,
    next_number: u64,
    acknowledged: BTreeSet<u64>,
}

/// The number and the latency of a record, unless it has failed.
type Outcome = Option<(u64, Duration)>;

impl PacedProducers {
    pub fn new(bootstrap: Vec<NodeAddress>, partitions: Vec<TopicPartition>) -> Self {
        let client = patient_client(bootstrap, "paced");
        let clients = (0..PRODUCERS).map(|_| client.apart()).collect();
        Self { clients, partitions, next_number: 0, acknowledged: BTreeSet::new() }
    }

    /// Connects to all leaders, so that a load does not wait for that.
    pub async fn connect(&self) -> Result<(), HarnessError> {
        for (at, client) in self.partitions.iter().zip(self.clients.iter().cycle()) {
            client.leader(at).await?;
        }
        Ok(())
    }

    /// Sends a load, and waits for all its results.
    pub async fn send(&mut self, pace: &Pace) -> Sent {
        let options =
            ProducerOptions { acks: pace.acks, batch_bytes: pace.batch_bytes, ..ProducerOptions::default() };
        let producers: Vec<_> =
            self.clients.iter().map(|client| Producer::new(client.clone(), options.clone())).collect();
        let window = pace.window(self.partitions.len());
        let mut in_flight = JoinSet::new();
        let mut outcomes: Vec<Outcome> = Vec::new();
        for (index, due) in pace.schedule(Instant::now()).enumerate() {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            if in_flight.len() >= window {
                outcomes.extend(in_flight.join_next().await.map(|ended| ended.ok().flatten()));
            }
            let number = self.next_number;
            self.next_number += 1;
            let mut value = vec![0; pace.record_bytes - OVERHEAD_BYTES];
            value[..8].copy_from_slice(&number.to_be_bytes());
            let record = OwnedRecord::of_value(setup::now(), value.into());
            let partition = index % self.partitions.len();
            let delivery = producers[partition % PRODUCERS].send(&self.partitions[partition], record).await;
            in_flight.spawn(async move { delivery.ok()?.wait().await.ok().map(|_| (number, due.elapsed())) });
        }
        outcomes.extend(in_flight.join_all().await);
        let (numbers, latencies): (Vec<_>, Vec<_>) = outcomes.iter().flatten().copied().unzip();
        self.acknowledged.extend(numbers);
        Sent {
            bytes: latencies.len() * pace.record_bytes,
            errors: outcomes.len() - latencies.len(),
            latencies,
        }
    }

    /// Reads the topic, and counts the acknowledged records that it lacks.
    pub async fn lost(&self) -> Result<usize, HarnessError> {
        let client = &self.clients[0];
        self.raise_high_watermarks().await?;
        let queries: Vec<_> = self.partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        let mut ends = Vec::new();
        for (at, end) in client.offsets(&queries, Isolation::ReadUncommitted).await {
            consumer.assign(at.clone(), Position::Beginning);
            ends.push((at, end?.offset.unwrap_or(Offset::ZERO)));
        }
        let mut missing = self.acknowledged.clone();
        let deadline = Instant::now() + READ_TIME_MAX;
        while let Some((at, end)) = ends.iter().find(|(at, end)| consumer.position(at) < Some(*end)) {
            if Instant::now() >= deadline {
                let last = format!("{at}: {:?} of {end}", consumer.position(at));
                return Err(HarnessError::Late {
                    what: "the topic is read".to_owned(),
                    limit: READ_TIME_MAX,
                    last,
                });
            }
            for record in consumer.poll(Duration::from_secs(1)).await? {
                if let Some(number) = record.value.as_deref().and_then(<[u8]>::first_chunk) {
                    missing.remove(&u64::from_be_bytes(*number));
                }
            }
        }
        Ok(missing.len())
    }

    /// Records with `acks=1` may still be above the high watermark. They are not after an empty one with `acks=all`.
    async fn raise_high_watermarks(&self) -> Result<(), HarnessError> {
        let options = ProducerOptions { delivery_timeout: READ_TIME_MAX, ..ProducerOptions::default() };
        let producer = Producer::new(self.clients[0].clone(), options);
        let failed = |error| HarnessError::io("write a last record")(std::io::Error::other(error));
        let mut deliveries = Vec::new();
        for at in &self.partitions {
            let record = OwnedRecord::of_value(setup::now(), bytes::Bytes::new());
            deliveries.push(producer.send(at, record).await.map_err(failed)?);
        }
        for delivery in deliveries {
            delivery.wait().await.map_err(failed)?;
        }
        Ok(())
    }
}
