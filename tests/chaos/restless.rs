//! A producer that leaves its sequence, as some clients do: it begins again at 0 in the same epoch, or skips ahead.
//! It takes for success what clients take for it, and answers a refusal with a new epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{ClientError, Cluster as Client};
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::produce_response::PartitionProduceResponse;
use klamm_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use klamm_protocol::{ErrorCode, Records};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{ProducerEpoch, ProducerId, SplitMix64, Timestamp, TopicPartition};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::campaign::now;
use super::partitions;
use super::producers::{Ack, CLIENTS, ProducerResults};

/// The time between two records, and between two attempts.
const PACE: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The producer leaves its sequence before one in so many records.
const LEAVES_ONCE_IN: u64 = 8;

pub(crate) struct Restless {
    is_stopping: Arc<AtomicBool>,
    task: JoinHandle<ProducerResults>,
}

impl Restless {
    /// Writes to the first partition, with the prefix after those of the clients.
    pub(crate) fn start(client: Client, seed: u64) -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(write(client, SplitMix64::new(seed), Arc::clone(&is_stopping)));
        Self { is_stopping, task }
    }

    pub(crate) async fn stop(self) -> ProducerResults {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn write(client: Client, mut chance: SplitMix64, is_stopping: Arc<AtomicBool>) -> ProducerResults {
    let partition = partitions().next().unwrap();
    let id = producer_id(&client).await;
    let mut results = ProducerResults::default();
    let mut epoch = ProducerEpoch(0);
    let mut next_sequence = 0;
    let mut number = 0;
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !is_stopping.load(Ordering::Relaxed) {
        pace.tick().await;
        let may_leave = next_sequence > 0 && epoch.0 < i16::MAX - 1;
        let sequence = match chance.below(2 * LEAVES_ONCE_IN) {
            0 if may_leave => 0,
            1 if may_leave => next_sequence + 1,
            _ => next_sequence,
        };
        let value = format!("{}.{number}", CLIENTS.len());
        let mut builder = BatchBuilder::new(Compression::NONE).producer(id, epoch, sequence);
        builder.append(&NewRecord::new(Timestamp(now() as i64), None, Some(value.as_bytes()))).unwrap();
        match send(&client, &partition, builder.build().unwrap().into()).await {
            Ok(offset) => {
                results.acked[0].push(Ack { number, offset, at: now() });
                next_sequence = sequence + 1;
            }
            Err(ErrorCode::OutOfOrderSequenceNumber) if sequence != next_sequence => {
                epoch = ProducerEpoch(epoch.0 + 1);
                next_sequence = 0;
                continue;
            }
            Err(code) => results.rejected.push((number, code.to_string())),
        }
        number += 1;
    }
    ProducerResults { sent: Some(number), ..results }
}

async fn producer_id(client: &Client) -> ProducerId {
    let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    loop {
        match client.ask_any(&request, REQUEST_TIMEOUT).await {
            Ok(response) if response.error_code == 0 => return ProducerId(response.producer_id),
            _ => sleep(PACE).await,
        }
    }
}

/// Sends a batch until it has a result, and returns its offset, which is -1 if the response has none.
async fn send(client: &Client, partition: &TopicPartition, batch: Bytes) -> Result<i64, ErrorCode> {
    loop {
        if let Ok(response) = send_once(client, partition, batch.clone()).await {
            match ErrorCode::from_peer(response.error_code.into()) {
                ErrorCode::None | ErrorCode::DuplicateSequenceNumber => return Ok(response.base_offset),
                code if !code.is_retriable() => return Err(code),
                _ => {}
            }
        }
        client.mark_stale(partition);
        sleep(PACE).await;
    }
}

async fn send_once(
    client: &Client,
    partition: &TopicPartition,
    batch: Bytes,
) -> Result<PartitionProduceResponse, ClientError> {
    let leader = client.leader(partition).await?;
    let data = PartitionProduceData { index: partition.partition.0, records: Some(Records::from(batch)) };
    let name = partition.topic.to_string();
    let topic = TopicProduceData { name, topic_id: leader.topic_id, partition_data: vec![data] };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT.as_millis().try_into().unwrap(),
        topic_data: vec![topic],
        ..ProduceRequest::default()
    };
    let mut response = leader.connection.call_within(&request, REQUEST_TIMEOUT).await?;
    Ok(response.responses.remove(0).partition_responses.remove(0))
}
