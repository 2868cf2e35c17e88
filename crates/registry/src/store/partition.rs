//! Talks to the brokers about the single partition of the registry's topic: finds its leader, fetches from it
//! and appends to it.

use std::collections::HashMap;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{ApiError, ClientError, ClientOptions, Cluster, Connection, NodeAddress};
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{
    FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
};
use klamm_protocol::{ApiRequest, ErrorCode, Records, Uuid};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::error::{READ_ONLY, STORE_FAILED, StoreError, TOO_LARGE};
use crate::state::RegistryError;
use crate::tasks;

/// How long a broker may take to answer a Metadata request.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// While a leader has not responded, the replicas are asked this often whether it still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the leader may wait for its followers.
const REPLICATION_TIMEOUT_MS: i32 = 5_000;
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// The last version of Fetch and of Produce that identifies topics by name.
const BY_NAME_MAX: i16 = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub address: NodeAddress,
    pub epoch: i32,
    /// The topic's id, or zero if the brokers are too old to report it.
    pub topic_id: Uuid,
}

/// An end of the log, as ListOffsets names it.
#[derive(Clone, Copy)]
pub(super) enum Bound {
    Start = -2,
    End = -1,
}

/// What a connection is used for. A broker responds in order on each connection, so requests that may wait
/// get their own.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Purpose {
    Metadata,
    Read,
    Write,
    Ids,
}

/// The brokers to ask for the leader, and how many of them must respond.
#[derive(Clone, PartialEq, Eq)]
struct MetadataSources {
    addresses: Vec<NodeAddress>,
    needed: usize,
}

/// What the last Metadata response said.
struct Known {
    sources: MetadataSources,
    brokers: Vec<NodeAddress>,
    cluster_id: Option<String>,
}

pub(super) struct Partition {
    topic: String,
    bootstrap: Vec<NodeAddress>,
    options: ClientOptions,
    known: Mutex<Known>,
    /// A client for each broker and purpose. Each knows only that broker, and keeps a connection to it.
    connections: Mutex<HashMap<(NodeAddress, Purpose), Cluster>>,
}

impl Partition {
    pub(super) fn new(bootstrap: Vec<NodeAddress>, options: ClientOptions, topic: String) -> Self {
        let sources = MetadataSources { addresses: bootstrap.clone(), needed: 1 };
        let known = Mutex::new(Known { sources, brokers: Vec::new(), cluster_id: None });
        Self { topic, bootstrap, options, known, connections: Mutex::default() }
    }

    pub(super) fn topic(&self) -> &str {
        &self.topic
    }

    pub(super) fn first_bootstrap(&self) -> Option<&NodeAddress> {
        self.bootstrap.first()
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.known.lock().cluster_id.clone()
    }

    /// Returns a new client that tries `first`, and then the brokers that were last asked for the leader.
    pub(super) fn cluster(&self, first: Option<&NodeAddress>) -> Cluster {
        let known = self.known.lock().sources.addresses.clone();
        Cluster::new(first.cloned().into_iter().chain(known).collect(), self.options.clone())
    }

    pub(super) fn disconnect(&self) {
        self.connections.lock().clear();
    }

    /// Converts an error to the form that the registry's clients get.
    pub(super) fn explain(&self, error: &StoreError) -> RegistryError {
        if matches!(error, StoreError::Mirrored) {
            let topic = &self.topic;
            return RegistryError::new(READ_ONLY, format_args!("The topic {topic} is read-only: {error}"));
        }
        let is_too_large =
            matches!(error.code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge));
        let code = if is_too_large { TOO_LARGE } else { STORE_FAILED };
        RegistryError::new(
            code,
            format_args!("Error in the backend data store, topic {}: {error}", self.topic),
        )
    }

    /// Turns an error after which the request should be repeated into `None`.
    pub(super) fn unless_retryable<T>(
        &self,
        result: Result<T, StoreError>,
    ) -> Result<Option<T>, RegistryError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_retryable() => Ok(None),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Finds the leader, or returns `None` if the topic does not exist.
    ///
    /// A leader that was paused does not know at once that it has been replaced, and would report a log end
    /// before records that its successor has acknowledged. Those records are on a majority of the replicas,
    /// so a majority is asked.
    pub(super) async fn locate(&self) -> Result<Option<Leader>, StoreError> {
        let asked = self.known.lock().sources.clone();
        let mut newest = self.newest_metadata(&asked).await?;
        let named = self.learn(&newest);
        if named != asked {
            newest = self.newest_metadata(&named).await?;
            self.learn(&newest);
        }
        let topic = newest.topics.first().ok_or(ErrorCode::LeaderNotAvailable)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        ApiError::check(topic.error_code, None)?;
        let [partition] = &topic.partitions[..] else {
            return Err(StoreError::Partitions(topic.partitions.len()));
        };
        let address = addresses(&newest, |id| id == partition.leader_id).pop();
        let address = address.ok_or(ErrorCode::LeaderNotAvailable)?;
        Ok(Some(Leader { address, epoch: partition.leader_epoch, topic_id: topic.topic_id }))
    }

    /// Asks `sources` and returns the response with the highest leader epoch. If too few respond, it takes
    /// the best of those that do.
    async fn newest_metadata(&self, sources: &MetadataSources) -> Result<MetadataResponse, StoreError> {
        let (sender, mut results) = mpsc::channel(sources.addresses.len().max(1));
        for address in &sources.addresses {
            let broker = self.broker(address, Purpose::Metadata);
            let request = MetadataRequest {
                topics: Some(vec![MetadataRequestTopic {
                    name: Some(self.topic.clone()),
                    ..Default::default()
                }]),
                allow_auto_topic_creation: false,
                ..MetadataRequest::default()
            };
            let sender = sender.clone();
            // Ask in a task, so that a slow broker's connection is still opened after enough others have
            // responded.
            tasks::spawn(Box::pin(async move {
                let asking =
                    async { broker.any_broker().await?.call_within(&request, METADATA_TIMEOUT).await };
                if let Ok(result) = timeout(broker.options().connect_timeout + METADATA_TIMEOUT, asking).await
                {
                    drop(sender.send(result).await);
                }
            }));
        }
        drop(sender);
        let mut responses = Vec::new();
        let mut failure = StoreError::from(ErrorCode::RequestTimedOut);
        while responses.len() < sources.needed
            && let Some(result) = results.recv().await
        {
            match result {
                Ok(response) => responses.push(response),
                Err(ClientError::NoBroker { last }) => failure = (*last).into(),
                Err(error) => failure = error.into(),
            }
        }
        let epoch =
            |response: &MetadataResponse| Some(response.topics.first()?.partitions.first()?.leader_epoch);
        responses.into_iter().max_by_key(epoch).ok_or_else(|| {
            let mut known = self.known.lock();
            let others = self.bootstrap.iter().filter(|address| !known.brokers.contains(address));
            known.sources = MetadataSources {
                addresses: known.brokers.iter().chain(others).cloned().collect(),
                needed: 1,
            };
            failure
        })
    }

    /// Remembers a Metadata response, and returns the brokers to ask next: the replicas, or all brokers if
    /// there is no topic.
    fn learn(&self, metadata: &MetadataResponse) -> MetadataSources {
        let partition = metadata.topics.first().and_then(|topic| topic.partitions.first());
        let replicas = partition.map(|partition| partition.replica_nodes.as_slice()).unwrap_or_default();
        let brokers = addresses(metadata, |_| true);
        let running = addresses(metadata, |id| replicas.contains(&id));
        let sources = if running.is_empty() {
            MetadataSources { addresses: brokers.clone(), needed: brokers.len() }
        } else {
            MetadataSources { addresses: running, needed: replicas.len() / 2 + 1 }
        };
        self.connections.lock().retain(|(address, _), _| brokers.contains(address));
        *self.known.lock() =
            Known { sources: sources.clone(), brokers, cluster_id: metadata.cluster_id.clone() };
        sources
    }

    /// Runs `work`, unless `leader` is replaced first. A paused broker keeps its connections open and never
    /// responds.
    pub(super) async fn while_leading<T>(
        &self,
        leader: &Leader,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        tokio::select! {
            biased;
            result = work => result,
            () = Box::pin(self.until_replaced(leader)) => Err(ErrorCode::NotLeaderOrFollower.into()),
        }
    }

    async fn until_replaced(&self, leader: &Leader) {
        loop {
            sleep(LEADER_CHECK_INTERVAL).await;
            if self.locate().await.is_ok_and(|current| current.as_ref() != Some(leader)) {
                return;
            }
        }
    }

    pub(super) async fn offset(&self, leader: &Leader, bound: Bound) -> Result<i64, StoreError> {
        let partition = ListOffsetsPartition {
            partition_index: 0,
            current_leader_epoch: leader.epoch,
            timestamp: bound as i64,
        };
        let topics = vec![ListOffsetsTopic { name: self.topic.clone(), partitions: vec![partition] }];
        let request = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics, timeout_ms: 5_000 };
        let response = self.connection(leader, Purpose::Read).await?.call(&request).await?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or(ErrorCode::NetworkException)?;
        ApiError::check(partition.error_code, None)?;
        Ok(partition.offset)
    }

    /// Fetches the batches from `offset` on, and the high watermark.
    pub(super) async fn fetch(&self, leader: &Leader, offset: i64) -> Result<(Bytes, i64), StoreError> {
        let partition = FetchPartition {
            current_leader_epoch: leader.epoch,
            fetch_offset: offset,
            partition_max_bytes: FETCH_BYTES_MAX,
            ..FetchPartition::default()
        };
        let topic =
            FetchTopic { topic: self.topic.clone(), topic_id: leader.topic_id, partitions: vec![partition] };
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            session_epoch: -1,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let response = self.call(leader, Purpose::Read, &request).await?;
        ApiError::check(response.error_code, None)?;
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        // A fetch that exceeds a quota gets no partitions.
        let partition = partition.ok_or(ErrorCode::ThrottlingQuotaExceeded)?;
        ApiError::check(partition.error_code, None)?;
        let batches = partition.records.as_ref().and_then(Records::as_bytes).cloned().unwrap_or_default();
        Ok((batches, partition.high_watermark))
    }

    /// Sends a batch with `acks=all`, and returns its offset. If another batch was made for the same offset
    /// and came first, the broker either takes this one for a duplicate and returns that batch's offset, or
    /// refuses it, which returns `None`.
    pub(super) async fn append(&self, leader: &Leader, batch: Bytes) -> Result<Option<i64>, StoreError> {
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(Records::from(batch)) }];
        let topic_data =
            vec![TopicProduceData { name: self.topic.clone(), topic_id: leader.topic_id, partition_data }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data,
            ..Default::default()
        };
        let response = self.call(leader, Purpose::Write, &request).await?;
        let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let partition = partition.ok_or(ErrorCode::NetworkException)?;
        match ApiError::check(partition.error_code, partition.error_message.as_deref()) {
            Ok(()) => Ok(Some(partition.base_offset)),
            Err(ApiError {
                code:
                    ErrorCode::OutOfOrderSequenceNumber
                    | ErrorCode::DuplicateSequenceNumber
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::ProducerFenced,
                ..
            }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a request about the highest schema ids, which the cluster remembers (see `id_reservations`). It
    /// may wait for the controller.
    pub(super) async fn call_about_ids<R: ApiRequest>(
        &self,
        broker: &NodeAddress,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        Box::pin(self.broker(broker, Purpose::Ids).any_broker()).await?.call(request).await
    }

    /// Sends a Fetch or Produce request, in a version that names the topic if its id is unknown.
    async fn call<R: ApiRequest>(
        &self,
        leader: &Leader,
        purpose: Purpose,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(leader, purpose).await?;
        let version =
            connection.newest(R::KEY, if leader.topic_id.is_zero() { BY_NAME_MAX } else { i16::MAX })?;
        connection.start(request, version, self.options.request_timeout).await?.wait().await
    }

    async fn connection(&self, leader: &Leader, purpose: Purpose) -> Result<Connection, ClientError> {
        Box::pin(self.broker(&leader.address, purpose).any_broker()).await
    }

    fn broker(&self, address: &NodeAddress, purpose: Purpose) -> Cluster {
        let mut connections = self.connections.lock();
        let entry = connections.entry((address.clone(), purpose));
        entry.or_insert_with(|| Cluster::new(vec![address.clone()], self.options.clone())).clone()
    }
}

/// The addresses of the running brokers whose id is wanted, by ascending id.
fn addresses(metadata: &MetadataResponse, is_wanted: impl Fn(i32) -> bool) -> Vec<NodeAddress> {
    let mut brokers: Vec<_> = metadata.brokers.iter().filter(|broker| is_wanted(broker.node_id)).collect();
    brokers.sort_unstable_by_key(|broker| broker.node_id);
    brokers.into_iter().filter_map(|broker| NodeAddress::from_wire(&broker.host, broker.port)).collect()
}
