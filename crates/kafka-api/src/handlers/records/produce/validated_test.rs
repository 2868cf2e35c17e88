use bytes::Bytes;
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::produce_response::PartitionProduceResponse;
use klamm_record::{BatchBuilder, Codec, Compression, NewRecord};
use klamm_schema::{Checker, References, SchemaFormat, SchemaId};
use klamm_types::{ProducerEpoch, ProducerId, TopicId};

use super::*;
use crate::dispatch::table::{Handler as _, Response};
use crate::fixtures::broker::{TestBroker, append, batch, compressed, context, outcome, wall};
use crate::fixtures::cluster::topic;
use crate::fixtures::malformed::malformed_batches;
use crate::fixtures::transactions::NoTransactions;
use crate::handlers::records::produce::ProduceHandler;

/// Avro's empty string, with the ids 1 and 2.
const FIRST: &str = "\0\0\0\0\x01\0";
const SECOND: &str = "\0\0\0\0\x02\0";

/// The topic `t` validates its values, and the broker knows the id 1.
async fn validating() -> TestBroker {
    let test = TestBroker::new().await;
    test.set("confluent.value.schema.validation", "true").await;
    register(&test, 1);
    test.schemas.0.lock().known.insert(SchemaId::Number(1), "t-value");
    test
}

fn register(test: &TestBroker, id: u32) {
    test.schemas.0.lock().registered.insert(SchemaId::Number(id), "t-value");
}

/// Sends a batch to each of the first partitions. Also returns whether the connection had to wait.
async fn send(test: &TestBroker, name: &str, batches: Vec<Bytes>) -> (Vec<PartitionProduceResponse>, bool) {
    let data = |(index, records): (i32, Bytes)| PartitionProduceData { index, records: Some(records.into()) };
    let partition_data = (0..).zip(batches).map(data).collect();
    let topic_data = vec![TopicProduceData { name: name.to_owned(), partition_data, ..Default::default() }];
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 5000,
        topic_data,
        transactional_id: Some("x".to_owned()),
        ..Default::default()
    };
    let handler = ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions));
    let pending = handler.handle(context::<ProduceRequest>(12), request);
    let has_waited = pending.waits_for_order();
    let Response::Message(mut response) = outcome(pending).await else { panic!("there is a response") };
    (response.responses.remove(0).partition_responses, has_waited)
}

async fn codes(test: &TestBroker, batches: Vec<Bytes>) -> (Vec<ErrorCode>, bool) {
    let (responses, has_waited) = send(test, "t", batches).await;
    (
        responses.iter().map(|response| ErrorCode::from_code(response.error_code).unwrap()).collect(),
        has_waited,
    )
}

async fn code(test: &TestBroker, records: Bytes) -> ErrorCode {
    codes(test, vec![records]).await.0[0]
}

fn end(test: &TestBroker) -> i64 {
    test.partition(0).bounds().log_end_offset.0
}

fn of_producer(sequence: i32, value: &str, is_transactional: bool) -> Bytes {
    let mut builder =
        BatchBuilder::new(Compression::NONE).producer(ProducerId(7), ProducerEpoch(0), sequence);
    if is_transactional {
        builder = builder.transactional();
    }
    append(&mut builder, wall(), &[value]);
    builder.build().unwrap().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_id_costs_one_look_up_and_other_topics_none() {
    let test = validating().await;
    test.learn(&topic(2, "plain", &[&[1]])).await;
    let (responses, has_waited) = send(&test, "plain", vec![batch(&["a", SECOND])]).await;
    assert_eq!((responses[0].error_code, has_waited, test.schemas.0.lock().look_ups), (0, false, 0));

    assert_eq!(codes(&test, vec![batch(&[FIRST; 100])]).await, (vec![ErrorCode::None], false));
    let registry = test.schemas.0.lock();
    assert_eq!((registry.look_ups, registry.catch_ups), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_id_holds_the_connection_for_one_catch_up_and_its_miss_is_not_remembered() {
    let test = validating().await;
    let both = || vec![batch(&[FIRST, SECOND]), batch(&[SECOND])];
    assert_eq!(codes(&test, both()).await, (vec![ErrorCode::InvalidRecord; 2], true));
    assert_eq!((test.schemas.0.lock().catch_ups, end(&test)), (1, 0));
    register(&test, 2);
    assert_eq!(codes(&test, both()).await, (vec![ErrorCode::None; 2], true));
    assert_eq!((test.schemas.0.lock().catch_ups, end(&test)), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_and_transactional_batches_are_held_too() {
    let test = validating().await;
    let noise: String =
        (0..90_000_u32).map(|i| char::from(33 + (i.wrapping_mul(i ^ 0x9e37) >> 7) as u8 % 90)).collect();
    let large = || compressed(Codec::Lz4, &[&format!("{SECOND}{noise}")]);
    assert!(large().len() > super::super::memory::INLINE_BYTES_MAX);
    assert_eq!(code(&test, large()).await, ErrorCode::InvalidRecord);
    assert_eq!(code(&test, of_producer(0, SECOND, true)).await, ErrorCode::InvalidRecord);
    register(&test, 2);
    assert_eq!(code(&test, large()).await, ErrorCode::None);
    test.schemas.0.lock().known.clear();
    assert_eq!(code(&test, of_producer(0, SECOND, true)).await, ErrorCode::None);
    assert_eq!(end(&test), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn later_batches_wait_for_one_whose_schema_could_not_be_read() {
    let test = validating().await;
    register(&test, 2);
    test.schemas.0.lock().is_unreadable = true;
    let batches = [SECOND, FIRST, SECOND];
    for (sequence, value) in (0..).zip(batches) {
        assert_eq!(code(&test, of_producer(sequence, value, false)).await, ErrorCode::NotEnoughReplicas);
    }
    assert_eq!((test.schemas.0.lock().catch_ups, end(&test)), (1, 0));
    assert_eq!(code(&test, batch(&[FIRST])).await, ErrorCode::None, "another producer has a known id");
    test.schemas.0.lock().is_unreadable = false;
    for (sequence, value) in (0..).zip(batches) {
        assert_eq!(code(&test, of_producer(sequence, value, false)).await, ErrorCode::None);
    }
    assert_eq!(end(&test), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_decoded_at_once_when_their_schema_is_parsed() {
    let test = validating().await;
    test.set("klamm.value.schema.decoding", "true").await;
    for has_waited in [true, false] {
        let batches = vec![batch(&[FIRST]), batch(&[FIRST, &format!("{FIRST}rest")])];
        assert_eq!(
            codes(&test, batches).await,
            (vec![ErrorCode::None, ErrorCode::InvalidRecord], has_waited)
        );
    }
    assert_eq!(test.schemas.0.lock().catch_ups, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_values_get_a_thread_while_another_topic_has_all_of_its_own() {
    let test = validating().await;
    test.set("klamm.value.schema.decoding", "true").await;
    let lists = Checker::new(SchemaFormat::Json, r##"{"items":{"$ref":"#"}}"##, &References::new());
    test.schemas.0.lock().parsed = Some(Arc::new(lists.unwrap()));
    let queues = &test.plane.schemas.queues;
    let other = queues.enter(TopicId([9; 16]), 1 << 20).unwrap();
    let _busy = other.permits.each_ref().map(|permits| permits.try_acquire().unwrap());

    let nested = |levels| batch(&[&format!("\0\0\0\0\x01{}{}", "[".repeat(levels), "]".repeat(levels))]);
    assert_eq!(codes(&test, vec![nested(50)]).await, (vec![ErrorCode::None], false));
    assert_eq!(codes(&test, vec![nested(10_000)]).await, (vec![ErrorCode::None], true));
    let (responses, _) = send(&test, "t", vec![nested(10_001)]).await;
    assert!(responses[0].error_message.as_ref().unwrap().contains("limit of 10000 levels"), "{responses:?}");

    let id = test.plane.image().topics.topic_by_name(&TopicName::new("t").unwrap()).unwrap().id;
    let _full = queues.enter(id, 1 << 20).unwrap();
    assert_eq!(code(&test, nested(10_000)).await, ErrorCode::NotEnoughReplicas);
    assert_eq!(end(&test), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_for_the_id_must_be_readable() {
    let test = validating().await;
    let message = Checker::new(SchemaFormat::Protobuf, "message M {}", &References::new());
    test.schemas.0.lock().parsed = Some(Arc::new(message.unwrap()));
    let id = FIRST.as_bytes();
    for (header, is_valid) in [(Some(id), true), (None, true), (Some(&id[..5]), false), (Some(b"1"), false)] {
        let headers = [(&b"__value_schema_id"[..], header)];
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord { headers: &headers, ..NewRecord::new(wall(), None, Some(id)) }).unwrap();
        assert_eq!(
            code(&test, builder.build().unwrap().into()).await == ErrorCode::None,
            is_valid,
            "{header:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_batch_is_corrupt_and_no_malformed_one_is_appended() {
    let test = validating().await;
    let mut damaged = batch(&[FIRST]).to_vec();
    let id_at = damaged.len() - 3;
    damaged[id_at] ^= 0x40;
    assert_eq!(code(&test, damaged.into()).await, ErrorCode::CorruptMessage);
    for (fault, records, _) in malformed_batches() {
        assert_ne!(code(&test, records).await, ErrorCode::None, "{fault}");
    }
    assert_eq!(end(&test), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_batch_takes_neither_much_memory_nor_a_large_response() {
    let test = validating().await;
    let huge = format!("{FIRST}{}", "a".repeat(16 << 20));
    let (responses, _) = send(&test, "t", vec![compressed(Codec::Zstd, &[FIRST, &huge])]).await;
    let named = &responses[0].record_errors[0];
    assert_eq!((responses[0].error_code, named.batch_index), (ErrorCode::InvalidRecord.code(), 1));
    assert!(named.batch_index_error_message.as_ref().unwrap().contains("at most 16777216"), "{named:?}");

    let (responses, _) = send(&test, "t", vec![compressed(Codec::Zstd, &["no id"; 1_500])]).await;
    assert_eq!(responses[0].record_errors.len(), 1_000);
}
