//! A transactional producer of single requests, for tests that decide on each of them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use klamm_client::{Cluster as Client, Connection};
use klamm_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest,
};
use klamm_protocol::{ApiRequest, ErrorCode};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{BrokerId, ProducerEpoch, ProducerId, Timestamp, TopicPartition};

use crate::cluster::{HarnessError, wait_for};

/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT_MS: u16 = 10_000;

/// The generation of a transactional client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Generation {
    /// Keeps its epoch, and adds its partitions itself.
    Older,
    /// Takes an epoch for each transaction (KIP-890).
    Newer,
}

/// Repeats each request after a temporary error, and fails with [`HarnessError`] after any other.
#[derive(Debug)]
pub struct TransactionalProducer {
    client: Client,
    id: String,
    generation: Generation,
    producer: (i64, i16),
    sequences: BTreeMap<TopicPartition, i32>,
}

impl TransactionalProducer {
    /// Sends InitProducerId.
    ///
    /// # Errors
    /// If that does not succeed in time.
    pub async fn start(client: Client, id: &str, generation: Generation) -> Result<Self, HarnessError> {
        let mut this =
            Self { client, id: id.to_owned(), generation, producer: (-1, -1), sequences: BTreeMap::new() };
        let init = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 900_000,
            ..InitProducerIdRequest::default()
        };
        let answer = this.ask_coordinator(&init, 4, |answer| answer.error_code).await?;
        this.producer = (answer.producer_id, answer.producer_epoch);
        Ok(this)
    }

    /// Writes a record, or a tombstone, in the open transaction or a new one.
    ///
    /// # Errors
    /// If it is rejected.
    pub async fn send(
        &mut self,
        at: &TopicPartition,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), HarnessError> {
        let sequence = self.sequences.get(at).copied().unwrap_or(0);
        match self.send_at(at, sequence, key, value).await? {
            ErrorCode::None => _ = self.sequences.insert(at.clone(), sequence + 1),
            code => return Err(rejected("Produce", code)),
        }
        Ok(())
    }

    /// Writes a record with this sequence, and returns the error code.
    ///
    /// # Errors
    /// If there are only temporary errors.
    pub async fn send_at(
        &self,
        at: &TopicPartition,
        sequence: i32,
        key: &str,
        value: Option<&str>,
    ) -> Result<ErrorCode, HarnessError> {
        if self.generation == Generation::Older {
            self.add(at).await?;
        }
        let version = if self.generation == Generation::Older { 9 } else { 12 };
        wait_for("Produce", PATIENCE, async || {
            let records = Some(self.batch(sequence, key, value).map_err(|error| error.to_string())?.into());
            let partition_data = vec![PartitionProduceData { index: at.partition.0, records }];
            let request = ProduceRequest {
                transactional_id: Some(self.id.clone()),
                acks: -1,
                timeout_ms: REQUEST_TIMEOUT_MS.into(),
                topic_data: vec![TopicProduceData {
                    name: at.topic.to_string(),
                    partition_data,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let answer = async {
                let leader = self.client.leader(at).await.map_err(|error| error.to_string())?;
                let answer = call(&leader.connection, &request, version).await?;
                let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
                lasting(partitions.next().map_or(-1, |partition| partition.error_code))
            };
            answer.await.inspect_err(|_| self.client.mark_stale(at))
        })
        .await
    }

    /// Commits or aborts.
    ///
    /// # Errors
    /// If that is rejected.
    pub async fn end(&mut self, committed: bool) -> Result<(), HarnessError> {
        let (producer_id, producer_epoch) = self.producer;
        let end = EndTxnRequest { transactional_id: self.id.clone(), producer_id, producer_epoch, committed };
        let version = if self.generation == Generation::Older { 3 } else { 5 };
        let answer = self.ask_coordinator(&end, version, |answer| answer.error_code).await?;
        if self.generation == Generation::Newer {
            self.producer = (answer.producer_id, answer.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }

    fn batch(
        &self,
        sequence: i32,
        key: &str,
        value: Option<&str>,
    ) -> Result<Bytes, klamm_record::BuildError> {
        #[expect(
            clippy::disallowed_methods,
            reason = "segments are rolled by the timestamps of their records"
        )]
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = Timestamp(i64::try_from(now.as_millis()).unwrap_or_default());
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(now, Some(key.as_bytes()), value.map(str::as_bytes)))?;
        let (id, epoch) = self.producer;
        Ok(builder.producer(ProducerId(id), ProducerEpoch(epoch), sequence).transactional().build()?.into())
    }

    async fn add(&self, at: &TopicPartition) -> Result<(), HarnessError> {
        let topic = AddPartitionsToTxnTopic { name: at.topic.to_string(), partitions: vec![at.partition.0] };
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![topic],
            ..AddPartitionsToTxnRequest::default()
        };
        let added = self.ask_coordinator(&add, 3, |answer| {
            let mut results =
                answer.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            results.next().map_or(-1, |result| result.partition_error_code)
        });
        added.await.map(drop)
    }

    async fn ask_coordinator<R: ApiRequest>(
        &self,
        request: &R,
        version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, HarnessError> {
        let what = std::any::type_name::<R>();
        let (code, answer) = wait_for(what, PATIENCE, async || {
            let answer = call(&coordinator(&self.client, &self.id).await?, request, version).await?;
            Ok((lasting(code_of(&answer))?, answer))
        })
        .await?;
        if code == ErrorCode::None { Ok(answer) } else { Err(rejected(what, code)) }
    }
}

/// The connection to the coordinator of a transactional id.
///
/// # Errors
/// The obstacle, for [`wait_for`].
pub async fn coordinator(client: &Client, id: &str) -> Result<Connection, String> {
    let find =
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id.to_owned()], ..Default::default() };
    let answer = client.ask_any(&find, PATIENCE).await.map_err(|error| error.to_string())?;
    match answer.coordinators.first() {
        Some(found) if found.error_code == 0 => {
            client.broker(BrokerId(found.node_id)).await.map_err(|error| error.to_string())
        }
        found => Err(format!("{found:?}")),
    }
}

async fn call<R: ApiRequest>(
    connection: &Connection,
    request: &R,
    version: i16,
) -> Result<R::Response, String> {
    let timeout = 2 * Duration::from_millis(REQUEST_TIMEOUT_MS.into());
    let sent = connection.start(request, version, timeout).await.map_err(|error| error.to_string())?;
    sent.wait().await.map_err(|error| error.to_string())
}

/// The code, unless it is that of a temporary error.
fn lasting(code: i16) -> Result<ErrorCode, String> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        code if code.is_retriable() || code == ErrorCode::ConcurrentTransactions => Err(format!("{code:?}")),
        code => Ok(code),
    }
}

fn rejected(what: &str, code: ErrorCode) -> HarnessError {
    HarnessError::io(what)(std::io::Error::other(format!("rejected with {code:?}")))
}
