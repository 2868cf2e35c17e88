//! Sends single batches to a topic's leader without any retry, so that a test sees every refusal.

use bytes::Bytes;
use klamm_client::{Connection, NewTopic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::produce_response::PartitionProduceResponse;
use klamm_record::{BatchBuilder, Codec, Compression, NewRecord};
use klamm_schema::SchemaId;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::workload::read_all;
use klamm_types::{BrokerId, TopicPartition};

use crate::registry::harness::PATIENCE;

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(&'static str, Vec<u8>)>,
}

impl Record {
    pub(super) fn from_value(value: impl Into<Vec<u8>>) -> Self {
        Self { value: Some(value.into()), ..Self::default() }
    }

    /// A value with the id in front.
    pub(super) fn from_id(id: u32, data: &[u8]) -> Self {
        Self::from_value([&SchemaId::Number(id).prefix()[..], data].concat())
    }
}

pub(super) fn batch(mut builder: BatchBuilder, records: &[Record]) -> Bytes {
    for Record { key, value, headers } in records {
        let headers: Vec<_> =
            headers.iter().map(|(name, value)| (name.as_bytes(), Some(&value[..]))).collect();
        let record = NewRecord::new(setup::now(), key.as_deref(), value.as_deref());
        builder.append(&NewRecord { headers: &headers, ..record }).unwrap();
    }
    builder.build().unwrap().into()
}

pub(super) fn code(response: &PartitionProduceResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code).unwrap()
}

/// A topic of one partition, and a connection to its only replica.
pub(super) struct Sender {
    pub at: TopicPartition,
    connection: Connection,
}

impl Sender {
    /// Creates the topic on node 1.
    pub(super) async fn create(cluster: &Cluster, name: &str, settings: &[(&str, &str)]) -> Self {
        let assignment = vec![vec![BrokerId(1)]];
        let topic = NewTopic { assignment, configs: setup::configs(settings), ..NewTopic::named(name) };
        Self::connect(cluster, setup::create_topic(&cluster.admin(), topic).await.remove(0)).await
    }

    /// Returns once the leader accepts a record without key and value, which every topic must.
    pub(super) async fn connect(cluster: &Cluster, at: TopicPartition) -> Self {
        let leading = wait_for("the leader accepts a record", PATIENCE, async || {
            let leader = cluster.client().leader(&at).await.map_err(|error| error.to_string())?;
            let sender = Self { at: at.clone(), connection: leader.connection };
            let response = sender.send(&[Record::default()]).await;
            assert_ne!(code(&response), ErrorCode::InvalidRecord, "{response:?}");
            if response.error_code == 0 { Ok(sender) } else { Err(format!("{response:?}")) }
        });
        leading.await.unwrap()
    }

    pub(super) fn request(&self, batch: Bytes) -> ProduceRequest {
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.into()) }];
        let topic =
            TopicProduceData { name: self.at.topic.to_string(), partition_data, ..Default::default() };
        ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 60_000,
            topic_data: vec![topic],
            ..Default::default()
        }
    }

    /// Sends a request for each batch before it reads the first response.
    pub(super) async fn send_all(&self, batches: Vec<Bytes>) -> Vec<PartitionProduceResponse> {
        let mut pending = Vec::new();
        for batch in batches {
            pending.push(self.connection.start(&self.request(batch), 12, PATIENCE).await.unwrap());
        }
        let mut responses = Vec::new();
        for response in pending {
            responses.push(response.wait().await.unwrap().responses.remove(0).partition_responses.remove(0));
        }
        responses
    }

    pub(super) async fn send_with(&self, codec: Codec, records: &[Record]) -> PartitionProduceResponse {
        self.send_all(vec![batch(BatchBuilder::new(Compression::from(codec)), records)]).await.remove(0)
    }

    pub(super) async fn send(&self, records: &[Record]) -> PartitionProduceResponse {
        self.send_with(Codec::None, records).await
    }

    pub(super) async fn assert_accepts(&self, record: Record) {
        let response = self.send(std::slice::from_ref(&record)).await;
        assert_eq!(response.error_code, 0, "{}: {record:?}: {response:?}", self.at);
    }

    /// Asserts that the record is refused as invalid, with a message that has `text`.
    pub(super) async fn assert_refuses(&self, record: Record, text: &str) {
        let response = self.send(std::slice::from_ref(&record)).await;
        assert_eq!(code(&response), ErrorCode::InvalidRecord, "{}: {record:?}: {response:?}", self.at);
        assert!(response.error_message.as_ref().unwrap().contains(text), "no {text:?} in {response:?}");
    }

    /// The values in the log that are not null.
    pub(super) async fn values(&self, cluster: &Cluster) -> Vec<Vec<u8>> {
        let logs = read_all(&cluster.client(), [self.at.clone()].into_iter()).await.unwrap();
        logs.into_values().flatten().filter_map(|record| Some(record.value?.to_vec())).collect()
    }
}
