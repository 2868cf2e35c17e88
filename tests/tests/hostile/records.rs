//! Well-formed requests for records with impossible content.

use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use klamm_protocol::messages::{
    DeleteRecordsRequest, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, ProduceResponse,
};
use klamm_protocol::{ApiKey, ApiRequest, ErrorCode, Uuid, Writer};
use tokio::time::Instant;

use crate::hostile::bed::{Bed, batch, fetch, produce};

/// The last versions that identify topics by name.
const PRODUCE: i16 = 12;
const FETCH: i16 = 12;

pub(crate) async fn send_all(bed: &mut Bed) {
    unknown_topic_ids(bed).await;
    unknown_partitions(bed).await;
    too_many_elements(bed).await;
    empty_requests(bed).await;
    invalid_acks_and_timeouts(bed).await;
    fetch_limits(bed).await;
    invalid_offsets_and_sessions(bed).await;
    unknown_leader_epochs(bed).await;
    replica_fetches(bed).await;
    records_without_keys(bed).await;
    deleted_offsets(bed).await;
    former_leader_epochs(bed).await;
}

fn produce_codes(answer: &ProduceResponse) -> Vec<i16> {
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.map(|partition| partition.error_code).collect()
}

fn fetch_codes(answer: &FetchResponse) -> Vec<i16> {
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.error_code).collect()
}

async fn unknown_topic_ids(bed: &mut Bed) {
    let mut unknown = bed.topic_id;
    unknown.0[15] ^= 1;
    for id in [unknown, Uuid::ZERO] {
        let mut request = produce("", 0, batch(None, b"v"));
        request.topic_data[0].topic_id = id;
        let answer = bed.answered("unknown topic id, Produce", 13, &request).await;
        bed.expect("unknown topic id, Produce", &produce_codes(&answer), ErrorCode::UnknownTopicId);
        let mut request = fetch("", 0, 0);
        request.topics[0].topic_id = id;
        let answer = bed.answered("unknown topic id, Fetch", 17, &request).await;
        bed.expect("unknown topic id, Fetch", &fetch_codes(&answer), ErrorCode::UnknownTopicId);
    }
    let topic = MetadataRequestTopic { topic_id: unknown, name: None };
    let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
    let answer = bed.answered("unknown topic id, Metadata", 12, &request).await;
    let codes: Vec<_> = answer.topics.iter().map(|topic| topic.error_code).collect();
    bed.expect("unknown topic id, Metadata", &codes, ErrorCode::UnknownTopicId);
}

async fn unknown_partitions(bed: &mut Bed) {
    for partition in [-1, 1, i32::MAX, i32::MIN] {
        let request = produce("t", partition, batch(None, b"v"));
        let answer = bed.answered("unknown partition, Produce", PRODUCE, &request).await;
        bed.expect("unknown partition, Produce", &produce_codes(&answer), ErrorCode::UnknownTopicOrPartition);
        let answer = bed.answered("unknown partition, Fetch", FETCH, &fetch("t", partition, 0)).await;
        bed.expect("unknown partition, Fetch", &fetch_codes(&answer), ErrorCode::UnknownTopicOrPartition);
        let answer = bed.answered("unknown partition, ListOffsets", 7, &list_offsets(&[partition], -1)).await;
        let codes: Vec<_> =
            answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
        bed.expect("unknown partition, ListOffsets", &codes, ErrorCode::UnknownTopicOrPartition);
        let answer = bed.answered("unknown partition, OffsetForLeaderEpoch", 4, &epochs(partition, -1)).await;
        let codes: Vec<_> =
            answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
        bed.expect("unknown partition, OffsetForLeaderEpoch", &codes, ErrorCode::UnknownTopicOrPartition);
    }
    let answer = bed.answered("the same partition twice, ListOffsets", 7, &list_offsets(&[0, 0], -1)).await;
    let codes: Vec<_> = answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    bed.expect("the same partition twice, ListOffsets", &codes, ErrorCode::InvalidRequest);
    let mut twice = fetch("t", 0, 0);
    let again = twice.topics[0].partitions[0].clone();
    twice.topics[0].partitions.push(again);
    let answer = bed.answered("the same partition twice, Fetch", FETCH, &twice).await;
    bed.expect("the same partition twice, Fetch", &fetch_codes(&answer), ErrorCode::None);
}

/// They must be rejected before they are decoded completely: a request of some megabytes must not use hundreds of
/// them.
async fn too_many_elements(bed: &mut Bed) {
    const MANY: usize = 1_000_000;
    let topic = MetadataRequestTopic { name: Some("t".to_owned()), ..MetadataRequestTopic::default() };
    let request = MetadataRequest { topics: Some(vec![topic; MANY]), ..MetadataRequest::default() };
    bed.rejected("a million topics, Metadata", ApiKey::Metadata, 9, &body(&request, 9)).await;
    let mut request = fetch("t", 0, 0);
    let partition = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = vec![partition; MANY];
    bed.rejected("a million partitions, Fetch", ApiKey::Fetch, FETCH, &body(&request, FETCH)).await;
    let mut request = produce("t", 0, Bytes::new());
    let partition = request.topic_data[0].partition_data[0].clone();
    request.topic_data[0].partition_data = vec![partition; MANY];
    bed.rejected("a million partitions, Produce", ApiKey::Produce, PRODUCE, &body(&request, PRODUCE)).await;
    let request = list_offsets(&vec![0; MANY], -1);
    bed.rejected("a million partitions, ListOffsets", ApiKey::ListOffsets, 7, &body(&request, 7)).await;
}

fn body<R: ApiRequest>(request: &R, version: i16) -> Vec<u8> {
    let mut writer = Writer::new();
    request.encode_into(version, &mut writer).unwrap();
    writer.finish().unwrap().into_bytes().unwrap().to_vec()
}

fn list_offsets(partitions: &[i32], timestamp: i64) -> ListOffsetsRequest {
    let partition = |partition_index: &i32| ListOffsetsPartition {
        partition_index: *partition_index,
        timestamp,
        ..ListOffsetsPartition::default()
    };
    let partitions = partitions.iter().map(partition).collect();
    let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
}

fn epochs(partition: i32, current_leader_epoch: i32) -> OffsetForLeaderEpochRequest {
    let partition = OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch: 0 };
    let topics = vec![OffsetForLeaderTopic { topic: "t".to_owned(), partitions: vec![partition] }];
    OffsetForLeaderEpochRequest { replica_id: -1, topics }
}

async fn empty_requests(bed: &mut Bed) {
    let request = ProduceRequest { topic_data: Vec::new(), ..produce("t", 0, batch(None, b"v")) };
    let answer = bed.answered("no topics, Produce", PRODUCE, &request).await;
    bed.expect_that("no topics, Produce", answer.responses.is_empty(), || format!("{answer:?}"));
    let request = FetchRequest { topics: Vec::new(), ..fetch("t", 0, 0) };
    let answer = bed.answered("no topics, Fetch", FETCH, &request).await;
    bed.expect_that("no topics, Fetch", answer.responses.is_empty(), || format!("{answer:?}"));
    let mut request = fetch("t", 0, 0);
    request.topics[0].partitions.clear();
    let answer = bed.answered("no partitions, Fetch", FETCH, &request).await;
    bed.expect_that("no partitions, Fetch", fetch_codes(&answer).is_empty(), || format!("{answer:?}"));
    let answer = bed.answered("no partitions, ListOffsets", 7, &list_offsets(&[], -1)).await;
    bed.expect_that(
        "no partitions, ListOffsets",
        answer.topics.iter().all(|topic| topic.partitions.is_empty()),
        || format!("{answer:?}"),
    );
}

async fn invalid_acks_and_timeouts(bed: &mut Bed) {
    for acks in [2, -2, i16::MAX, i16::MIN] {
        let request = ProduceRequest { acks, ..produce("t", 0, batch(None, b"v")) };
        let answer = bed.answered("acks of Produce", PRODUCE, &request).await;
        bed.expect("acks of Produce", &produce_codes(&answer), ErrorCode::InvalidRequiredAcks);
    }
    for timeout_ms in [-1, i32::MIN, i32::MAX] {
        let request = ProduceRequest { timeout_ms, ..produce("t", 0, batch(None, b"v")) };
        let answer = bed.answered("timeout of Produce", PRODUCE, &request).await;
        // Without any time, the disk may be too slow.
        let in_time = [ErrorCode::None.code(), ErrorCode::RequestTimedOut.code()];
        let allowed = if timeout_ms < 0 { &in_time[..] } else { &in_time[..1] };
        let codes = produce_codes(&answer);
        bed.expect_that("timeout of Produce", codes.len() == 1 && allowed.contains(&codes[0]), || {
            format!("{codes:?}")
        });
    }
}

async fn fetch_limits(bed: &mut Bed) {
    for max_bytes in [0, -1, i32::MIN, i32::MAX] {
        let mut request = FetchRequest { max_bytes, min_bytes: -1, max_wait_ms: -1, ..fetch("t", 0, 0) };
        request.topics[0].partitions[0].partition_max_bytes = max_bytes;
        let answer = bed.answered("max bytes of Fetch", FETCH, &request).await;
        bed.expect("max bytes of Fetch", &fetch_codes(&answer), ErrorCode::None);
    }
    let request = FetchRequest { min_bytes: i32::MAX, max_wait_ms: 100, ..fetch("t", 0, 0) };
    let begin = Instant::now();
    let answer = bed.answered("min bytes of Fetch", FETCH, &request).await;
    bed.expect("min bytes of Fetch", &fetch_codes(&answer), ErrorCode::None);
    let waited = begin.elapsed();
    bed.expect_that("min bytes of Fetch", waited >= Duration::from_millis(100), || {
        format!("waited {waited:?}")
    });
    // This request waits forever; abandon it.
    let request = FetchRequest { min_bytes: i32::MAX, max_wait_ms: i32::MAX, ..fetch("t", 0, 0) };
    for _ in 0..100 {
        let mut client = bed.connect().await;
        client.send(FETCH, &request).await;
    }
    bed.assert_serves("100 abandoned Fetch requests").await;
}

async fn invalid_offsets_and_sessions(bed: &mut Bed) {
    for offset in [-1, -2, i64::MIN, i64::MAX, 1_000] {
        let answer = bed.answered("fetch offset", FETCH, &fetch("t", 0, offset)).await;
        bed.expect("fetch offset", &fetch_codes(&answer), ErrorCode::OffsetOutOfRange);
    }
    let sessions = [
        (12_345, 1, ErrorCode::FetchSessionIdNotFound),
        (-1, 1, ErrorCode::FetchSessionIdNotFound),
        (i32::MIN, i32::MAX, ErrorCode::FetchSessionIdNotFound),
    ];
    for (session_id, session_epoch, expected) in sessions {
        let request = FetchRequest { session_id, session_epoch, ..fetch("t", 0, 0) };
        let answer = bed.answered("fetch session id", FETCH, &request).await;
        bed.expect("fetch session id", &[answer.error_code], expected);
    }
    // Create a session, and then use a wrong epoch for it.
    let request = FetchRequest { session_id: 0, session_epoch: 0, ..fetch("t", 0, 0) };
    let mut client = bed.connect().await;
    client.send(FETCH, &request).await;
    let begun: FetchResponse = client.answer(FETCH).await;
    let request = FetchRequest { session_id: begun.session_id, session_epoch: 77, ..request };
    client.send(FETCH, &request).await;
    let answer: FetchResponse = client.answer(FETCH).await;
    bed.expect("fetch session epoch", &[answer.error_code], ErrorCode::InvalidFetchSessionEpoch);
    bed.assert_serves("fetch session epoch").await;
}

async fn unknown_leader_epochs(bed: &mut Bed) {
    let mut request = fetch("t", 0, 0);
    request.topics[0].partitions[0].current_leader_epoch = 999;
    let answer = bed.answered("unknown leader epoch, Fetch", FETCH, &request).await;
    bed.expect("unknown leader epoch, Fetch", &fetch_codes(&answer), ErrorCode::UnknownLeaderEpoch);
    let mut request = list_offsets(&[0], -1);
    request.topics[0].partitions[0].current_leader_epoch = 999;
    let answer = bed.answered("unknown leader epoch, ListOffsets", 7, &request).await;
    let codes: Vec<_> = answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    bed.expect("unknown leader epoch, ListOffsets", &codes, ErrorCode::UnknownLeaderEpoch);
    let answer = bed.answered("unknown leader epoch, OffsetForLeaderEpoch", 4, &epochs(0, 999)).await;
    let codes: Vec<_> = answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    bed.expect("unknown leader epoch, OffsetForLeaderEpoch", &codes, ErrorCode::UnknownLeaderEpoch);
}

async fn former_leader_epochs(bed: &mut Bed) {
    // A leader that comes back leads in a new epoch.
    bed.restart().await;
    let mut request = fetch("t", 0, 1);
    request.topics[0].partitions[0].current_leader_epoch = 0;
    let answer = bed.answered("former leader epoch, Fetch", FETCH, &request).await;
    bed.expect("former leader epoch, Fetch", &fetch_codes(&answer), ErrorCode::FencedLeaderEpoch);
    let mut request = list_offsets(&[0], -1);
    request.topics[0].partitions[0].current_leader_epoch = 0;
    let answer = bed.answered("former leader epoch, ListOffsets", 7, &request).await;
    let codes: Vec<_> = answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    bed.expect("former leader epoch, ListOffsets", &codes, ErrorCode::FencedLeaderEpoch);
    let answer = bed.answered("former leader epoch, OffsetForLeaderEpoch", 4, &epochs(0, 0)).await;
    let codes: Vec<_> = answer.topics[0].partitions.iter().map(|partition| partition.error_code).collect();
    bed.expect("former leader epoch, OffsetForLeaderEpoch", &codes, ErrorCode::FencedLeaderEpoch);
}

async fn deleted_offsets(bed: &mut Bed) {
    for (offset, expected) in
        [(i64::MAX, ErrorCode::OffsetOutOfRange), (-2, ErrorCode::OffsetOutOfRange), (1, ErrorCode::None)]
    {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: "t".to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
        let answer = bed.answered("offset of DeleteRecords", 2, &request).await;
        bed.expect("offset of DeleteRecords", &[answer.topics[0].partitions[0].error_code], expected);
    }
    let answer = bed.answered("deleted fetch offset", FETCH, &fetch("t", 0, 0)).await;
    bed.expect("deleted fetch offset", &fetch_codes(&answer), ErrorCode::OffsetOutOfRange);
}

async fn replica_fetches(bed: &mut Bed) {
    let request = FetchRequest { replica_id: 1, ..fetch("t", 0, 0) };
    let answer = bed.answered("replica id, Fetch", FETCH, &request).await;
    bed.expect("replica id, Fetch", &[answer.error_code], ErrorCode::ClusterAuthorizationFailed);
    let mut request = fetch("", 0, 0);
    request.topics[0].topic_id = bed.topic_id;
    request.replica_state.replica_id = 1;
    let answer = bed.answered("replica state, Fetch", 17, &request).await;
    bed.expect("replica state, Fetch", &[answer.error_code], ErrorCode::ClusterAuthorizationFailed);
}

async fn records_without_keys(bed: &mut Bed) {
    let answer =
        bed.answered("compacted topic, no key", PRODUCE, &produce("compacted", 0, batch(None, b"v"))).await;
    bed.expect("compacted topic, no key", &produce_codes(&answer), ErrorCode::InvalidRecord);
    let answer = bed
        .answered("compacted topic, with a key", PRODUCE, &produce("compacted", 0, batch(Some(b"k"), b"v")))
        .await;
    bed.expect("compacted topic, with a key", &produce_codes(&answer), ErrorCode::None);
}
