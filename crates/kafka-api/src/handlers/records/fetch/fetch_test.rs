use std::future::Future;
use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt;
use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin};
use klamm_protocol::messages::fetch_request::{FetchPartition, ForgottenTopic, ReplicaState};
use klamm_protocol::messages::fetch_response::{EpochEndOffset, LeaderIdAndEpoch};
use klamm_protocol::{External, Payload, Uuid};
use klamm_record::Batches;
use klamm_types::Offset;

use super::*;
use crate::fixtures::broker::{TestBroker, batch, context, outcome};
use crate::fixtures::cluster::topic_id;
use crate::handlers::records::data_plane::DataConfig;

#[path = "renamed_test.rs"]
mod renamed;
#[path = "tiered_test.rs"]
mod tiered;

const LATEST: i16 = 18;

/// Appends a batch with these values and waits until it is committed.
async fn append(test: &TestBroker, partition: i32, values: &[&str]) {
    let options = AppendOptions {
        acks: Acks::All,
        timeout: Duration::from_secs(10),
        leader_epoch: None,
        origin: AppendOrigin::Client,
        first_sequence: None,
    };
    test.partition(partition).append(batch(values), &options).done().await.unwrap();
}

fn wanted(partition: i32, fetch_offset: i64) -> FetchPartition {
    FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() }
}

fn request(partitions: Vec<FetchPartition>) -> FetchRequest {
    let topic = FetchTopic { topic: "t".to_owned(), topic_id: topic_id(1).into(), partitions };
    FetchRequest { max_wait_ms: 0, min_bytes: 1, topics: vec![topic], ..FetchRequest::default() }
}

async fn ask(test: &TestBroker, version: i16, request: FetchRequest) -> FetchResponse {
    let handler = FetchHandler::new(test.plane.clone());
    in_memory(outcome(handler.handle(context::<FetchRequest>(version), request)).await)
}

/// The response with its records read into memory.
fn in_memory(answer: Response<FetchResponse>) -> FetchResponse {
    let (mut response, files) = match answer {
        Response::Message(response) => return response,
        Response::WithFiles(response, files) => (response, files),
        Response::WithItems(..) | Response::NotExpected | Response::CloseConnection => {
            panic!("there is a response")
        }
    };
    for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if let Some(Records::One(Payload::External(External { token, len }))) = data.records {
            let bytes = files.get(token).unwrap().to_vec().unwrap();
            assert_eq!(bytes.len(), len);
            data.records = Some(Bytes::from(bytes).into());
        }
    }
    response
}

fn code(data: &PartitionData) -> ErrorCode {
    ErrorCode::from_code(data.error_code).unwrap()
}

fn bytes_of(data: &PartitionData) -> &[u8] {
    data.records.as_ref().unwrap().as_bytes().unwrap()
}

/// The base offsets of the complete batches in a response.
fn offsets(data: &PartitionData) -> Vec<i64> {
    let whole = Batches::new(bytes_of(data)).map_while(Result::ok);
    whole.map(|batch| batch.base_offset().0).collect()
}

/// The partitions of the response's first topic.
fn answers(response: &FetchResponse) -> &[PartitionData] {
    assert_eq!(response.error_code, 0);
    response.responses.first().map_or(&[], |topic| &topic.partitions)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_version_reads_what_was_appended() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a", "b"]).await;
    append(&test, 0, &["c"]).await;
    for version in FetchRequest::VERSIONS.iter() {
        let response = ask(&test, version, request(vec![wanted(0, 0)])).await;
        let topic = &response.responses[0];
        if version >= BY_ID_SINCE {
            assert_eq!((topic.topic.as_str(), topic.topic_id), ("", topic_id(1).into()));
        } else {
            assert_eq!((topic.topic.as_str(), topic.topic_id), ("t", Uuid::ZERO));
        }
        let data = &topic.partitions[0];
        assert_eq!((code(data), data.high_watermark, data.last_stable_offset), (ErrorCode::None, 3, 3));
        assert_eq!((data.log_start_offset, data.aborted_transactions.as_ref()), (0, None));
        assert_eq!(offsets(data), [0, 2], "version {version}");
        let mut writer = klamm_protocol::Writer::new();
        response.encode(version, &mut writer).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_within_a_batch_gives_the_whole_batch() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a", "b", "c"]).await;
    append(&test, 0, &["d"]).await;
    let response = ask(&test, LATEST, request(vec![wanted(0, 1)])).await;
    assert_eq!(offsets(&answers(&response)[0]), [0, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_outside_of_the_log_are_refused() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a", "b"]).await;
    for (offset, expected) in [
        (2, ErrorCode::None),
        (3, ErrorCode::OffsetOutOfRange),
        (-1, ErrorCode::OffsetOutOfRange),
        (i64::MAX, ErrorCode::OffsetOutOfRange),
        (i64::MIN, ErrorCode::OffsetOutOfRange),
    ] {
        let response = ask(&test, LATEST, request(vec![wanted(0, offset)])).await;
        let data = &answers(&response)[0];
        assert_eq!((code(data), bytes_of(data).len()), (expected, 0), "{offset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_out_of_range_is_reported_in_a_full_response() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    append(&test, 1, &["b"]).await;
    let asked = FetchRequest { max_bytes: 1, ..request(vec![wanted(0, 0), wanted(1, 9)]) };
    let response = ask(&test, LATEST, asked).await;
    let found: Vec<_> = answers(&response).iter().map(|data| (code(data), offsets(data))).collect();
    assert_eq!(found, [(ErrorCode::None, vec![0]), (ErrorCode::OffsetOutOfRange, Vec::new())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_that_do_not_know_the_storage_error_look_for_another_leader() {
    let test = TestBroker::new().await;
    // A file in the place of the partition's directory keeps its log from being created.
    let dir = test.plane.replicas.log_dirs().statuses().remove(0).path;
    std::fs::write(dir.join("u-0"), "").unwrap();
    test.learn(&crate::fixtures::cluster::topic(2, "u", &[&[1]])).await;
    let mut asked = request(vec![wanted(0, 0)]);
    asked.topics[0].topic = "u".to_owned();
    let elsewhere = ErrorCode::NotLeaderOrFollower;
    for (version, expected) in [(4, elsewhere), (5, elsewhere), (6, ErrorCode::KafkaStorageError)] {
        let response = ask(&test, version, asked.clone()).await;
        assert_eq!(code(&answers(&response)[0]), expected, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_are_not_here_are_refused_one_by_one() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let numbers = [0, 2, 3, -1, i32::MAX];
    let asked = request(numbers.iter().map(|number| wanted(*number, 0)).collect());
    let response = ask(&test, LATEST, asked).await;
    let codes: Vec<_> = answers(&response).iter().map(code).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(codes, [ErrorCode::None, ErrorCode::NotLeaderOrFollower, unknown, unknown, unknown]);
    assert_eq!(answers(&response)[1].current_leader, LeaderIdAndEpoch { leader_id: 2, leader_epoch: 0 });
    let nodes: Vec<_> = response.node_endpoints.iter().map(|n| (n.node_id, n.port)).collect();
    assert_eq!(nodes, [(2, 9002)]);
    let older = ask(&test, 15, request(vec![wanted(2, 0)])).await;
    assert_eq!((older.node_endpoints.len(), answers(&older)[0].current_leader.leader_id), (0, -1));
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_topics_have_codes_of_their_own() {
    let test = TestBroker::new().await;
    let mut asked = request(vec![wanted(0, 0)]);
    asked.topics[0].topic = "unknown".to_owned();
    asked.topics[0].topic_id = Uuid([9; 16]);
    for (version, expected) in [(12, ErrorCode::UnknownTopicOrPartition), (13, ErrorCode::UnknownTopicId)] {
        let response = ask(&test, version, asked.clone()).await;
        assert_eq!(code(&answers(&response)[0]), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_wait_for_more_are_counted_once() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    ask(&test, LATEST, FetchRequest { min_bytes: 10_000, max_wait_ms: 20, ..request(vec![wanted(0, 0)]) })
        .await;
    let partition = test.partition(0);
    assert_eq!(partition.traffic().bytes_out.get(), partition.log().size_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_partition_does_not_end_the_wait_for_others() {
    let test = TestBroker::new().await;
    let waiting = |partitions| FetchRequest { max_wait_ms: 60_000, ..request(partitions) };
    // No other partition is worth waiting for.
    let alone = ask(&test, LATEST, waiting(vec![wanted(3, 0)])).await;
    assert_eq!(code(&answers(&alone)[0]), ErrorCode::UnknownTopicOrPartition);
    let handler = FetchHandler::new(test.plane.clone());
    let asked = waiting(vec![wanted(3, 0), wanted(0, 0)]);
    let mut answer = Box::pin(outcome(handler.handle(context::<FetchRequest>(LATEST), asked)));
    assert!((&mut answer).now_or_never().is_none(), "it waits for records");
    append(&test, 0, &["a"]).await;
    let response = in_memory(answer.await);
    let codes: Vec<_> = answers(&response).iter().map(code).collect();
    assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition, ErrorCode::None]);
    assert_eq!(offsets(&answers(&response)[1]), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_many_partitions_waits_only_while_there_is_memory_for_it() {
    let test = TestBroker::new().await;
    let memory = &test.plane.waiting_fetch_memory;
    memory.forget_permits(memory.available_permits() - 100 * WAITING_PARTITION_BYTES);
    let of = |count| {
        let partitions = (0..count).map(|index| wanted(if index == 0 { 0 } else { 100 + index }, 0));
        FetchRequest { max_wait_ms: i32::MAX, ..request(partitions.collect()) }
    };
    let first = pending(&test, of(132));
    assert_eq!(answers(&ask(&test, LATEST, of(33)).await).len(), 33);
    let small = pending(&test, of(32));
    append(&test, 0, &["a"]).await;
    for response in [first.await, small.await] {
        assert_eq!(offsets(&answers(&response)[0]), [0]);
    }
    assert_eq!(memory.available_permits(), 100 * WAITING_PARTITION_BYTES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_that_gets_no_turn_on_the_disk_returns_only_the_other_partitions() {
    let test = TestBroker::new().await;
    test.set("segment.bytes", "1048576").await;
    let large = "v".repeat(600_000);
    for (partition, value) in [(0, large.as_str()), (0, &large), (1, "recent")] {
        append(&test, partition, &[value]).await;
    }
    let [_, of_disk] = test.partition(0).read_permits(Offset(0)).expect("its first segment is sealed");
    let taken = of_disk.try_acquire_many(of_disk.available_permits() as u32).unwrap();
    let both = || request(vec![wanted(0, 0), wanted(1, 0)]);
    let response = ask(&test, LATEST, both()).await;
    let [old, recent] = answers(&response) else { panic!("{response:?}") };
    assert_eq!((code(old), old.high_watermark, offsets(old)), (ErrorCode::None, 2, vec![]));
    assert_eq!(offsets(recent), [0]);
    drop(taken);
    assert_eq!(offsets(&answers(&ask(&test, LATEST, both()).await)[0]), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_request_is_answered_at_once() {
    let test = TestBroker::new().await;
    let asked = FetchRequest { max_wait_ms: i32::MAX, min_bytes: i32::MAX, ..FetchRequest::default() };
    let response = ask(&test, LATEST, asked).await;
    assert_eq!((response.error_code, response.responses.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_epochs_are_fenced() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    for (epoch, expected) in [(-1, ErrorCode::None), (0, ErrorCode::None), (1, ErrorCode::UnknownLeaderEpoch)]
    {
        let partition = FetchPartition { current_leader_epoch: epoch, ..wanted(0, 0) };
        let response = ask(&test, LATEST, request(vec![partition])).await;
        assert_eq!(code(&answers(&response)[0]), expected, "{epoch}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_of_a_diverging_log_gets_the_diverging_epoch() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let partition = FetchPartition { last_fetched_epoch: 0, ..wanted(0, 5) };
    let response = ask(&test, LATEST, request(vec![partition])).await;
    let data = &answers(&response)[0];
    assert_eq!(code(data), ErrorCode::None);
    assert_eq!(data.diverging_epoch, EpochEndOffset { epoch: 0, end_offset: 1 });
    assert_eq!(bytes_of(data).len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_and_unknown_isolation_levels_are_refused() {
    let test = TestBroker::new().await;
    let broker = FetchRequest { replica_id: 2, ..request(vec![wanted(0, 0)]) };
    let response = ask(&test, 14, broker.clone()).await;
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed as i16);
    let response = ask(&test, 4, broker).await;
    assert_eq!(code(&answers(&response)[0]), ErrorCode::ClusterAuthorizationFailed);
    let replica_state = ReplicaState { replica_id: 2, replica_epoch: 1 };
    let broker = FetchRequest { replica_state, ..request(vec![wanted(0, 0)]) };
    let response = ask(&test, LATEST, broker).await;
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed as i16);
    let other = FetchRequest { isolation_level: 2, ..request(vec![wanted(0, 0)]) };
    assert_eq!(ask(&test, LATEST, other).await.error_code, ErrorCode::InvalidRequest as i16);
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_reads_return_aborted_transactions() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let asked = FetchRequest { isolation_level: 1, ..request(vec![wanted(0, 0)]) };
    let response = ask(&test, LATEST, asked).await;
    assert_eq!(answers(&response)[0].aborted_transactions, Some(Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_bound_an_answer_but_for_its_first_batch() {
    let test = TestBroker::new().await;
    let value = "x".repeat(1000);
    for partition in [0, 1, 0, 1] {
        append(&test, partition, &[&value]).await;
    }
    let count = |response: &FetchResponse| -> Vec<usize> {
        answers(response).iter().map(|data| offsets(data).len()).collect()
    };
    let both = || vec![wanted(0, 0), wanted(1, 0)];
    let whole = ask(&test, LATEST, request(both())).await;
    assert_eq!(count(&whole), [2, 2]);
    for bytes_max in [i32::MIN, 0, 1, 1100] {
        let asked = FetchRequest { max_bytes: bytes_max, ..request(both()) };
        let response = ask(&test, LATEST, asked).await;
        assert_eq!(count(&response), [1, 0], "{bytes_max}");
        assert_eq!(answers(&response)[1].high_watermark, 2);
    }
    let asked = FetchRequest { max_bytes: 2500, ..request(both()) };
    assert_eq!(count(&ask(&test, LATEST, asked).await), [2, 0]);
    for partition_max in [i32::MIN, 0, 1100] {
        let small = |partition| FetchPartition { partition_max_bytes: partition_max, ..wanted(partition, 0) };
        let response = ask(&test, LATEST, request(vec![small(0), small(1)])).await;
        let expected = if partition_max == 1100 { [1, 1] } else { [1, 0] };
        assert_eq!(count(&response), expected, "{partition_max}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_brokers_own_limit_counts_too() {
    let config = DataConfig { fetch_bytes_max: 1200, ..DataConfig::default() };
    let test = TestBroker::with_config(config).await;
    let value = "x".repeat(1000);
    for _ in 0..3 {
        append(&test, 0, &[&value]).await;
    }
    let asked = FetchRequest { max_wait_ms: i32::MAX, min_bytes: i32::MAX, ..request(vec![wanted(0, 0)]) };
    let response = ask(&test, LATEST, asked).await;
    assert_eq!(offsets(&answers(&response)[0]), [0]);
    assert_eq!(bytes_of(&answers(&response)[0]).len(), 1200);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_answers_come_whole() {
    let test = TestBroker::new().await;
    let value = "x".repeat(100_000);
    for _ in 0..5 {
        append(&test, 0, &[&value]).await;
    }
    let response = ask(&test, LATEST, request(vec![wanted(0, 0)])).await;
    assert_eq!(offsets(&answers(&response)[0]), [0, 1, 2, 3, 4]);
}

/// Sends a request that has to wait, and returns its pending response.
fn pending(test: &TestBroker, asked: FetchRequest) -> impl Future<Output = FetchResponse> + use<> {
    let handler = FetchHandler::new(test.plane.clone());
    let mut answer = Box::pin(handler.handle(context::<FetchRequest>(LATEST), asked).into_response());
    assert!(answer.as_mut().now_or_never().is_none(), "it waits");
    async move {
        in_memory(tokio::time::timeout(Duration::from_secs(20), answer).await.expect("an answer in time"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_waits_for_records() {
    let test = TestBroker::new().await;
    let asked = FetchRequest { max_wait_ms: i32::MAX, ..request(vec![wanted(0, 0), wanted(1, 0)]) };
    let waiting = pending(&test, asked);
    append(&test, 1, &["a"]).await;
    let response = waiting.await;
    let count: Vec<_> = answers(&response).iter().map(|data| offsets(data).len()).collect();
    assert_eq!(count, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_waits_for_as_many_bytes_as_it_wants() {
    let test = TestBroker::new().await;
    let asked = FetchRequest { max_wait_ms: i32::MAX, min_bytes: 1500, ..request(vec![wanted(0, 0)]) };
    let mut waiting = pin!(pending(&test, asked));
    let value = "x".repeat(1000);
    append(&test, 0, &[&value]).await;
    tokio::task::yield_now().await;
    assert!(waiting.as_mut().now_or_never().is_none(), "one is too little");
    append(&test, 0, &[&value]).await;
    assert_eq!(offsets(&answers(&waiting.await)[0]), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_ends_with_the_time_asked_for() {
    let test = TestBroker::new().await;
    let asked = FetchRequest { max_wait_ms: 30, ..request(vec![wanted(0, 0)]) };
    let response = ask(&test, LATEST, asked).await;
    assert_eq!((code(&answers(&response)[0]), bytes_of(&answers(&response)[0]).len()), (ErrorCode::None, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_ends_when_the_partition_goes_away() {
    let test = TestBroker::new().await;
    let asked = FetchRequest { max_wait_ms: i32::MAX, ..request(vec![wanted(0, 0)]) };
    let waiting = pending(&test, asked);
    test.learn(&[klamm_metadata::MetadataRecord::TopicDeleted { id: topic_id(1) }]).await;
    let response = waiting.await;
    assert_ne!(code(&answers(&response)[0]), ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_response_has_only_changed_partitions() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    let open = FetchRequest { session_epoch: 0, ..request(vec![wanted(0, 0), wanted(1, 0)]) };
    let opened = ask(&test, LATEST, open).await;
    assert!(opened.session_id > 0);
    assert_eq!(answers(&opened).len(), 2);
    let next = |session_epoch, topics| FetchRequest {
        session_id: opened.session_id,
        session_epoch,
        min_bytes: 1,
        topics,
        ..FetchRequest::default()
    };
    let moved = request(vec![wanted(0, 1)]).topics;
    let quiet = ask(&test, LATEST, next(1, moved)).await;
    assert_eq!((quiet.session_id, answers(&quiet).len()), (opened.session_id, 0));
    append(&test, 1, &["b"]).await;
    let changed = ask(&test, LATEST, next(2, Vec::new())).await;
    assert_eq!(answers(&changed).len(), 1);
    assert_eq!((answers(&changed)[0].partition_index, offsets(&answers(&changed)[0])), (1, vec![0]));
    let forgotten =
        ForgottenTopic { topic_id: topic_id(1).into(), partitions: vec![1], ..Default::default() };
    let less = FetchRequest { forgotten_topics_data: vec![forgotten], ..next(3, Vec::new()) };
    assert_eq!(answers(&ask(&test, LATEST, less).await).len(), 0);
    let stale = ask(&test, LATEST, next(3, Vec::new())).await;
    assert_eq!(stale.error_code, ErrorCode::InvalidFetchSessionEpoch as i16);
    let by_name = ask(&test, 12, next(4, Vec::new())).await;
    assert_eq!(by_name.error_code, ErrorCode::FetchSessionTopicIdError as i16);
    let garbage = FetchRequest { session_id: -7, ..next(4, Vec::new()) };
    assert_eq!(ask(&test, LATEST, garbage).await.error_code, ErrorCode::FetchSessionIdNotFound as i16);
    let closing =
        FetchRequest { session_id: opened.session_id, session_epoch: -1, ..FetchRequest::default() };
    assert_eq!(ask(&test, LATEST, closing).await.session_id, 0);
    assert_eq!(test.plane.sessions.len(), 0);
}

/// Opens a session in which the partitions 0 and 1 are idle, and returns its next request.
async fn idle_session(test: &TestBroker) -> FetchRequest {
    let open = FetchRequest { session_epoch: 0, ..request(vec![wanted(0, 0), wanted(1, 0)]) };
    let session_id = ask(test, LATEST, open).await.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, ..request(Vec::new()) };
    assert!(answers(&ask(test, LATEST, next.clone()).await).is_empty());
    FetchRequest { session_epoch: 2, ..next }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_reads_an_idle_partition_only_after_a_change_or_a_second() {
    let test = TestBroker::new().await;
    let start = Instant::now();
    let id = idle_session(&test).await.session_id;
    let read = |epoch, now| {
        let plan = test.plane.sessions.begin(SessionRequest { id, epoch, by_id: true }, Vec::new(), &[], now);
        Vec::from_iter(plan.unwrap().selections.iter().map(|(key, _)| key.partition))
    };
    assert!(read(2, start).is_empty());
    append(&test, 1, &["a"]).await;
    assert_eq!(read(3, start), [1]);
    assert_eq!(read(4, Instant::now() + Duration::from_secs(1)), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_of_an_idle_partition_waits_for_the_end_of_a_fetch() {
    let test = TestBroker::new().await;
    let mut next = FetchRequest { max_wait_ms: i32::MAX, ..idle_session(&test).await };
    let mut ends = [0; 2];
    for round in 0..200_u32 {
        let index = (round.count_ones() % 2) as usize;
        let partition = i32::try_from(index).unwrap();
        let asked = tokio::time::timeout(Duration::from_secs(100), ask(&test, LATEST, next.clone()));
        let (response, ()) = tokio::join!(asked, append(&test, partition, &["a"]));
        let response = response.unwrap();
        let found =
            Vec::from_iter(answers(&response).iter().map(|data| (data.partition_index, offsets(data))));
        assert_eq!(found, [(partition, vec![ends[index]])]);
        ends[index] += 1;
        next.topics = request(vec![wanted(partition, ends[index])]).topics;
        next.session_epoch += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_without_records_has_the_errors_of_idle_partitions() {
    let test = TestBroker::new().await;
    let next = idle_session(&test).await;
    test.lease.end();
    let response = ask(&test, LATEST, next).await;
    assert_eq!(Vec::from_iter(answers(&response).iter().map(code)), [ErrorCode::NotLeaderOrFollower; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_several_selections_for_a_partition_the_last_counts() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    append(&test, 0, &["b"]).await;
    let response = ask(&test, LATEST, request(vec![wanted(0, 0), wanted(0, 1)])).await;
    assert_eq!(answers(&response).len(), 1);
    assert_eq!(offsets(&answers(&response)[0]), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_session_ran_out_gives_nothing() {
    let test = TestBroker::new().await;
    append(&test, 0, &["a"]).await;
    test.lease.end();
    let response = ask(&test, LATEST, request(vec![wanted(0, 0)])).await;
    assert_eq!(code(&answers(&response)[0]), ErrorCode::NotLeaderOrFollower);
    assert_eq!(test.partition(0).bounds().high_watermark, Offset(1));
}
