//! The task that sends the records of one partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::produce_response::PartitionProduceResponse;
use klamm_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use klamm_protocol::{ApiKey, ErrorCode, Records};
use klamm_record::{BatchBuilder, BuildError, NewRecord};
use klamm_types::{ProducerEpoch, ProducerId, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::window::{Batch, Waiter, Window};
use super::{Acks, Delivered, OwnedRecord, ProduceError, ProducerOptions};
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::error::{ApiError, ClientError};
use crate::view::Leader;

/// The maximum number of queued records. Their total size is limited by the producer's buffer.
const QUEUE_LEN: usize = 1024;
/// How much longer than the broker's timeout the client waits for a response.
const GRACE: Duration = Duration::from_millis(500);

/// A queued record.
pub(super) struct Item {
    pub(super) record: OwnedRecord,
    pub(super) done: oneshot::Sender<Result<Delivered, ProduceError>>,
    pub(super) room: OwnedSemaphorePermit,
}

/// The producer id and sequence number, with which the broker detects duplicates (KIP-98). Each partition has its own
/// producer id, so that an error in one partition does not affect the sequence numbers of others.
struct Identity {
    id: ProducerId,
    epoch: ProducerEpoch,
    next_sequence: i32,
    /// Whether the leader has accepted a batch, and so knows the next sequence number. A broker accepts any sequence
    /// number from an unknown producer (KIP-360). So with several batches in flight, a new leader could reject the
    /// first batch and accept the second, which would change their order.
    is_known: bool,
}

pub(super) struct PartitionSender {
    cluster: Cluster,
    options: Arc<ProducerOptions>,
    at: TopicPartition,
    records: mpsc::Receiver<Item>,
    /// A record that did not fit into the previous batch.
    carried: Option<Item>,
    window: Window,
    identity: Option<Identity>,
    backoff: Option<Backoff>,
}

impl PartitionSender {
    pub(super) fn spawn(
        cluster: Cluster,
        options: Arc<ProducerOptions>,
        at: TopicPartition,
    ) -> mpsc::Sender<Item> {
        let (sender, records) = mpsc::channel(QUEUE_LEN);
        let task = Self {
            cluster,
            options,
            at,
            records,
            carried: None,
            window: Window::default(),
            identity: None,
            backoff: None,
        };
        tokio::spawn(task.run());
        sender
    }

    async fn run(mut self) {
        loop {
            if self.window.is_empty() {
                let next = match self.carried.take() {
                    Some(item) => Some(item),
                    None => self.records.recv().await,
                };
                let Some(item) = next else { return };
                self.build_batch(item).await;
            }
            if let Err(error) = self.send_unsent().await {
                self.retry(error, false).await;
                continue;
            }
            let has_room = self.window.len() < self.window_max();
            if has_room && let Some(item) = self.carried.take() {
                self.build_batch(item).await;
                continue;
            }
            tokio::select! {
                biased;
                response = self.window.response(), if !self.window.is_empty() => self.on_response(response).await,
                Some(item) = self.records.recv(), if has_room => self.build_batch(item).await,
                else => {}
            }
        }
    }

    /// The maximum number of batches in flight. Only one is allowed until the leader knows the producer.
    fn window_max(&self) -> usize {
        match &self.identity {
            Some(identity) if !identity.is_known => 1,
            _ => self.options.in_flight_max,
        }
    }

    /// Creates a batch from `first` and the records that follow it.
    async fn build_batch(&mut self, first: Item) {
        if let Err(error) = self.ensure_producer_id().await {
            let error = ProduceError::Client { partition: self.at.clone(), error };
            // The caller may have stopped waiting.
            let _ = first.done.send(Err(error));
            return;
        }
        let mut builder = BatchBuilder::new(self.options.compression);
        if let Some(identity) = &self.identity {
            builder = builder.producer(identity.id, identity.epoch, identity.next_sequence);
        }
        let mut waiters = Vec::new();
        let linger_end = Instant::now() + self.options.linger;
        let mut next = Some(first);
        while let Some(item) = next.take() {
            if builder.record_count() > 0
                && builder_size_with(&builder, &item.record) > self.options.batch_bytes
            {
                self.carried = Some(item);
                break;
            }
            match append(&mut builder, &item.record) {
                Ok(()) => waiters.push(Waiter { done: item.done, _room: item.room }),
                Err(error) => {
                    let error = ProduceError::Build { partition: self.at.clone(), error };
                    // The caller may have stopped waiting.
                    let _ = item.done.send(Err(error));
                }
            }
            next = match self.records.try_recv() {
                Ok(item) => Some(item),
                Err(_) if self.options.linger.is_zero() => None,
                Err(_) => timeout_at(linger_end, self.records.recv()).await.ok().flatten(),
            };
        }
        self.close(builder, waiters);
    }

    /// Adds a complete batch to the window, and advances the sequence number.
    fn close(&mut self, builder: BatchBuilder, waiters: Vec<Waiter>) {
        let count = builder.record_count();
        if count == 0 {
            return;
        }
        let deadline = Instant::now() + self.options.delivery_timeout;
        let mut batch = Batch { bytes: Bytes::new(), deadline, waiters, response: None };
        match builder.build() {
            Ok(bytes) => batch.bytes = bytes.into(),
            Err(error) => {
                return batch.fail(&ProduceError::Build { partition: self.at.clone(), error });
            }
        }
        if let Some(identity) = &mut self.identity {
            identity.next_sequence = sequence_after(identity.next_sequence, count);
        }
        self.window.push(batch);
    }

    /// Requests a producer id, unless there is one or none is needed.
    async fn ensure_producer_id(&mut self) -> Result<(), ClientError> {
        if self.options.acks != Acks::All || self.identity.is_some() {
            return Ok(());
        }
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..InitProducerIdRequest::default()
        };
        let limit = self.cluster.options().request_timeout;
        let mut backoff =
            Backoff::new(self.cluster.options(), Instant::now() + self.options.delivery_timeout);
        loop {
            let response = self.cluster.ask_any(&request, limit).await;
            let response = response
                .and_then(|response| Ok(ApiError::check(response.error_code, None).map(|()| response)?));
            match response {
                Ok(response) => {
                    self.identity = Some(Identity {
                        id: ProducerId(response.producer_id),
                        epoch: ProducerEpoch(response.producer_epoch),
                        next_sequence: 0,
                        is_known: false,
                    });
                    return Ok(());
                }
                Err(error) if error.is_retryable() => backoff.pause(error).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends all batches that were not sent yet, in order, to the same leader.
    async fn send_unsent(&mut self) -> Result<(), ClientError> {
        if self.window.next_unsent().is_none() {
            return Ok(());
        }
        let leader = self.cluster.leader(&self.at).await?;
        let timeout = self.cluster.options().request_timeout;
        while let Some(batch) = self.window.next_unsent() {
            let request = request(&self.at, &self.options, batch.bytes.clone(), &leader, timeout);
            let newest = if leader.topic_id.is_zero() { 12 } else { i16::MAX };
            let version = leader.connection.newest(ApiKey::Produce, newest)?;
            if self.options.acks == Acks::None {
                leader.connection.send_one_way(&request, version).await?;
                // All earlier batches are complete, so this is the first one in the window.
                if let Some(batch) = self.window.pop() {
                    batch.complete(&PartitionProduceResponse { base_offset: -1, ..Default::default() });
                }
            } else {
                let response = leader.connection.start(&request, version, timeout + GRACE).await?;
                batch.response = Some(Box::pin(response.wait()));
            }
        }
        Ok(())
    }

    /// Handles the response to the first batch.
    async fn on_response(&mut self, response: Result<ProduceResponse, ClientError>) {
        let (response, partition) = match response {
            Ok(mut response) => match take_partition(&mut response) {
                Some(partition) => (response, partition),
                None => return self.retry(missing_partition(), false).await,
            },
            Err(error) => return self.retry(error, false).await,
        };
        match ApiError::check(partition.error_code, partition.error_message.as_deref()) {
            Ok(()) => self.complete(&partition),
            Err(error) if error.code == ErrorCode::DuplicateSequenceNumber => self.complete(&partition),
            Err(error) if error.is_retryable() => {
                let has_new_leader = self.learn_leader(&response, &partition);
                self.retry(error.into(), has_new_leader).await;
            }
            Err(error) => {
                self.give_up(ProduceError::Rejected { partition: self.at.clone(), error }).await;
            }
        }
    }

    fn complete(&mut self, response: &PartitionProduceResponse) {
        self.backoff = None;
        if let Some(identity) = &mut self.identity {
            identity.is_known = true;
        }
        if let Some(batch) = self.window.pop() {
            batch.complete(response);
        }
    }

    /// Applies the current leader from an error response (KIP-951). Returns whether it is new.
    fn learn_leader(&self, response: &ProduceResponse, partition: &PartitionProduceResponse) -> bool {
        let hint = &partition.current_leader;
        let endpoint = response.node_endpoints.iter().find(|node| node.node_id == hint.leader_id);
        let endpoint = endpoint.map(|node| (node.host.as_str(), node.port));
        self.cluster.learn_leader(&self.at, hint.leader_id, hint.leader_epoch, endpoint)
    }

    /// Schedules all batches in flight to be sent again: at once if there is a new leader, otherwise after a delay.
    async fn retry(&mut self, error: ClientError, has_new_leader: bool) {
        let Some(front) = self.window.front() else { return };
        let deadline = front.deadline;
        if !error.is_retryable() {
            return self.give_up(ProduceError::Client { partition: self.at.clone(), error }).await;
        }
        if !has_new_leader && error.is_stale_view() {
            self.cluster.mark_stale(&self.at);
        }
        let backoff = self.backoff.get_or_insert_with(|| Backoff::new(self.cluster.options(), deadline));
        if !has_new_leader && let Err(last) = backoff.pause(error).await {
            let last = Box::new(last);
            return self.give_up(ProduceError::TimedOut { partition: self.at.clone(), last }).await;
        }
        self.window.rewind();
    }

    /// Fails the first batch permanently. The other batches in flight now have a gap in their sequence, so the broker
    /// rejects them unless it already has them. Later batches use a new producer id.
    async fn give_up(&mut self, error: ProduceError) {
        self.backoff = None;
        if let Some(batch) = self.window.pop() {
            batch.fail(&error);
        }
        if self.identity.take().is_none() {
            return;
        }
        while !self.window.is_empty() {
            let was_sent = self.window.front().is_some_and(|batch| batch.response.is_some());
            let response = if was_sent { self.window.response().await.ok() } else { None };
            let partition = response.and_then(|mut response| take_partition(&mut response));
            let Some(batch) = self.window.pop() else { return };
            match partition {
                Some(partition) if partition.error_code == 0 => batch.complete(&partition),
                _ => batch.fail(&ProduceError::Behind { partition: self.at.clone() }),
            }
        }
    }
}

fn missing_partition() -> ClientError {
    ApiError { code: ErrorCode::NetworkException, message: Some("the response has no partition".to_owned()) }
        .into()
}

fn take_partition(response: &mut ProduceResponse) -> Option<PartitionProduceResponse> {
    response.responses.first_mut().and_then(|topic| topic.partition_responses.pop())
}

fn request(
    at: &TopicPartition,
    options: &ProducerOptions,
    batch: Bytes,
    leader: &Leader,
    timeout: Duration,
) -> ProduceRequest {
    let partition = PartitionProduceData { index: at.partition.0, records: Some(Records::from(batch)) };
    let topic = TopicProduceData {
        name: at.topic.to_string(),
        topic_id: leader.topic_id,
        partition_data: vec![partition],
    };
    let acks = match options.acks {
        Acks::None => 0,
        Acks::Leader => 1,
        Acks::All => -1,
    };
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data: vec![topic] }
}

fn builder_size_with(builder: &BatchBuilder, record: &OwnedRecord) -> usize {
    with_borrowed(record, |record| builder.size_with(record))
}

fn append(builder: &mut BatchBuilder, record: &OwnedRecord) -> Result<(), BuildError> {
    with_borrowed(record, |record| builder.append(record))
}

fn with_borrowed<T>(record: &OwnedRecord, use_it: impl FnOnce(&NewRecord<'_>) -> T) -> T {
    let headers: Vec<(&[u8], Option<&[u8]>)> =
        record.headers.iter().map(|(key, value)| (key.as_ref(), value.as_deref())).collect();
    use_it(&NewRecord {
        timestamp: record.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &headers,
    })
}

/// Sequence numbers wrap around from 2^31 - 1 to 0.
fn sequence_after(sequence: i32, count: i32) -> i32 {
    let next = i64::from(sequence) + i64::from(count);
    (next & i64::from(i32::MAX)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_wrap_around() {
        assert_eq!(sequence_after(0, 3), 3);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 5), 3);
    }
}
