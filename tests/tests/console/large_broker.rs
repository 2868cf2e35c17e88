//! A mock of a large cluster that needs no disk, counts the requests that it gets, and can hold them back.
//!
//! Every partition has the offsets 10 to 29, and every commit is at 5. The last partition of `wide` has no leader, and
//! requests by timestamp fail. The topic `compacted` has its 20 records after a gap of a billion offsets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::NodeAddress;
use klamm_protocol::messages::api_versions_response::ApiVersion;
use klamm_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use klamm_protocol::messages::describe_groups_response::DescribedGroup;
use klamm_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use klamm_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use klamm_protocol::messages::list_groups_response::ListedGroup;
use klamm_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use klamm_protocol::messages::{
    ApiVersionsResponse, DescribeClusterResponse, DescribeConfigsResponse, DescribeGroupsResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, FetchRequest, FetchResponse, FindCoordinatorResponse,
    ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use klamm_protocol::{
    ApiKey, Budget, ErrorCode, Reader, Request, RequestHead, Response, Writer, encode_response_header,
};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{Offset, Timestamp};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;

use super::large_access;
use super::scale::{WIDE_PARTITIONS, groups, partition_count, topics, topics_of_group, value};

const SERVED: [(ApiKey, i16); 15] = [
    (ApiKey::ApiVersions, 4),
    (ApiKey::Metadata, 12),
    (ApiKey::Fetch, 12),
    (ApiKey::ListOffsets, 9),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::ListGroups, 5),
    (ApiKey::DescribeGroups, 5),
    (ApiKey::DescribeCluster, 2),
    (ApiKey::DescribeConfigs, 4),
    (ApiKey::DescribeLogDirs, 4),
    (ApiKey::DescribeAcls, 3),
    (ApiKey::DescribeClientQuotas, 1),
    (ApiKey::DescribeUserScramCredentials, 0),
    (ApiKey::DescribeTopicPartitions, 0),
];
const LOG_START: i64 = 10;
const RECORDS: i64 = 20;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestCounts {
    /// Metadata requests for all topics.
    pub(crate) full_metadata: u64,
    /// DescribeTopicPartitions requests that start with the first topic.
    pub(crate) topic_listings: u64,
    /// OffsetFetch requests for all offsets of the group `all`.
    pub(crate) full_offset_fetch: u64,
    /// The most partitions in a request for records, offsets, sizes or a page of topics.
    pub(crate) partitions_max: usize,
    pub(crate) held: u64,
    /// How long the last held request had waited when its connection was closed.
    pub(crate) abandoned_after: Option<Duration>,
}

pub(crate) struct LargeBroker {
    pub(crate) endpoint: NodeAddress,
    pub(crate) counts: Mutex<RequestCounts>,
    is_held: watch::Sender<fn(&Request) -> bool>,
}

impl LargeBroker {
    pub(crate) async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let is_held = watch::Sender::<fn(&Request) -> bool>::new(|_| false);
        let broker = Arc::new(Self { endpoint, counts: Mutex::default(), is_held });
        let serving = Arc::clone(&broker);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&serving).serve(stream));
            }
        });
        broker
    }

    /// Holds back the responses to these requests, and releases all others.
    pub(crate) fn hold(&self, is_held: fn(&Request) -> bool) {
        self.is_held.send_replace(is_held);
    }

    /// Waits until a request is not held, or its connection is closed.
    async fn wait_for_release(&self, request: &Request, stream: &TcpStream) {
        let (mut is_held, start) = (self.is_held.subscribe(), Instant::now());
        if !is_held.borrow()(request) {
            return;
        }
        self.counts.lock().held += 1;
        let released = async { is_held.wait_for(|is_held| !is_held(request)).await.is_ok() };
        let closed = async { stream.peek(&mut [0]).await.unwrap_or(0) == 0 };
        tokio::select! {
            _ = released => {}
            true = closed => self.counts.lock().abandoned_after = Some(start.elapsed()),
        }
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;
            let frame = Bytes::from(frame);
            let (head, request) = {
                let mut reader = Reader::shared(&frame, Budget::for_request(frame.len()));
                let head = RequestHead::decode(&mut reader).unwrap();
                let request = Request::decode(head.key, head.version, reader).unwrap();
                (head, request)
            };
            self.wait_for_release(&request, &stream).await;
            let response = self.respond(request);
            let mut writer = Writer::framed();
            encode_response_header(head.key, head.version, head.correlation_id, &mut writer).unwrap();
            response.encode(head.version, &mut writer).unwrap();
            stream.write_all(&writer.finish().unwrap().into_bytes().unwrap()).await?;
        }
    }

    fn respond(&self, request: Request) -> Response {
        match request {
            Request::ApiVersions(_) => {
                let api_keys = SERVED.map(|(key, max_version)| ApiVersion {
                    api_key: key.code(),
                    min_version: key.versions().min(),
                    max_version,
                });
                ApiVersionsResponse { api_keys: api_keys.into(), ..Default::default() }.into()
            }
            Request::Metadata(request) => self.metadata(&request).into(),
            Request::DescribeTopicPartitions(request) => self.describe_topics(&request).into(),
            Request::DescribeLogDirs(request) => self.describe_log_dirs(request).into(),
            Request::Fetch(request) => self.fetch(&request).into(),
            Request::ListOffsets(request) => self.list_offsets(&request).into(),
            Request::OffsetFetch(request) => self.offset_fetch(&request).into(),
            Request::FindCoordinator(_) => {
                FindCoordinatorResponse { node_id: 1, ..Default::default() }.into()
            }
            Request::ListGroups(_) => {
                let groups = groups().map(|group_id| ListedGroup { group_id, ..Default::default() });
                ListGroupsResponse { groups: groups.collect(), ..Default::default() }.into()
            }
            Request::DescribeGroups(_) => {
                DescribeGroupsResponse { groups: vec![DescribedGroup::default()], ..Default::default() }
                    .into()
            }
            Request::DescribeCluster(_) => {
                let brokers = vec![DescribeClusterBroker { broker_id: 1, ..Default::default() }];
                DescribeClusterResponse {
                    brokers,
                    cluster_authorized_operations: i32::MAX,
                    ..Default::default()
                }
                .into()
            }
            Request::DescribeConfigs(_) => DescribeConfigsResponse::default().into(),
            Request::DescribeAcls(_) => large_access::acls().into(),
            Request::DescribeClientQuotas(_) => large_access::quotas().into(),
            Request::DescribeUserScramCredentials(_) => large_access::users().into(),
            other => panic!("not served: {other:?}"),
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        self.counts.lock().full_metadata += u64::from(request.topics.is_none());
        let names: Vec<String> = match &request.topics {
            Some(wanted) => wanted.iter().filter_map(|topic| topic.name.clone()).collect(),
            None => topics().collect(),
        };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: leader(partition_index),
            replica_nodes: vec![1],
            isr_nodes: vec![1],
            ..Default::default()
        };
        let topics = names.into_iter().map(|name| MetadataResponseTopic {
            error_code: if name == "missing" { ErrorCode::UnknownTopicOrPartition.code() } else { 0 },
            partitions: (0..partition_count(&name)).map(partition).collect(),
            name: Some(name),
            ..Default::default()
        });
        let NodeAddress { host, port } = self.endpoint.clone();
        let brokers = vec![MetadataResponseBroker { node_id: 1, host, port: port.into(), rack: None }];
        MetadataResponse { brokers, topics: topics.collect(), ..Default::default() }
    }

    fn describe_topics(&self, request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
        self.counts.lock().topic_listings += u64::from(request.cursor.is_none());
        let (from, mut first) = request
            .cursor
            .as_ref()
            .map_or(("", 0), |cursor| (cursor.topic_name.as_str(), cursor.partition_index));
        let mut room = request.response_partition_limit;
        self.count_partitions(room as usize);
        let partition = |partition_index| DescribeTopicPartitionsResponsePartition {
            partition_index,
            leader_id: leader(partition_index),
            replica_nodes: vec![1],
            isr_nodes: vec![1],
            ..Default::default()
        };
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in topics().skip_while(|name| name.as_str() < from) {
            let end = partition_count(&name).min(first + room);
            if end > first {
                let (name, partitions) = (Some(name.clone()), (first..end).map(partition).collect());
                response.topics.push(DescribeTopicPartitionsResponseTopic {
                    name,
                    partitions,
                    ..Default::default()
                });
            }
            if end < partition_count(&name) {
                response.next_cursor = Some(Cursor { topic_name: name, partition_index: end });
                break;
            }
            (room, first) = (room - (end - first), 0);
        }
        response
    }

    /// Every partition has 1 KiB.
    fn describe_log_dirs(&self, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
        let wanted = request.topics.expect("a request for all partitions is too large");
        self.count_partitions(wanted.iter().map(|topic| topic.partitions.len()).sum());
        let partition = |partition_index| DescribeLogDirsPartition {
            partition_index,
            partition_size: 1024,
            ..Default::default()
        };
        let topics = wanted.into_iter().map(|topic| DescribeLogDirsTopic {
            name: topic.topic,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        });
        let dir = DescribeLogDirsResult {
            log_dir: "data".to_owned(),
            topics: topics.collect(),
            ..Default::default()
        };
        DescribeLogDirsResponse { results: vec![dir], ..Default::default() }
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        self.count_partitions(request.topics.iter().map(|topic| topic.partitions.len()).sum());
        let responses = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| PartitionData {
                partition_index: wanted.partition,
                high_watermark: log_end(&topic.topic),
                records: Some(batch(wanted.fetch_offset, log_end(&topic.topic)).into()),
                ..Default::default()
            });
            FetchableTopicResponse {
                topic: topic.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        FetchResponse { responses: responses.collect(), ..Default::default() }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        self.count_partitions(request.topics.iter().map(|topic| topic.partitions.len()).sum());
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| ListOffsetsPartitionResponse {
                partition_index: wanted.partition_index,
                error_code: if wanted.timestamp >= 0 { ErrorCode::UnknownServerError.code() } else { 0 },
                offset: if wanted.timestamp == -1 { log_end(&topic.name) } else { LOG_START },
                ..Default::default()
            });
            ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
    }

    fn offset_fetch(&self, request: &OffsetFetchRequest) -> OffsetFetchResponse {
        self.counts.lock().full_offset_fetch +=
            u64::from(request.group_id == "all" && request.topics.is_none());
        let names = match &request.topics {
            Some(wanted) => wanted.iter().map(|topic| topic.name.clone()).collect(),
            None => topics_of_group(&request.group_id),
        };
        let partition = |partition_index| OffsetFetchResponsePartition {
            partition_index,
            committed_offset: 5,
            ..Default::default()
        };
        let topics = names.into_iter().map(|name| OffsetFetchResponseTopic {
            partitions: (0..partition_count(&name)).map(partition).collect(),
            name,
        });
        OffsetFetchResponse { topics: topics.collect(), ..Default::default() }
    }

    fn count_partitions(&self, partitions: usize) {
        let mut counts = self.counts.lock();
        counts.partitions_max = counts.partitions_max.max(partitions);
    }
}

fn leader(partition: i32) -> i32 {
    if partition == WIDE_PARTITIONS - 1 { -1 } else { 1 }
}

fn log_end(topic: &str) -> i64 {
    if topic == "compacted" { 1_000_000_000 } else { LOG_START + RECORDS }
}

/// The records from an offset to the end of the log.
fn batch(from: i64, end: i64) -> Bytes {
    let first = from.max(end - RECORDS);
    if first >= end {
        return Bytes::new();
    }
    let (mut builder, value) = (BatchBuilder::new(Compression::NONE).base_offset(Offset(first)), value());
    for offset in first..end {
        builder.append(&NewRecord::new(Timestamp(offset), Some(&value), Some(&value))).unwrap();
    }
    builder.build().unwrap().into()
}
