//! Members that send ShareFetch and ShareAcknowledge to a broker with real logs.

use std::time::Duration;

use bytes::Bytes;
use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin};
use klamm_coordinator::share::ShareKey;
use klamm_metadata::{ConfigResource, DEAD_LETTERS_LEVEL, MetadataRecord, SHARE_VERSION};
use klamm_protocol::Payload;
use klamm_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use klamm_protocol::messages::share_fetch_response::PartitionData;
use klamm_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge_request};
use klamm_record::Batches;
use tokio::task::JoinHandle;

use super::*;
use crate::dispatch::context::ConnectionId;
use crate::dispatch::table::{Handler as _, Response};
use crate::fixtures::broker::{TestBroker, batch, context, outcome};
use crate::fixtures::cluster::{setting, topic_id};
use crate::fixtures::share_store::Calls;

#[path = "delivery_test.rs"]
mod delivery;
#[path = "sessions_test.rs"]
mod session_rules;
#[path = "state_test.rs"]
mod state;
#[path = "tiered_test.rs"]
mod tiered;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// Longer than a test waits for a response.
const LONG_WAIT_MS: i32 = 120_000;

/// Group `g` on topic `t`. Its state of partitions 0 and 1 begins at offset 0.
struct Queue {
    test: TestBroker,
    shares: Arc<Shares>,
}

fn share_key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic_id: topic_id(1), partition: PartitionId(partition) }
}

impl Queue {
    async fn new() -> Self {
        Self::started_with(&[]).await
    }

    async fn started_with(settings: &[(&str, &str)]) -> Self {
        Self::on(TestBroker::started_with(settings).await).await
    }

    async fn on(test: TestBroker) -> Self {
        let level =
            MetadataRecord::FeatureLevelSet { name: SHARE_VERSION.to_owned(), level: DEAD_LETTERS_LEVEL };
        test.learn(&[level]).await;
        for partition in [0, 1] {
            test.share_store.initialize(share_key(partition), 1, Some(Offset::ZERO));
        }
        Self { shares: Shares::new(&test.plane, test.share_partitions.clone()), test }
    }

    /// A member with a connection of its own.
    fn member(&self, number: u64) -> Member {
        let context = RequestContext { connection: ConnectionId(number), ..context::<ShareFetchRequest>(2) };
        Member { shares: Arc::clone(&self.shares), id: format!("m{number}"), context, epoch: 0 }
    }

    /// A member whose session is open and may acquire records of partition 0, which must have none available.
    async fn idle_member(&self, number: u64) -> Member {
        let mut member = self.member(number);
        assert_eq!(member.send(ShareFetchRequest { max_wait_ms: 20, ..fetch() }).await.acquired(), []);
        member
    }

    async fn set(&self, name: &str, value: &str) {
        self.test.learn(&[setting(ConfigResource::Group("g".to_owned()), name, value)]).await;
    }

    async fn produce(&self, records: usize) {
        self.append(0, batch(&vec!["v"; records])).await;
    }

    async fn append(&self, partition: i32, records: Bytes) {
        let options = AppendOptions {
            acks: Acks::All,
            timeout: Duration::from_secs(10),
            leader_epoch: None,
            origin: AppendOrigin::Internal,
            first_sequence: None,
        };
        self.test.partition(partition).append(records, &options).done().await.unwrap();
    }

    fn stored_start(&self) -> Option<i64> {
        self.test.share_store.states.lock()[&share_key(0)].start_offset.map(|offset| offset.0)
    }

    fn set_calls(&self, calls: Calls) {
        self.test.share_store.calls.send_replace(calls);
    }

    fn loaded(&self) -> usize {
        let overview = self.test.share_partitions.overview(0);
        overview.loading + overview.active
    }
}

async fn until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), waiting).await.expect("the condition holds in time");
}

/// Waits for records of partition 0.
fn fetch() -> ShareFetchRequest {
    fetch_from(&[0])
}

fn fetch_from(partitions: &[i32]) -> ShareFetchRequest {
    let partitions =
        partitions.iter().map(|&partition_index| FetchPartition { partition_index, ..Default::default() });
    ShareFetchRequest {
        max_wait_ms: LONG_WAIT_MS,
        min_bytes: 1,
        max_records: 500,
        batch_size: 500,
        topics: vec![FetchTopic { topic_id: topic_id(1).into(), partitions: partitions.collect() }],
        ..ShareFetchRequest::default()
    }
}

fn without_wait() -> ShareFetchRequest {
    ShareFetchRequest { max_wait_ms: 0, ..fetch() }
}

/// Adds acknowledgements to the first partition of a request.
fn with_acks(mut request: ShareFetchRequest, ranges: &[(i64, i64, i8)]) -> ShareFetchRequest {
    let ranges = ranges.iter().map(|&(first_offset, last_offset, code)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: vec![code],
    });
    request.topics[0].partitions[0].acknowledgement_batches.extend(ranges);
    request
}

struct Member {
    shares: Arc<Shares>,
    id: String,
    context: RequestContext,
    /// Of its next request.
    epoch: i32,
}

/// A response to ShareFetch, with the base offsets of each partition's batches.
struct Fetched {
    code: ErrorCode,
    lock_timeout_ms: i32,
    partitions: Vec<(PartitionData, Vec<i64>)>,
    /// The records that are in memory and not in files.
    copied: Vec<i64>,
}

impl Member {
    /// Hands the request to the broker before it returns.
    fn start(&mut self, request: ShareFetchRequest) -> JoinHandle<Fetched> {
        let request = ShareFetchRequest {
            group_id: Some("g".to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            ..request
        };
        self.epoch += 1;
        let pending = ShareFetchHandler(Arc::clone(&self.shares)).handle(self.context.clone(), request);
        tokio::spawn(async move { Fetched::new(outcome(pending).await) })
    }

    async fn send(&mut self, request: ShareFetchRequest) -> Fetched {
        self.start(request).await.unwrap()
    }

    /// The acquired ranges of a fetch that waits for records.
    async fn take(&mut self) -> Vec<(i64, i64, i16)> {
        self.send(fetch()).await.acquired()
    }

    /// Sends ShareAcknowledge for a range of partition 0. The result is the first error code.
    fn acknowledge(&mut self, first_offset: i64, last_offset: i64, code: i8) -> JoinHandle<ErrorCode> {
        use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
        let range = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![code] };
        let partitions =
            vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![range] }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("g".to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: code == RENEW,
            topics: vec![AcknowledgeTopic { topic_id: topic_id(1).into(), partitions }],
        };
        self.epoch += 1;
        let pending = ShareAcknowledgeHandler(Arc::clone(&self.shares)).handle(self.context.clone(), request);
        tokio::spawn(async move {
            let Response::Message(response) = outcome(pending).await else { panic!("there is a response") };
            let code = response
                .responses
                .first()
                .map_or(response.error_code, |topic| topic.partitions[0].error_code);
            ErrorCode::from_code(code).unwrap()
        })
    }

    async fn confirm(&mut self, first: i64, last: i64, code: i8) {
        assert_eq!(self.acknowledge(first, last, code).await.unwrap(), ErrorCode::None);
    }

    fn disconnect(&self) {
        self.context.connection_end.end();
    }
}

fn record_offsets(batches: &[u8]) -> Vec<i64> {
    let mut offsets = Vec::new();
    for batch in Batches::new(batches).map(Result::unwrap) {
        batch.verify_crc().unwrap();
        let mut records = batch.records(0).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            offsets.push(record.offset.0);
        }
    }
    offsets
}

impl Fetched {
    fn new(response: Response<klamm_protocol::messages::ShareFetchResponse>) -> Self {
        let (response, files) = match response {
            Response::Message(response) => (response, crate::FilePayloads::default()),
            Response::WithFiles(response, files) => (response, files),
            Response::WithItems(..) | Response::NotExpected | Response::CloseConnection => {
                panic!("there is a response")
            }
        };
        let mut copied = Vec::new();
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions).map(|data| {
            let bytes = data.records.parts().iter().flat_map(|part| match part {
                Payload::External(external) => files.get(external.token).unwrap().to_vec().unwrap(),
                Payload::Bytes(bytes) => {
                    copied.extend(record_offsets(bytes));
                    bytes.to_vec()
                }
            });
            let bytes: Vec<u8> = bytes.collect();
            let offsets = Batches::new(&bytes).map(|batch| batch.unwrap().base_offset().0).collect();
            (data, offsets)
        });
        Self {
            code: ErrorCode::from_code(response.error_code).unwrap(),
            lock_timeout_ms: response.acquisition_lock_timeout_ms,
            partitions: partitions.collect(),
            copied,
        }
    }

    /// First offset, last offset and delivery count of the ranges of all partitions. There must be no error.
    fn acquired(&self) -> Vec<(i64, i64, i16)> {
        assert_eq!(self.code, ErrorCode::None);
        assert!(
            self.codes().iter().all(|(_, code, of_acks)| [*code, *of_acks] == [ErrorCode::None; 2]),
            "{:?}",
            self.codes()
        );
        let ranges = self.partitions.iter().flat_map(|(data, _)| &data.acquired_records);
        ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
    }

    /// The batches of a response that copies no records.
    fn batches(&self) -> Vec<i64> {
        assert!(self.copied.is_empty(), "{:?}", self.copied);
        self.partitions.iter().flat_map(|(_, offsets)| offsets.clone()).collect()
    }

    /// Each partition with the codes of its fetch and of its acknowledgements.
    fn codes(&self) -> Vec<(i32, ErrorCode, ErrorCode)> {
        let code = |code| ErrorCode::from_code(code).unwrap();
        let partitions = self.partitions.iter();
        partitions
            .map(|(data, _)| (data.partition_index, code(data.error_code), code(data.acknowledge_error_code)))
            .collect()
    }
}
