use klamm_log::LogSlice;
use klamm_metadata::{ClusterStateKey, MetadataRecord, PartitionChanged, PartitionRegistration, Undeletion};
use klamm_protocol::messages::produce_response::{LeaderIdAndEpoch, PartitionProduceResponse};
use klamm_record::{BatchBuilder, Batches, Compression, EndTxnMarker, TimestampType, TransactionResult};
use klamm_types::{
    BrokerId, CoordinatorEpoch, LeaderEpoch, Offset, PartitionEpoch, PartitionId, ProducerEpoch, ProducerId,
    Timestamp,
};

use super::*;
use crate::fixtures::broker::{TestBroker, append, batch, compressed, context, outcome, stamped, wall};
use crate::fixtures::cluster::topic_id;
use crate::fixtures::malformed::malformed_batches;
use crate::fixtures::transactions::NoTransactions;

fn data(index: i32, records: Bytes) -> PartitionProduceData {
    PartitionProduceData { index, records: Some(records.into()) }
}

fn request(acks: i16, partitions: Vec<PartitionProduceData>) -> ProduceRequest {
    let topic = TopicProduceData { name: "t".to_owned(), partition_data: partitions, ..Default::default() };
    ProduceRequest {
        acks,
        timeout_ms: 5000,
        topic_data: vec![topic],
        transactional_id: None,
        ..Default::default()
    }
}

async fn ask(test: &TestBroker, version: i16, request: ProduceRequest) -> ProduceResponse {
    test.ask(&ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions)), version, request).await
}

/// Appends the records to partition 0, and returns the response for it.
async fn produce(test: &TestBroker, records: Bytes) -> PartitionProduceResponse {
    let response = ask(test, 12, request(-1, vec![data(0, records)])).await;
    response.responses[0].partition_responses[0].clone()
}

fn code(answer: &PartitionProduceResponse) -> ErrorCode {
    ErrorCode::from_code(answer.error_code).unwrap()
}

/// The bytes of a partition's log.
fn stored(test: &TestBroker, partition: i32) -> Vec<u8> {
    use klamm_broker::partition::{ReadFrom, ReadIsolation, ReadRequest};
    let request = ReadRequest {
        offset: test.partition(partition).bounds().log_start_offset,
        bytes_max: 1 << 20,
        isolation: ReadIsolation::ReadUncommitted,
        from: ReadFrom::Leader,
        leader_epoch: None,
        last_fetched_epoch: None,
    };
    let slice = test.partition(partition).read(&request).unwrap().outcome.slice;
    slice.as_ref().map(LogSlice::to_vec).transpose().unwrap().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_appended_and_acknowledged() {
    let test = TestBroker::new().await;
    for (acks, offset) in [(-1, 0), (1, 2), (-1, 4)] {
        let response = ask(&test, 9, request(acks, vec![data(0, batch(&["a", "b"]))])).await;
        let topic = &response.responses[0];
        let answer = &topic.partition_responses[0];
        assert_eq!((topic.name.as_str(), answer.index, answer.error_code), ("t", 0, 0));
        assert_eq!((answer.base_offset, answer.log_append_time_ms, answer.log_start_offset), (offset, -1, 0));
        assert_eq!(answer.error_message, None);
    }
    assert_eq!(test.partition(0).bounds().high_watermark, Offset(6));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_version_is_served() {
    let test = TestBroker::new().await;
    for version in ProduceRequest::VERSIONS.iter() {
        let mut asked = request(-1, vec![data(0, batch(&["a"]))]);
        asked.topic_data[0].topic_id = if version >= BY_ID_SINCE { topic_id(1).into() } else { Uuid::ZERO };
        let response = ask(&test, version, asked).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{version}");
        let mut writer = klamm_protocol::Writer::new();
        response.encode(version, &mut writer).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_acks_there_is_no_answer_and_a_failure_ends_the_connection() {
    let test = TestBroker::new().await;
    let handler = ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions));
    let good = handler.handle(context::<ProduceRequest>(9), request(0, vec![data(0, batch(&["a"]))]));
    assert_eq!(outcome(good).await, Response::NotExpected);
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(1));
    let bad = request(0, vec![data(1, batch(&["a"])), data(0, Bytes::from_static(b"nonsense"))]);
    assert_eq!(outcome(handler.handle(context::<ProduceRequest>(9), bad)).await, Response::CloseConnection);
    assert_eq!(test.partition(1).bounds().log_end_offset, Offset(1), "the good part is kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_acks_are_refused_for_every_partition() {
    let test = TestBroker::new().await;
    for acks in [2, -2, i16::MAX, i16::MIN] {
        let asked = request(acks, vec![data(0, batch(&["a"])), data(7, batch(&["a"]))]);
        let response = ask(&test, 9, asked).await;
        for answer in &response.responses[0].partition_responses {
            assert_eq!((code(answer), answer.base_offset), (ErrorCode::InvalidRequiredAcks, -1));
        }
    }
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_are_not_here_are_refused_one_by_one() {
    let test = TestBroker::new().await;
    let numbers = [0, 2, 3, -1, i32::MAX, 0];
    let asked = request(-1, numbers.iter().map(|number| data(*number, batch(&["a"]))).collect());
    let response = ask(&test, 12, asked).await;
    let codes: Vec<_> = response.responses[0].partition_responses.iter().map(code).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let moved = ErrorCode::NotLeaderOrFollower;
    assert_eq!(codes, [ErrorCode::None, moved, unknown, unknown, unknown, ErrorCode::InvalidRequest]);
    // KIP-951: the response has the leader and its address.
    let leader = LeaderIdAndEpoch { leader_id: 2, leader_epoch: 0 };
    assert_eq!(response.responses[0].partition_responses[1].current_leader, leader);
    let nodes: Vec<_> =
        response.node_endpoints.iter().map(|n| (n.node_id, n.host.as_str(), n.port)).collect();
    assert_eq!(nodes, [(2, "host2", 9002)]);
    let older = ask(&test, 9, request(-1, vec![data(2, batch(&["a"]))])).await;
    assert_eq!(older.node_endpoints, []);
    assert_eq!(older.responses[0].partition_responses[0].current_leader, LeaderIdAndEpoch::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_named_by_name_or_by_id() {
    let test = TestBroker::new().await;
    for name in ["unknown", "", "..", "a/b", "T"] {
        let mut asked = request(-1, vec![data(0, batch(&["a"]))]);
        asked.topic_data[0].name = name.to_owned();
        let answer = ask(&test, 12, asked).await.responses.remove(0);
        assert_eq!(answer.name, name);
        assert_eq!(code(&answer.partition_responses[0]), ErrorCode::UnknownTopicOrPartition);
    }
    let mut by_id = request(-1, vec![data(0, batch(&["a"]))]);
    for (id, expected) in [(Uuid::ZERO, ErrorCode::UnknownTopicId), (topic_id(1).into(), ErrorCode::None)] {
        by_id.topic_data[0].topic_id = id;
        let answer = ask(&test, 13, by_id.clone()).await.responses.remove(0);
        assert_eq!((answer.topic_id, code(&answer.partition_responses[0])), (id, expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_do_not_write_to_the_clusters_own_topics() {
    let test = TestBroker::new().await;
    test.learn(&crate::fixtures::cluster::topic(2, "__consumer_offsets", &[&[1]])).await;
    let mut asked = request(-1, vec![data(0, batch(&["a"]))]);
    asked.topic_data[0].name = "__consumer_offsets".to_owned();
    let answer = ask(&test, 12, asked).await.responses.remove(0);
    assert_eq!(code(&answer.partition_responses[0]), ErrorCode::InvalidTopicException);
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_batches_are_refused_with_their_codes() {
    let test = TestBroker::new().await;
    for (name, records, expected) in malformed_batches() {
        let answer = produce(&test, records).await;
        assert_eq!((code(&answer), answer.base_offset), (expected, -1), "{name}");
        assert!(answer.error_message.is_some(), "{name}");
    }
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(0));
    assert_eq!(code(&produce(&test, batch(&["a"])).await), ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn null_records_are_refused() {
    let test = TestBroker::new().await;
    let asked = request(-1, vec![PartitionProduceData { index: 0, records: None }]);
    let response = ask(&test, 12, asked).await;
    assert_eq!(code(&response.responses[0].partition_responses[0]), ErrorCode::InvalidRecord);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_at_fault_are_named() {
    let test = TestBroker::new().await;
    test.set("cleanup.policy", "compact").await;
    let mut builder = BatchBuilder::new(Compression::NONE);
    append(&mut builder, wall(), &["with key"]);
    let keyless = klamm_record::NewRecord::new(wall(), None, Some(b"v"));
    builder.append(&keyless).unwrap();
    append(&mut builder, wall(), &["another with key"]);
    builder.append(&keyless).unwrap();
    let answer = produce(&test, builder.build().unwrap().into()).await;
    assert_eq!(code(&answer), ErrorCode::InvalidRecord);
    let named: Vec<_> = answer.record_errors.iter().map(|record| record.batch_index).collect();
    assert_eq!(named, [1, 3]);
    assert!(answer.record_errors.iter().all(|record| record.batch_index_error_message.is_some()));
    assert!(answer.error_message.unwrap().contains("compacted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_settings_bound_what_is_taken() {
    let test = TestBroker::new().await;
    test.set("max.message.bytes", "200").await;
    let large = "x".repeat(300);
    assert_eq!(code(&produce(&test, batch(&[&large])).await), ErrorCode::MessageTooLarge);
    test.set("message.timestamp.before.max.ms", "1000").await;
    let old = stamped(wall().plus_millis(-60_000), &["a"]);
    assert_eq!(code(&produce(&test, old).await), ErrorCode::InvalidTimestamp);
    test.set("message.timestamp.type", "LogAppendTime").await;
    let before = wall();
    let answer = produce(&test, stamped(Timestamp(1000), &["a", "b"])).await;
    assert_eq!(code(&answer), ErrorCode::None);
    assert!(answer.log_append_time_ms >= before.0, "{}", answer.log_append_time_ms);
    let stored = stored(&test, 0);
    let batch = Batches::new(&stored).next().unwrap().unwrap();
    assert_eq!(batch.attributes().timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(batch.max_timestamp().0, answer.log_append_time_ms);
    batch.verify_crc().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_codec_is_taken_and_the_topics_own_is_kept() {
    let test = TestBroker::new().await;
    let long = "the same again and again ".repeat(4000);
    let last_codec = |test: &TestBroker| {
        let stored = stored(test, 0);
        let batches: Vec<_> = Batches::new(&stored).map(Result::unwrap).collect();
        batches.last().unwrap().attributes().compression().unwrap()
    };
    for codec in Codec::ALL {
        for values in [&["short"][..], &[long.as_str(); 9]] {
            assert_eq!(code(&produce(&test, compressed(codec, values)).await), ErrorCode::None, "{codec:?}");
            assert_eq!(last_codec(&test), codec);
        }
    }
    test.set("compression.type", "zstd").await;
    for codec in Codec::ALL {
        let answer = produce(&test, compressed(codec, &[long.as_str()])).await;
        assert_eq!((code(&answer), last_codec(&test)), (ErrorCode::None, Codec::Zstd));
    }
    test.set("compression.type", "uncompressed").await;
    assert_eq!(code(&produce(&test, compressed(Codec::Lz4, &["a"])).await), ErrorCode::None);
    assert_eq!(last_codec(&test), Codec::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_takes_long_does_not_keep_the_connection_busy() {
    let test = TestBroker::new().await;
    let handler = ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions));
    let goes_aside = async |records: Bytes| {
        let pending = handler.handle(context::<ProduceRequest>(9), request(-1, vec![data(0, records)]));
        let aside = pending.waits_for_order();
        outcome(pending).await;
        aside
    };
    let long = "again and again ".repeat(5_000);
    assert!(!goes_aside(batch(&[&long])).await, "a large batch is only written");
    assert!(!goes_aside(compressed(Codec::Zstd, &["short"])).await);
    let noise: String =
        (0..40_000_u32).map(|i| char::from(33 + (i.wrapping_mul(i ^ 0x9e37) >> 7) as u8 % 90)).collect();
    assert!(goes_aside(compressed(Codec::Lz4, &[&noise])).await, "it must be decompressed");
    let resource = klamm_metadata::ConfigResource::BrokerDefault;
    test.learn(&[crate::fixtures::cluster::setting(resource, "compression.type", "gzip")]).await;
    assert!(goes_aside(batch(&[&long])).await, "all topics of the broker are compressed");
    assert!(!goes_aside(batch(&["short"])).await);
    test.set("compression.type", "uncompressed").await;
    assert!(!goes_aside(batch(&[&long])).await, "but for this one");
}

#[tokio::test(flavor = "multi_thread")]
async fn zstd_is_refused_from_clients_that_cannot_read_it() {
    let test = TestBroker::new().await;
    for (version, expected) in [(6, ErrorCode::UnsupportedCompressionType), (7, ErrorCode::None)] {
        let asked = request(-1, vec![data(0, compressed(Codec::Zstd, &["a"]))]);
        let response = ask(&test, version, asked).await;
        assert_eq!(code(&response.responses[0].partition_responses[0]), expected);
    }
}

fn sequenced(epoch: i16, sequence: i32, is_transactional: bool) -> Bytes {
    let builder = BatchBuilder::new(Compression::NONE);
    let mut builder = builder.producer(ProducerId(4000), ProducerEpoch(epoch), sequence);
    if is_transactional {
        builder = builder.transactional();
    }
    append(&mut builder, wall(), &["a", "b"]);
    builder.build().unwrap().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_appends_each_batch_once() {
    let test = TestBroker::new().await;
    let answers = [(1, 0), (1, 2), (1, 0), (1, 2)];
    for ((epoch, sequence), offset) in answers.into_iter().zip([0, 2, 0, 2]) {
        let answer = produce(&test, sequenced(epoch, sequence, false)).await;
        assert_eq!((code(&answer), answer.base_offset), (ErrorCode::None, offset));
    }
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(4));
    let gap = produce(&test, sequenced(1, 9, false)).await;
    assert_eq!((code(&gap), gap.log_start_offset), (ErrorCode::OutOfOrderSequenceNumber, 0));
    // After five more batches, the first ones are out of order, as in Kafka.
    for sequence in [4, 6, 8, 10, 12] {
        assert_eq!(code(&produce(&test, sequenced(1, sequence, false)).await), ErrorCode::None);
    }
    let known = produce(&test, sequenced(1, 4, false)).await;
    assert_eq!((code(&known), known.base_offset), (ErrorCode::None, 4));
    let forgotten = produce(&test, sequenced(1, 2, false)).await;
    assert_eq!((code(&forgotten), forgotten.base_offset), (ErrorCode::OutOfOrderSequenceNumber, -1));
    let fenced = produce(&test, sequenced(0, 4, false)).await;
    assert_eq!(code(&fenced), ErrorCode::InvalidProducerEpoch);
    // A newer epoch starts at sequence 0.
    let last = produce(&test, sequenced(2, 0, false)).await;
    assert_eq!(code(&last), ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_topic_takes_no_records_by_its_old_id() {
    let test = TestBroker::new().await;
    let public = test.change_public_id().await;
    for (id, expected) in [(topic_id(1).into(), ErrorCode::UnknownTopicId), (public, ErrorCode::None)] {
        let mut by_id = request(-1, vec![data(0, batch(&["a"]))]);
        by_id.topic_data[0].topic_id = id;
        let response = &ask(&test, BY_ID_SINCE, by_id).await.responses[0];
        assert_eq!((response.topic_id, code(&response.partition_responses[0])), (id, expected));
    }
}

/// Aborts the transaction of [`sequenced`].
async fn abort(partition: &PartitionHandle) {
    let abort = EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch: CoordinatorEpoch(0) };
    let abort = abort.batch(ProducerId(4000), ProducerEpoch(0), wall(), LeaderEpoch(0)).unwrap();
    let options = AppendOptions {
        acks: Acks::All,
        timeout: Duration::from_secs(5),
        leader_epoch: None,
        origin: AppendOrigin::Internal,
        first_sequence: None,
    };
    partition.append(abort.into(), &options).done().await.unwrap();
}

/// Deletes the topic, and brings its partition 0 back with a leader.
async fn undelete(test: &TestBroker) {
    let image = test.plane.image();
    let old = image.topics.partition(topic_id(1), PartitionId(0)).unwrap();
    let leader_epoch = old.leader_epoch.next().unwrap();
    let partition_epoch = old.partition_epoch.next().unwrap();
    let new = PartitionRegistration { leader_epoch, partition_epoch, ..PartitionRegistration::clone(old) };
    let undeletion = Undeletion { at: wall(), name_was_reused: true, leader_epoch, retention_pause: None };
    test.learn(&[
        MetadataRecord::TopicTrashed { id: topic_id(1), sequence: 0, deleted_at: None },
        MetadataRecord::TopicUndeleted { id: topic_id(1), name: TopicName::new("t").unwrap() },
        crate::fixtures::cluster::partition(1, 0, new),
        undeletion.record(topic_id(1)),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_undelete_a_producer_skips_sequences_once_and_stays_in_order() {
    let test = TestBroker::new().await;
    let send = async |sequence| {
        let answer = produce(&test, sequenced(0, sequence, false)).await;
        if answer.error_code == 0 { Ok(answer.base_offset) } else { Err(code(&answer)) }
    };
    assert_eq!(send(0).await, Ok(0));
    undelete(&test).await;
    assert_eq!(send(0).await, Ok(0), "a retry from before the deletion");
    test.learn(&[ClusterStateKey::WritePause.record(topic_id(1), Some("1".to_owned()))]).await;
    assert_eq!(send(50).await, Err(ErrorCode::NotEnoughReplicas));
    test.learn(&[ClusterStateKey::WritePause.record(topic_id(1), None)]).await;
    assert!(send(52).await.unwrap_err().is_retriable(), "the refused batch comes first");
    assert_eq!([send(50).await, send(52).await, send(50).await], [Ok(2), Ok(4), Ok(2)]);
    assert!(send(20).await.is_err(), "a skipped batch is not in this log");
    assert!(send(60).await.is_err(), "a second gap");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_undelete_a_later_transaction_does_not_join_the_one_that_was_open() {
    let test = TestBroker::new().await;
    let send = async |sequence| {
        let records = vec![data(0, sequenced(0, sequence, true))];
        let request = ProduceRequest { transactional_id: Some("id".to_owned()), ..request(-1, records) };
        code(&ask(&test, 10, request).await.responses[0].partition_responses[0])
    };
    assert_eq!(send(0).await, ErrorCode::None);
    undelete(&test).await;
    let guard = test.partition(0).begin_transaction(ProducerId(4000), ProducerEpoch(0)).unwrap();
    assert!(guard.is_some(), "the coordinator is asked again");
    assert_eq!(send(50).await, ErrorCode::NotEnoughReplicas);
    abort(&test.partition(0)).await;
    assert_eq!(send(50).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_for_a_deleted_topic_does_not_stop_its_producer_in_the_next_one() {
    let test = TestBroker::new().await;
    test.learn(&[MetadataRecord::TopicTrashed { id: topic_id(1), sequence: 0, deleted_at: None }]).await;
    test.learn(&crate::fixtures::cluster::topic(2, "t", &[&[1]])).await;
    abort(&test.plane.replicas.partition(topic_id(2), PartitionId(0)).unwrap()).await;
    assert_eq!(code(&produce(&test, sequenced(0, 50, false)).await), ErrorCode::None);
    assert_ne!(code(&produce(&test, sequenced(0, 60, false)).await), ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_cannot_be_open() {
    let test = TestBroker::new().await;
    let answer = produce(&test, sequenced(0, 0, true)).await;
    assert_eq!(code(&answer), ErrorCode::InvalidTxnState);
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(0));
}

/// librdkafka takes the success of a batch as that of all earlier ones.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_does_not_hide_that_the_one_before_it_reuses_a_sequence() {
    let test = TestBroker::new().await;
    let send = async |sequence| {
        let records = vec![data(0, sequenced(0, sequence, true))];
        let request = ProduceRequest { transactional_id: Some("id".to_owned()), ..request(-1, records) };
        code(&ask(&test, 10, request).await.responses[0].partition_responses[0])
    };
    assert_eq!(send(0).await, ErrorCode::None);
    abort(&test.partition(0)).await;

    let until = test.lease.until();
    test.lease.end();
    assert_eq!(send(0).await, ErrorCode::NotLeaderOrFollower);
    test.lease.extend(until);
    assert_eq!(send(2).await, ErrorCode::NotEnoughReplicas);
    assert_eq!(send(0).await, ErrorCode::UnknownProducerId);
    assert_eq!(test.partition(0).bounds().log_end_offset, Offset(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_session_ran_out_takes_nothing() {
    let test = TestBroker::new().await;
    test.lease.end();
    let answer = produce(&test, batch(&["a"])).await;
    assert_eq!(code(&answer), ErrorCode::NotLeaderOrFollower);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_replaced_names_the_new_one() {
    let test = TestBroker::new().await;
    test.learn(&crate::fixtures::cluster::topic(2, "u", &[&[1, 2]])).await;
    let image = test.plane.image();
    let old = image.topics.partition(topic_id(2), PartitionId(0)).unwrap();
    let new = PartitionRegistration {
        leader: Some(BrokerId(2)),
        leader_epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(1),
        ..PartitionRegistration::clone(old)
    };
    let change = PartitionChanged::between(topic_id(2), PartitionId(0), old, &new);
    test.learn(&[MetadataRecord::PartitionChanged(change)]).await;
    let mut asked = request(-1, vec![data(0, batch(&["a"]))]);
    asked.topic_data[0].name = "u".to_owned();
    let answer = ask(&test, 10, asked).await.responses[0].partition_responses[0].clone();
    assert_eq!(code(&answer), ErrorCode::NotLeaderOrFollower);
    assert_eq!(answer.current_leader, LeaderIdAndEpoch { leader_id: 2, leader_epoch: 1 });
}

fn named(name: &str, records: Bytes) -> ProduceRequest {
    let mut asked = request(-1, vec![data(0, records)]);
    asked.topic_data[0].name = name.to_owned();
    asked
}

fn identified(topic: u8, records: Bytes) -> ProduceRequest {
    let mut asked = request(-1, vec![data(0, records)]);
    asked.topic_data[0].topic_id = topic_id(topic).into();
    asked
}

/// The error codes of batches with the sequences 0, 2 and 4. The first is rejected until `remedy` has run, and the
/// others arrive before it is resent.
async fn overtaken<F: Future<Output = ()>>(
    test: &TestBroker,
    version: i16,
    asked: impl Fn(Bytes) -> ProduceRequest,
    remedy: impl FnOnce() -> F,
) -> Vec<ErrorCode> {
    let first = async |sequence| {
        let response = ask(test, version, asked(sequenced(0, sequence, false))).await;
        code(&response.responses[0].partition_responses[0])
    };
    let mut codes = vec![first(0).await];
    remedy().await;
    for sequence in [2, 4, 0, 2, 4] {
        codes.push(first(sequence).await);
    }
    codes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_does_not_overtake_one_that_was_refused_for_now() {
    use ErrorCode::{NotEnoughReplicas, NotLeaderOrFollower, UnknownTopicId, UnknownTopicOrPartition};
    let expected = |rejection| {
        let late = NotEnoughReplicas;
        vec![rejection, late, late, ErrorCode::None, ErrorCode::None, ErrorCode::None]
    };
    let test = TestBroker::new().await;
    let until = test.lease.until();
    test.lease.end();
    let extend = async || test.lease.extend(until);
    let codes = overtaken(&test, 12, |records| named("t", records), extend).await;
    assert_eq!(codes, expected(NotLeaderOrFollower), "no session with the controller");

    let appear = async || test.learn(&crate::fixtures::cluster::topic(2, "u", &[&[1]])).await;
    let codes = overtaken(&test, 12, |records| named("u", records), appear).await;
    assert_eq!(codes, expected(UnknownTopicOrPartition), "a topic that is not known yet");

    let appear = async || test.learn(&crate::fixtures::cluster::topic(3, "v", &[&[1]])).await;
    let codes = overtaken(&test, 13, |records| identified(3, records), appear).await;
    assert_eq!(codes, expected(UnknownTopicId), "an id that is not known yet");

    test.learn(&crate::fixtures::cluster::topic(4, "w", &[&[2]])).await;
    let arrive = async || {
        let image = test.plane.image();
        let old = image.topics.partition(topic_id(4), PartitionId(0)).unwrap();
        let here = crate::fixtures::cluster::topic(4, "w", &[&[1]]);
        let MetadataRecord::PartitionCreated { registration, .. } = &here[1] else { panic!("a partition") };
        let new = PartitionRegistration {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            ..registration.clone()
        };
        let change = PartitionChanged::between(topic_id(4), PartitionId(0), old, &new);
        test.learn(&[MetadataRecord::PartitionChanged(change)]).await;
    };
    let codes = overtaken(&test, 12, |records| named("w", records), arrive).await;
    assert_eq!(codes, expected(NotLeaderOrFollower), "another broker led");
    assert!(test.plane.rejected.is_empty(), "what came again is forgotten");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_waits_while_a_larger_one_before_it_is_divided() {
    let test = TestBroker::new().await;
    test.set("max.message.bytes", "100").await;
    let half = "x".repeat(25);
    let builder = BatchBuilder::new(Compression::NONE);
    let mut builder = builder.producer(ProducerId(4000), ProducerEpoch(0), 0);
    append(&mut builder, wall(), &[&half, &half]);
    let answer = produce(&test, builder.build().unwrap().into()).await;
    assert_eq!(code(&answer), ErrorCode::MessageTooLarge);
    let answer = produce(&test, sequenced(0, 2, false)).await;
    assert_eq!(code(&answer), ErrorCode::NotEnoughReplicas);
    let message = "producer 4000 sent sequence 2, expected 0, which may be on its way";
    assert_eq!(answer.error_message.as_deref(), Some(message));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_behind_one_that_is_too_large_alone_are_taken_at_once() {
    let test = TestBroker::new().await;
    test.set("max.message.bytes", "100").await;
    let one = |sequence, value: &str| -> Bytes {
        let builder = BatchBuilder::new(Compression::NONE);
        let mut builder = builder.producer(ProducerId(4000), ProducerEpoch(0), sequence);
        append(&mut builder, wall(), &[value]);
        builder.build().unwrap().into()
    };
    let answer = produce(&test, one(0, &"x".repeat(100))).await;
    assert_eq!(code(&answer), ErrorCode::MessageTooLarge);
    assert_eq!(code(&produce(&test, one(1, "a")).await), ErrorCode::None);
}

/// Java's client sends the first batch again until it expires.
#[tokio::test(flavor = "multi_thread")]
async fn records_behind_a_batch_that_java_cannot_split_are_taken_at_once() {
    let test = TestBroker::new().await;
    test.set("max.message.bytes", "100").await;
    let builder = BatchBuilder::new(Compression::NONE);
    let mut builder = builder.producer(ProducerId(4000), ProducerEpoch(0), 0);
    append(&mut builder, wall(), &[&"x".repeat(100), "b"]);
    assert_eq!(code(&produce(&test, builder.build().unwrap().into()).await), ErrorCode::MessageTooLarge);
    assert_eq!(code(&produce(&test, sequenced(0, 2, false)).await), ErrorCode::None);
}

/// aiokafka gives up a damaged batch and continues, whereas Java's client resends it.
#[tokio::test(flavor = "multi_thread")]
async fn records_behind_a_batch_that_was_given_up_wait_once() {
    let test = TestBroker::new().await;
    let mut damaged = sequenced(0, 0, false).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(code(&produce(&test, damaged.into()).await), ErrorCode::CorruptMessage);
    let codes = [
        code(&produce(&test, sequenced(0, 2, false)).await),
        code(&produce(&test, sequenced(0, 2, false)).await),
        code(&produce(&test, sequenced(0, 4, false)).await),
    ];
    assert_eq!(codes, [ErrorCode::NotEnoughReplicas, ErrorCode::None, ErrorCode::None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_is_not_known_begins_with_any_sequence() {
    let test = TestBroker::new().await;
    // The producer's state may have expired (KIP-360).
    assert_eq!(code(&produce(&test, sequenced(0, 40, false)).await), ErrorCode::None);
    // Later batches do not wait for a batch that failed with a permanent error.
    test.learn(&crate::fixtures::cluster::topic(2, "u", &[&[1]])).await;
    let ask = async |records| {
        let response = ask(&test, 12, named("u", records)).await;
        code(&response.responses[0].partition_responses[0])
    };
    assert_eq!(ask(sequenced(0, 2, true)).await, ErrorCode::InvalidTxnState);
    assert_eq!(ask(sequenced(0, 4, false)).await, ErrorCode::None);
    // The topic is deleted and created again. The batch that the deleted one rejected is resent to the new one.
    let until = test.lease.until();
    test.lease.end();
    assert_eq!(ask(sequenced(0, 6, false)).await, ErrorCode::NotLeaderOrFollower);
    test.lease.extend(until);
    test.learn(&[MetadataRecord::TopicDeleted { id: topic_id(2) }]).await;
    test.learn(&crate::fixtures::cluster::topic(3, "u", &[&[1]])).await;
    assert_eq!(ask(sequenced(0, 8, false)).await, ErrorCode::NotEnoughReplicas);
    assert_eq!(ask(sequenced(0, 6, false)).await, ErrorCode::None);
    assert_eq!(ask(sequenced(0, 8, false)).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_was_cut_to_its_header_is_too_large() {
    let test = TestBroker::new().await;
    let handler = ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions));
    let header = batch(&[&"x".repeat(2_000)]).slice(..klamm_record::HEADER_LEN);
    let context = RequestContext { oversized: Some(1_000), ..context::<ProduceRequest>(12) };
    let answer = outcome(handler.handle(context, request(-1, vec![data(0, header)]))).await;
    let Response::Message(response) = answer else { panic!("{answer:?}") };
    assert_eq!(code(&response.responses[0].partition_responses[0]), ErrorCode::MessageTooLarge);
    assert!(stored(&test, 0).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snappy_block_counts_as_codec_memory_and_is_refused_above_its_limit() {
    let test = TestBroker::with_memory(10_000, 30_000).await;
    let job = Job {
        plane: test.plane.clone(),
        transactions: Arc::new(NoTransactions),
        context: context::<ProduceRequest>(12),
        admissions: Admissions::default(),
        quick_budget: Mutex::new(Budget::quick()),
        bytes: 0,
    };
    for (len, threads, expected) in [(25_000, 3, ErrorCode::None), (31_000, 4, ErrorCode::MessageTooLarge)] {
        let mut random = klamm_types::SplitMix64::new(1);
        let noise = (0..20_000).map(|_| char::from(random.next_u64() as u8 & 0x7f));
        let value: String = noise.chain(std::iter::repeat('x')).take(len).collect();
        let records = compressed(Codec::Snappy, &[&value]);
        assert_eq!(job.codec_threads(&request(-1, vec![data(0, records.clone())])), Some(threads));
        assert!(records.len() < 30_000);
        assert_eq!(code(&produce(&test, records).await), expected);
    }
}
