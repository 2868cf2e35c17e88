use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin};
use klamm_record::Codec;
use klamm_tier::Fault;
use klamm_types::Offset;

use super::*;
use crate::fixtures::broker::{TestBroker, compressed, stamped};
use crate::fixtures::tiered::TieredBroker;

const LATEST: i16 = 11;

async fn append(test: &TestBroker, records: bytes::Bytes) {
    append_with(test, Acks::All, records).await;
}

async fn append_with(test: &TestBroker, acks: Acks, records: bytes::Bytes) {
    let options = AppendOptions {
        acks,
        timeout: std::time::Duration::from_secs(10),
        leader_epoch: None,
        origin: AppendOrigin::Client,
        first_sequence: None,
    };
    test.partition(0).append(records, &options).done().await.unwrap();
}

async fn bed_with_records() -> TestBroker {
    let test = TestBroker::new().await;
    append(&test, stamped(Timestamp(1000), &["a", "b", "c"])).await;
    append(&test, stamped(Timestamp(5000), &["d", "e"])).await;
    append(&test, stamped(Timestamp(3000), &["f"])).await;
    test
}

fn request(asked: &[(i32, i64)]) -> ListOffsetsRequest {
    let partition = |(partition_index, timestamp): &(i32, i64)| ListOffsetsPartition {
        partition_index: *partition_index,
        timestamp: *timestamp,
        ..ListOffsetsPartition::default()
    };
    let partitions = asked.iter().map(partition).collect();
    let topics = vec![ListOffsetsTopic { name: "t".to_owned(), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
}

async fn ask(
    test: &TestBroker,
    version: i16,
    request: ListOffsetsRequest,
) -> Vec<ListOffsetsPartitionResponse> {
    let response = test.ask(&ListOffsetsHandler::new(test.plane.clone()), version, request).await;
    let mut writer = klamm_protocol::Writer::new();
    response.encode(version, &mut writer).unwrap();
    response.topics.into_iter().flat_map(|topic| topic.partitions).collect()
}

fn code(answer: &ListOffsetsPartitionResponse) -> ErrorCode {
    ErrorCode::from_code(answer.error_code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_found_by_name_and_by_time() {
    let test = bed_with_records().await;
    let cases = [
        (-1, (6, -1, 0)),
        (-2, (0, -1, 0)),
        (-3, (4, 5001, 0)),
        (-4, (0, -1, 0)),
        (-5, (-1, -1, -1)),
        (-6, (-1, -1, -1)),
        (0, (0, 1000, 0)),
        (1001, (1, 1001, 0)),
        (1003, (3, 5000, 0)),
        (5001, (4, 5001, 0)),
        (5002, (-1, -1, -1)),
        (i64::MAX, (-1, -1, -1)),
    ];
    for (timestamp, expected) in cases {
        let answers = ask(&test, LATEST, request(&[(0, timestamp)])).await;
        let answer = &answers[0];
        assert_eq!(code(answer), ErrorCode::None);
        assert_eq!((answer.offset, answer.timestamp, answer.leader_epoch), expected, "{timestamp}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_partition_has_bounds_and_no_records() {
    let test = TestBroker::new().await;
    for (timestamp, offset) in [(-1, 0), (-2, 0), (-3, -1), (7, -1)] {
        let answers = ask(&test, LATEST, request(&[(0, timestamp)])).await;
        assert_eq!((code(&answers[0]), answers[0].offset), (ErrorCode::None, offset), "{timestamp}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_found_within_compressed_batches() {
    let test = TestBroker::new().await;
    append(&test, compressed(Codec::Zstd, &["a", "b", "c"])).await;
    let first = ask(&test, LATEST, request(&[(0, 0)])).await[0].timestamp;
    let answers = ask(&test, LATEST, request(&[(0, first + 2)])).await;
    assert_eq!((answers[0].offset, answers[0].timestamp), (2, first + 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_version_knows_its_special_timestamps() {
    let test = bed_with_records().await;
    let since = [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)];
    for version in ListOffsetsRequest::VERSIONS.iter() {
        for (timestamp, since) in since {
            let answers = ask(&test, version, request(&[(0, timestamp)])).await;
            let expected = if version >= since { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
            assert_eq!(code(&answers[0]), expected, "{timestamp} in {version}");
        }
        for timestamp in [-7, i64::MIN] {
            let answers = ask(&test, version, request(&[(0, timestamp)])).await;
            assert_eq!((code(&answers[0]), answers[0].offset), (ErrorCode::UnsupportedVersion, -1));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_refused_one_by_one() {
    let test = bed_with_records().await;
    let asked = request(&[(0, -1), (2, -1), (3, -1), (-1, -1), (1, -1), (1, -2)]);
    let codes: Vec<_> = ask(&test, LATEST, asked).await.iter().map(code).collect();
    let (unknown, twice) = (ErrorCode::UnknownTopicOrPartition, ErrorCode::InvalidRequest);
    assert_eq!(codes, [ErrorCode::None, ErrorCode::NotLeaderOrFollower, unknown, unknown, twice, twice]);
    let broker = ListOffsetsRequest { replica_id: 2, ..request(&[(0, -1)]) };
    assert_eq!(code(&ask(&test, LATEST, broker).await[0]), ErrorCode::None);
    let isolation = ListOffsetsRequest { isolation_level: 9, ..request(&[(0, -1)]) };
    assert_eq!(code(&ask(&test, LATEST, isolation).await[0]), ErrorCode::InvalidRequest);
    let mut fenced = request(&[(0, -1)]);
    fenced.topics[0].partitions[0].current_leader_epoch = 4;
    assert_eq!(code(&ask(&test, LATEST, fenced).await[0]), ErrorCode::UnknownLeaderEpoch);
}

/// The offset and the timestamp.
async fn listed(test: &TestBroker, timestamp: i64) -> (i64, i64) {
    let answer = ask(test, LATEST, request(&[(0, timestamp)])).await.remove(0);
    let is_kept = answer.offset >= test.partition(0).bounds().log_start_offset.0;
    assert_eq!((code(&answer), answer.leader_epoch), (ErrorCode::None, if is_kept { 0 } else { -1 }));
    (answer.offset, answer.timestamp)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_special_offsets_follow_uploads_and_trimming() {
    let TieredBroker { test, .. } = TieredBroker::new().await;
    let specials = async || {
        let mut offsets = Vec::new();
        for timestamp in [-2, -4, -5, -6] {
            offsets.push(listed(&test, timestamp).await.0);
        }
        offsets
    };
    assert_eq!(specials().await, [0, 0, -1, -1]);
    append(&test, stamped(Timestamp(1000), &["a", "b", "c"])).await;
    assert_eq!(specials().await, [0, 0, -1, 0]);
    test.upload(0, false).await;
    assert_eq!(specials().await, [0, 0, 2, -1]);
    append(&test, stamped(Timestamp(2000), &["d"])).await;
    test.upload(0, true).await;
    append(&test, stamped(Timestamp(3000), &["e", "f"])).await;
    assert_eq!(specials().await, [0, 4, 3, 4]);
    test.partition(0).delete_records(Some(Offset(1)), Duration::from_secs(10)).done().await.unwrap();
    assert_eq!(specials().await, [1, 4, 3, 4]);
    test.partition(0).delete_records(Some(Offset(5)), Duration::from_secs(10)).done().await.unwrap();
    assert_eq!(specials().await, [5, 5, 3, 5]);
    test.set("remote.storage.enable", "false").await;
    assert_eq!(specials().await, [5, 5, -1, -1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_by_time_search_both_tiers() {
    let TieredBroker { test, .. } = TieredBroker::new().await;
    append(&test, stamped(Timestamp(1000), &["a", "b", "c"])).await;
    append(&test, stamped(Timestamp(5000), &["d", "e"])).await;
    test.upload(0, true).await;
    assert_eq!(listed(&test, -3).await, (4, 5001), "the local log is empty");
    assert_eq!(listed(&test, 1001).await, (1, 1001));
    append(&test, stamped(Timestamp(5001), &["f"])).await;
    assert_eq!(listed(&test, -3).await, (4, 5001), "the first of several");
    append(&test, stamped(Timestamp(7000), &["g"])).await;
    for (timestamp, expected) in
        [(-3, (6, 7000)), (0, (0, 1000)), (3000, (3, 5000)), (5002, (6, 7000)), (7001, (-1, -1))]
    {
        assert_eq!(listed(&test, timestamp).await, expected, "{timestamp}");
    }
    test.partition(0).delete_records(Some(Offset(2)), Duration::from_secs(10)).done().await.unwrap();
    assert_eq!(listed(&test, 0).await, (2, 1002));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lookups_that_need_the_store_notice_its_faults() {
    let TieredBroker { test, memory } = TieredBroker::new().await;
    for partition in [0, 1] {
        test.commit(partition, stamped(Timestamp(1000), &["a"])).await;
        test.upload(partition, true).await;
        test.commit(partition, stamped(Timestamp(2000), &["b"])).await;
    }
    memory.set_fault(Some(Fault::Refused));
    for timestamp in [-3, 1001] {
        assert_eq!(listed(&test, timestamp).await, (1, 2000));
    }
    let answers =
        ask(&test, LATEST, ListOffsetsRequest { timeout_ms: 1_000, ..request(&[(0, 0), (1, -2)]) }).await;
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [ErrorCode::RequestTimedOut, ErrorCode::None]);

    memory.set_fault(None);
    memory.remove(memory.objects().keys().next_back().unwrap());
    let answers = ask(&test, 9, request(&[(0, 0), (1, 0)])).await;
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [ErrorCode::None, ErrorCode::KafkaStorageError]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_replica_lists_what_it_has_acknowledged_before_the_sync() {
    let test = TestBroker::new().await;
    for end in 1..=20 {
        append_with(&test, Acks::Leader, stamped(Timestamp(1000), &["a"])).await;
        assert_eq!(ask(&test, LATEST, request(&[(0, -1)])).await[0].offset, end);
    }
}
